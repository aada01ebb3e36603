"""A file that others change too: when a copy replaces it, and where the copy is if it does not.

python3 -m unittest tests.files.test_edit
"""

from __future__ import annotations

import asyncio
import ctypes
import errno
import os
import pickle
import shutil
import signal
import sqlite3
import stat
import subprocess
import sys
import threading
import unittest
from contextlib import suppress
from pathlib import Path
from typing import IO, Any
from unittest import mock

from leasekit import Changed, Taken, add, cancel, coroutines, edit, hold, status
from leasekit.backends.urls import locate
from leasekit.errors import Cancelled, Closed
from leasekit.files import copies
from leasekit.files import swap as exchange
from leasekit.files.edit import Editing
from leasekit.files.publish import staging_path
from leases import LeaseLost, LeasesError
from tests.files.test_publish import IS_ROOT, USER, UserTest
from tests.support.core import Time
from tests.support.holds import LIMIT, SHORT, enter, later, write

if os.name == "posix":
    from fcntl import LOCK_NB, LOCK_SH, flock


class CopyTest(UserTest):
    """A test with a file that is there, and with what was `told` of copies never published."""

    def setUp(self) -> None:
        super().setUp()
        self.file.write_text("old")
        self.told = list[str]()
        warn = mock.patch("leasekit.files.edit.StagedEdit.warn", self.told.append)
        warn.start()
        self.addCleanup(warn.stop)

    def save(self, text: str) -> None:
        """Replace the file as many editors do."""
        (new := self.folder / "new").write_text(text)
        new.replace(self.file)


class EditTest(CopyTest):
    """A copy replaces only what was copied."""

    def refused(self, reason: str) -> Changed:
        """Edit the file, and return what was said; our version and the old one are there."""
        with self.assertRaisesRegex(Changed, reason) as caught, edit(self.file) as held:
            write(held, "ours")
            self.during()
        changed = caught.exception
        self.assertEqual((changed.output.read_text(), changed.input.read_text()), ("ours", "old"))
        self.assertIn(f"your version is {str(changed.output)!r}", str(changed))
        return changed

    def during(self) -> None:
        """Happen while the block works."""

    def test_the_copy_replaces_the_file(self) -> None:
        self.file.chmod(0o640)
        with edit(self.file) as held:
            self.assertEqual(held.name, str(self.file))
            self.assertEqual(held.input.name, "report.md")  # tools go by the end of a name
            write(held, held.input.read_text() + " and new")
        self.assertEqual(self.file.read_text(), "old and new")
        self.assertEqual(stat.S_IMODE(self.file.stat().st_mode), 0o640)
        self.assert_given_back(f"file://{self.file}", str(self.file))

    def test_whoever_has_changed_the_file_keeps_it(self) -> None:
        def back_in_time() -> None:
            times = self.file.stat()
            self.file.write_text("new")  # as long as before
            os.utime(self.file, ns=(times.st_atime_ns, times.st_mtime_ns))

        for change in (lambda: self.save("new"), back_in_time):
            with self.subTest(change), mock.patch.object(self, "during", change):
                self.refused("another process changed it")
                self.assertEqual(self.file.read_text(), "new")
                self.file.write_text("old")

    def test_a_change_in_the_last_moment_is_put_back(self) -> None:
        swap = exchange.exchange

        def late(new: str, file: str) -> bool:
            exchange.exchange = swap
            self.save("new")
            return swap(new, file)

        with mock.patch.object(exchange, "exchange", late):
            changed = self.refused("another process changed it; your version")
        self.assertEqual(self.file.read_text(), "new")
        self.assertEqual(
            {one.name for one in changed.output.parent.glob("*.*")},
            {".gitignore", ".report.md.begun", "report.md"},
        )

    @unittest.skipUnless(hasattr(signal, "sigtimedwait"), "it requires Linux")
    def test_who_has_the_file_open_to_write_keeps_it(self) -> None:
        with self.file.open("a") as log:
            self.refused("another process has it open for writing")
            with mock.patch("ctypes.CDLL", return_value=mock.Mock(spec=[])):  # no exchange
                self.refused("another process has it open for writing")
            log.write(" and new")
        self.assertEqual(self.file.read_text(), "old and new")

    def test_the_same_words_again_change_nothing(self) -> None:
        before = self.file.stat()
        with edit(self.file) as held:
            write(held, "old")
        after = self.file.stat()
        self.assertEqual((after.st_ino, after.st_mtime_ns), (before.st_ino, before.st_mtime_ns))
        with edit(self.file) as held:
            write(held, "ours")
            self.save("new")
            self.save("old")
        self.assertEqual(self.file.read_text(), "ours")
        with edit(self.file):  # an edit that changes nothing cannot conflict
            self.save("new")
        self.assertEqual(self.file.read_text(), "new")

    def test_a_file_that_is_not_there_is_made_once(self) -> None:
        self.file.unlink()
        enter(edit(self.file))
        self.assertFalse(self.file.exists())
        with edit(self.file) as held:
            self.assertEqual((held.input.read_text(), held.output.read_text()), ("", ""))
            write(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")
        self.assertEqual(self.file.stat().st_mode, self.db.stat().st_mode)
        self.file.unlink()
        with self.assertRaises(Changed), edit(self.file) as held:
            write(held, "ours")
            self.save("new")
        self.assertEqual(self.file.read_text(), "new")

    def test_a_file_that_was_removed_stays_so(self) -> None:
        with mock.patch.object(self, "during", self.file.unlink):
            self.refused("another process changed it")
        self.assertFalse(self.file.exists())

    def test_an_empty_file_can_be_filled(self) -> None:
        self.file.write_text("")
        with edit(self.file) as held:
            write(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")

    def test_a_copy_began_as_is_said_although_the_file_changed_just_then(self) -> None:
        def late(source: Path, target: Path) -> None:
            copy(source, target)
            self.save("new")

        copy = shutil.copyfile
        with mock.patch("shutil.copyfile", late):
            held = enter(edit(self.file))
            self.assertEqual(self.told, [])
        with mock.patch("shutil.copyfile", late), edit(self.file) as held:
            self.assertEqual(held.input.read_text(), held.output.read_text())

    def test_a_file_is_not_emptied(self) -> None:
        with self.assertRaisesRegex(ValueError, "with an empty file; read .*{input}"):
            with edit(self.file) as held:
                write(held, "")
        with self.assertRaisesRegex(FileNotFoundError, "nothing was written"):
            with edit(self.file) as held:
                shutil.rmtree(held.output.parent)
        with self.assertRaisesRegex(ValueError, "not a regular file"), edit(self.file) as held:
            held.output.unlink()
            held.output.mkdir()
        self.assertEqual((self.file.read_text(), self.told), ("old", []))

    def test_copies_are_for_this_user_alone(self) -> None:
        with edit(self.file) as held:
            paths = held.output, held.input, held.input.parents[1]
            modes = [stat.S_IMODE(path.stat().st_mode) for path in paths]
        self.assertEqual(modes, [0o600, 0o400, 0o700])

    def test_what_is_only_to_be_read_was_written_by_mistake(self) -> None:
        with self.assertRaisesRegex(ValueError, "input copy .* was modified; read .* write"):
            with edit(self.file) as held:
                held.input.chmod(0o600)
                held.input.write_text("ours")
        self.assertEqual(self.file.read_text(), "old")
        (told,) = self.told
        self.assertEqual(Path(told.split("'")[1]).read_text(), "ours")

    def test_a_full_disk_leaves_nothing(self) -> None:
        full = OSError(errno.ENOSPC, "full")
        with mock.patch("shutil.copyfile", side_effect=[None, full]):
            with self.assertRaises(OSError), edit(self.file):
                self.fail("it began")
        self.assertEqual((self.told, [*self.folder.glob(".*")]), ([], []))

    @unittest.skipUnless(IS_ROOT, "changing ownership requires root")
    def test_a_colleagues_file_is_refused_before_the_work(self) -> None:
        os.chown(self.file, USER + 1, USER)
        with self.as_user(), self.assertRaisesRegex(PermissionError, "owner and group"):
            with edit(self.file, db=self.folder / "other.db"):
                self.fail("it began")
        self.assertEqual([*self.folder.glob(".*")], [])

    def test_wrong_times_and_systems_are_refused_at_once(self) -> None:
        for times in {"ttl": 0.0}, {"wait": -1.0}, {"limit": 0.0}:
            self.assertRaises(ValueError, edit, self.file, **times)
        with mock.patch("os.name", "nt"):
            self.assertRaisesRegex(NotImplementedError, "requires a POSIX", edit, self.file)

    def test_the_new_content_is_on_disk_before_its_name(self) -> None:
        steps = list[tuple[str, str]]()

        def sync(number: int) -> None:
            steps.append((stat.filemode(os.fstat(number).st_mode), self.file.read_text()))

        del os.environ["LEASES_DB"]
        self.file.chmod(0o640)
        with mock.patch("os.fsync", sync), edit(self.file) as held:
            write(held, "ours")
        self.assertEqual(steps, [("-rw-r-----", "old"), ("drwx------", "ours")])

    def test_where_nothing_can_be_exchanged_it_is_replaced(self) -> None:
        without = mock.patch("ctypes.CDLL", return_value=mock.Mock(spec=[]))
        with without, edit(self.file) as held:
            write(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")
        self.assert_given_back(str(self.file))
        self.file.write_text("old")
        with without, mock.patch.object(self, "during", lambda: self.save("new")):
            self.refused("another process changed it")
        self.assertEqual(self.file.read_text(), "new")


class ConflictTest(CopyTest):
    """Overlapping edits without a database."""

    def setUp(self) -> None:
        super().setUp()
        del os.environ["LEASES_DB"]

    def conflict(self, ours: str, theirs: str) -> Changed:
        with self.assertRaises(Changed) as caught, edit(self.file) as held:
            write(held, ours)
            with edit(self.file) as other:
                write(other, theirs)
        return caught.exception

    def test_identical_change_is_refused_and_a_retry_leaves_nothing(self) -> None:
        changed = self.conflict("1", "1")
        self.assertTrue(changed.identical)
        self.assertEqual((changed.input.read_text(), changed.output.read_text()), ("old", "1"))
        with edit(self.file) as held:
            write(held, "2")
        self.assertEqual((self.told, os.listdir(self.folder)), ([], ["report.md"]))

    def test_identical_creation_is_refused(self) -> None:
        self.file.unlink()
        self.assertTrue(self.conflict("1", "1").identical)

    def test_identical_async_change_is_refused(self) -> None:
        async def main() -> None:
            async with coroutines.edit(self.file) as one, coroutines.edit(self.file) as other:
                write(one, "1")
                write(other, "1")

        self.assertRaisesRegex(Changed, "repeat the edit", asyncio.run, main())

    def test_named_copy_exists_when_a_newer_leftover_equals_it(self) -> None:
        with mock.patch("leasekit.files.publish.new_token", side_effect="abc"):
            with self.assertRaises(Changed) as caught, edit(self.file) as held:
                write(held, "ours")
                self.conflict("ours", "theirs")
        self.assertEqual(caught.exception.output.read_text(), "ours")

    def test_reused_context_manager_removes_its_redundant_copy(self) -> None:
        editing = edit(self.file)
        with self.assertRaises(Changed), editing as held:
            write(held, "1")
            self.save("1")
        enter(editing)
        self.assertEqual(os.listdir(self.folder), ["report.md"])

    def test_changed_is_a_picklable_leases_error(self) -> None:
        for changed in self.conflict("1", "1"), self.conflict("2", "3"):
            restored = pickle.loads(pickle.dumps(changed))
            self.assertIsInstance(restored, LeasesError)
            self.assertEqual((str(restored), vars(restored)), (str(changed), vars(changed)))

    def test_leftover_copy_leaks_no_descriptors(self) -> None:
        self.conflict("ours", "theirs")
        before = len(os.listdir("/dev/fd"))
        for _ in range(5):
            enter(edit(self.file))
        self.assertLessEqual(len(os.listdir("/dev/fd")), before)


@unittest.skipUnless(sys.platform == "linux", "it models variants of Linux")
class LinuxVariantTest(CopyTest):
    def test_eagain_means_an_open_writer_only_on_a_local_file_system(self) -> None:
        device, mounts = self.file.stat().st_dev, self.folder / "mountinfo"
        for file_system in "", "ext4", "nfs4", "cifs":  # the first has no mount table
            if file_system:
                mounts.write_text(
                    "1 1 999:9 / /other rw - nfs4 server:/ rw\n"
                    f"2 1 {os.major(device)}:{os.minor(device)} / / rw - {file_system} x rw\n"
                )
            self.file.write_text("old")
            with (
                mock.patch.object(exchange, "MOUNTINFO", mounts),
                mock.patch("fcntl.fcntl", side_effect=OSError(errno.EAGAIN, "no delegation")),
                suppress(Changed),
                edit(self.file) as held,
            ):
                write(held, "ours")
            expected = "ours" if file_system in ("nfs4", "cifs") else "old"
            self.assertEqual(self.file.read_text(), expected, file_system)
        self.assert_given_back(str(self.file))

    def test_racing_write_survives_without_a_renameat2_wrapper(self) -> None:
        libc = mock.Mock(spec=["syscall"], syscall=ctypes.CDLL(None, use_errno=True).syscall)

        def write_before_exchange(*_: object, **__: object) -> object:
            if self.file.read_text() == "old":
                self.save("theirs")
            return libc

        with mock.patch("ctypes.CDLL", write_before_exchange):
            with self.assertRaises(Changed), edit(self.file) as held:
                write(held, "ours")
        self.assertEqual(self.file.read_text(), "theirs")

    def test_unknown_architecture_makes_no_raw_system_call(self) -> None:
        libc = mock.Mock(spec=["syscall"])
        with (
            mock.patch("ctypes.CDLL", return_value=libc),
            mock.patch("os.uname", return_value=mock.Mock(machine="unknown", nodename="host")),
            edit(self.file) as held,
        ):
            write(held, "ours")
        libc.syscall.assert_not_called()
        self.assertEqual(self.file.read_text(), "ours")

    def test_plain_rename_warns(self) -> None:
        with mock.patch.object(exchange, "SWAP", 99), edit(self.file) as held:  # gives EINVAL
            write(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")
        (warning,) = self.told
        self.assertIn("atomic exchange is unavailable", warning)

    def test_modified_input_keeps_its_base_without_an_exchange(self) -> None:
        with mock.patch.object(exchange, "SWAP", 99):
            with self.assertRaises(ValueError), edit(self.file) as held:
                held.input.chmod(0o600)
                held.input.write_text("ours")
        self.assertEqual((held.input.read_text(), held.output.read_text()), ("old", "ours"))


class LeaseTest(CopyTest):
    """Who waits for whom; and that no lease decides."""

    def test_others_who_write_the_file_wait(self) -> None:
        with edit(self.file) as held:
            self.assertRaises(Taken, enter, edit(self.file, wait=0))
            self.assertRaises(Taken, enter, hold("job", output=self.file))
            write(held, "ours")
        with hold("job", output=self.file) as held:
            self.assertRaises(Taken, enter, edit(self.file, wait=0))
            write(held, "new")

    def test_without_a_database_the_first_to_end_wins(self) -> None:
        del os.environ["LEASES_DB"]
        with self.assertRaises(Changed), edit(self.file) as held:
            write(held, "late")
            with edit(self.file) as other:
                write(other, "ours")
        self.assertEqual(self.file.read_text(), "ours")
        self.assertFalse(self.db.exists())
        enter(edit(self.file, db=self.db))
        self.assertTrue(self.db.exists())

    def test_without_a_database_nobody_is_shut_out(self) -> None:
        with hold("job", output=self.file) as held:
            with mock.patch.dict(os.environ, LEASES_DB=""):
                enter(edit(self.file))
            write(held, "new")
        self.assertEqual(self.file.read_text(), "new")

    def test_whoever_replaces_it_and_was_overtaken_comes_too_late(self) -> None:
        with self.assertRaises(LeaseLost), hold("job", output=self.file) as old:
            write(old, "late")
            with later(hours=1), edit(self.file) as held:
                write(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")

    def test_who_has_lost_the_lease_may_still_be_right(self) -> None:
        before = set(threading.enumerate())
        with edit(self.file, ttl=SHORT) as held:
            with later(hours=1):
                enter(edit(self.file))
            self.wait_until(lambda: set(threading.enumerate()) <= before)  # the loss was noticed
            self.assertFalse(held.lost.is_set())
            write(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")

    def test_an_edit_is_shown_by_its_path_and_can_be_ended(self) -> None:
        with self.assertRaises(Cancelled), edit(self.file, ttl=SHORT) as held:
            write(held, "ours")
            self.assertEqual([job.name for job in status().jobs], [str(self.file)])
            self.addCleanup(os.chdir, os.getcwd())
            os.chdir(self.folder)
            cancel("./report.md")
            self.assertTrue(held.lost.wait(LIMIT))
        self.assertEqual((self.file.read_text(), held.output.read_text()), ("old", "ours"))

    def test_who_is_cancelled_at_the_end_publishes_nothing(self) -> None:
        with self.assertRaises(Cancelled), edit(self.file) as held:
            write(held, "ours")
            cancel(str(self.file))
        self.assertEqual(self.file.read_text(), "old")

    def test_where_machines_share_a_database_one_path_is_enough_to_end_it(self) -> None:
        with mock.patch.object(type(locate(self.db)), "local_host", "box"):
            with self.assertRaises(Cancelled), edit(self.file) as held:
                self.assertEqual(held.name, f"box{self.file}")
                cancel(str(self.file))

    def test_a_block_has_its_time(self) -> None:
        for db in (None, self.db):
            with mock.patch.dict(os.environ, LEASES_DB=""), self.assertRaises(TimeoutError):
                with edit(self.file, limit=0.01, db=db) as held:
                    write(held, "ours")
                    self.assertTrue(held.lost.wait(LIMIT))
        self.assertEqual(self.file.read_text(), "old")

    def test_coroutines_have_the_same(self) -> None:
        async def main() -> None:
            async with coroutines.edit(self.file) as held:
                write(held, held.input.read_text() + " and new")

        asyncio.run(main())
        self.assertEqual(self.file.read_text(), "old and new")

    def test_coroutines_wait_so_long_and_never_in_vain(self) -> None:
        async def main(holding: Any) -> None:
            async with holding:
                self.fail("it began")

        def in_vain(error: type[Exception]) -> None:
            clock = Time()  # advances only during sleeps, however long an attempt takes
            with (
                mock.patch("leasekit.coroutines.time", clock),
                mock.patch("leasekit.backends.retry.time", clock),
                mock.patch("asyncio.sleep", side_effect=clock.sleep),
            ):
                self.assertRaises(error, asyncio.run, main(coroutines.edit(self.file, wait=0.25)))
            self.assertEqual(clock.slept, [0.25])

        with mock.patch("leasekit.backends.retry.POLL_SECONDS", 99.0):  # and no longer than that
            with edit(self.file):
                in_vain(Taken)
            busy = sqlite3.OperationalError("database is locked")
            with mock.patch.object(Editing, "_acquire_leases", side_effect=busy) as asked:
                in_vain(sqlite3.OperationalError)
        self.assertGreater(asked.call_count, 1)
        add("job")
        cancel("job")
        with mock.patch("asyncio.sleep", side_effect=AssertionError("it waits")):
            self.assertRaises(Closed, asyncio.run, main(coroutines.hold("job", once=True, wait=5)))


class LeftTest(CopyTest):
    """What was written and never published stays, and is named."""

    def leave(self, text: str) -> Path:
        """Edit in vain; return where that is."""
        with suppress(KeyError), edit(self.file) as held:
            write(held, text)
            raise KeyError
        return held.output

    def test_it_is_named_until_it_is_in_the_file(self) -> None:
        left = self.leave("ours")
        enter(edit(self.file))
        self.assertEqual(self.told, [f"unpublished changes are kept in {str(left)!r}"] * 2)
        self.assertEqual((left.parent / ".gitignore").read_text(), "*\n")
        with edit(self.file) as held:
            write(held, "ours")
        self.assert_given_back(str(self.file))

    def test_nobody_waits_while_it_is_named(self) -> None:
        def warn(_: str) -> None:
            with hold("job", output=self.file) as held:
                write(held, "new")

        with mock.patch("leasekit.files.edit.StagedEdit.warn", mock.Mock(side_effect=warn)):
            self.leave("ours")
        self.assertEqual(self.file.read_text(), "new")

    def test_what_was_not_changed_is_not_kept(self) -> None:
        self.leave("old")
        self.assertEqual(self.told, [])
        self.assert_given_back(str(self.file))

    def test_equal_ones_stay_once(self) -> None:
        first, other, newest = map(self.leave, ("ours", "other", "ours"))
        self.assertEqual([path.exists() for path in (first, other, newest)], [False, True, True])
        self.assertIn(f"{str(newest)!r}, {str(other)!r}", self.told[-1])

    def test_more_than_ten_stay_for_a_month(self) -> None:
        left = [self.leave(f"{number}") for number in range(12)]
        self.assertEqual(self.told[-1].count(", "), 9)  # more are not named at a time
        for path in left:
            os.utime(path.parent, (0, 0))
        enter(edit(self.file))
        self.assertEqual([path.exists() for path in left], [False] * 2 + [True] * 10)

    def test_whoever_is_at_work_is_left_alone(self) -> None:
        del os.environ["LEASES_DB"]
        with edit(self.file) as held:
            enter(edit(self.file))
            write(held, "ours")
        self.assertEqual((self.file.read_text(), self.told), ("ours", []))

    def test_what_somebody_saves_just_then_is_left_alone(self) -> None:
        other, left = self.leave("other"), self.leave("ours")
        with left.open("w"), other.open("w"):
            enter(edit(self.file))
            left.write_text("ours, mended")
            other.write_text("other, mended")
        self.told.clear()
        enter(edit(self.file))
        self.assertEqual(
            self.told, [f"unpublished changes are kept in {str(left)!r}, {str(other)!r}"]
        )

    def test_where_there_are_no_locks_nothing_is_cleared_away(self) -> None:
        left = self.leave("ours")
        with mock.patch("leasekit.files.copies.flock", side_effect=OSError(errno.ENOLCK, "none")):
            with edit(self.file) as held:
                write(held, "ours")
        self.assertEqual((self.file.read_text(), left.read_text()), ("ours", "ours"))

    def test_what_was_started_keeps_nothing_in_use_after_the_end(self) -> None:
        with edit(self.file) as held:
            sign = os.open(held.output.parent / ".gitignore", os.O_RDONLY)
            self.addCleanup(os.close, sign)
            self.assertRaises(BlockingIOError, flock, sign, LOCK_SH | LOCK_NB)
            child = subprocess.Popen(["sleep", "60"], close_fds=False)
            self.addCleanup(child.wait)
            self.addCleanup(child.kill)
        flock(sign, LOCK_SH | LOCK_NB)

    def test_an_editor_that_did_not_wait_can_save_later(self) -> None:
        held = enter(edit(self.file))
        held.output.parent.mkdir()
        write(held, "late")
        enter(edit(self.file))
        self.assertEqual(self.told, [f"unpublished changes are kept in {str(held.output)!r}"])

    def test_of_equal_ones_in_a_place_the_one_that_can_be_ended_is_named(self) -> None:
        left = self.leave("ours")
        left.with_name("report.md.new").write_text("ours")  # as after a death in the last moment
        enter(edit(self.file))
        self.assertEqual(self.told[1:], self.told[:1])

    def test_nobody_clears_away_what_is_just_being_begun(self) -> None:
        def late(sign: IO[bytes], how: int) -> None:
            with mock.patch.object(copies, "flock", flock):
                copies.prune_unpublished(str(self.file))
            flock(sign, how)

        with mock.patch.object(copies, "flock", late), edit(self.file) as held:
            write(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")

    def test_who_is_only_beginning_is_left_alone(self) -> None:
        place = Path(staging_path(str(self.file), "abc", "edit"))
        place.mkdir()
        enter(edit(self.file))
        (place / ".gitignore").touch()
        enter(edit(self.file))
        self.assertTrue(place.exists())


if __name__ == "__main__":
    unittest.main()
