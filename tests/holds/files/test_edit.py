"""`edit` replaces a file only if its content is unchanged since it was copied."""

import asyncio
import ctypes
import errno
import io
import os
import pickle
import shutil
import signal
import stat
import subprocess
import sys
import threading
import unittest
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from unittest import mock

from leasekit import Changed, LeaseLost, coroutines, edit
from leasekit.holds.files import swap
from leases import LeasesError
from tests.holds.files.edit_fixtures import EditTestCase
from tests.holds.files.output_fixtures import IS_ROOT, USER
from tests.support.commands import ROOT
from tests.support.core import mounted_as
from tests.support.holds import clock_ahead, run_empty_block, write_output
from tests.support.slow import slow

INVALID_RENAME_FLAGS = 99  # renameat2 fails with EINVAL, as on a file system without exchange


class EditTest(EditTestCase):
    def assert_refused(self, reason: str, during: Callable[[], object] | None = None) -> Changed:
        """Call `during` in an edit, which must raise Changed and keep its input and output."""
        with self.assertRaisesRegex(Changed, reason) as caught, edit(self.file) as held:
            write_output(held, "ours")
            if during:
                during()
        changed = caught.exception
        self.assertEqual((changed.output.read_text(), changed.input.read_text()), ("ours", "old"))
        self.assertIn(f"your version is {str(changed.output)!r}", str(changed))
        return changed

    def test_copy_replaces_the_file(self) -> None:
        self.file.chmod(0o640)
        with edit(self.file) as held:
            self.assertEqual(held.name, str(self.file))
            self.assertEqual(held.input.name, "report.md")  # tools rely on the extension
            write_output(held, held.input.read_text() + " and new")
        self.assertEqual(self.file.read_text(), "old and new")
        self.assertEqual(stat.S_IMODE(self.file.stat().st_mode), 0o640)
        self.assert_released(f"file://{self.file}", str(self.file))

    def test_concurrent_change_is_kept(self) -> None:
        def change_with_same_mtime() -> None:
            times = self.file.stat()
            self.file.write_text("new")  # the same size as before
            os.utime(self.file, ns=(times.st_atime_ns, times.st_mtime_ns))

        for change in (partial(self.save, "new"), change_with_same_mtime):
            with self.subTest(change):
                self.assert_refused("another process changed it", during=change)
                self.assertEqual(self.file.read_text(), "new")
                self.file.write_text("old")

    def test_change_just_before_the_exchange_is_restored(self) -> None:
        real_exchange = swap.exchange

        def save_then_exchange(new: str, file: str) -> bool:
            swap.exchange = real_exchange
            self.save("new")
            return real_exchange(new, file)

        with mock.patch.object(swap, "exchange", save_then_exchange):
            changed = self.assert_refused("another process changed it; your version")
        self.assertEqual(self.file.read_text(), "new")
        self.assertEqual(
            {path.name for path in changed.output.parent.glob("*.*")},
            {".gitignore", ".report.md.begun", "report.md"},
        )

    @unittest.skipUnless(hasattr(signal, "sigtimedwait"), "it requires Linux")
    def test_file_open_for_writing_is_not_replaced(self) -> None:
        with self.file.open("a") as log:
            self.assert_refused("another process has it open for writing")
            with mock.patch("ctypes.CDLL", return_value=mock.Mock(spec=[])):  # no exchange
                self.assert_refused("another process has it open for writing")
            log.write(" and new")
        self.assertEqual(self.file.read_text(), "old and new")

    def test_only_a_difference_in_content_counts_as_a_change(self) -> None:
        before = self.file.stat()
        with edit(self.file) as held:
            write_output(held, "old")
        after = self.file.stat()
        self.assertEqual((after.st_ino, after.st_mtime_ns), (before.st_ino, before.st_mtime_ns))
        with edit(self.file) as held:
            write_output(held, "ours")
            self.save("new")
            self.save("old")
        self.assertEqual(self.file.read_text(), "ours")
        with edit(self.file):  # an edit that changes nothing cannot conflict
            self.save("new")
        self.assertEqual(self.file.read_text(), "new")

    def test_missing_file_is_created_unless_another_process_creates_it(self) -> None:
        self.file.unlink()
        run_empty_block(edit(self.file))
        self.assertFalse(self.file.exists())
        with edit(self.file) as held:
            self.assertEqual((held.input.read_text(), held.output.read_text()), ("", ""))
            write_output(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")
        (plain := self.file.with_name("plain")).touch()
        self.assertEqual(self.file.stat().st_mode, plain.stat().st_mode)
        plain.unlink()
        self.file.unlink()
        with self.assertRaises(Changed), edit(self.file) as held:
            write_output(held, "ours")
            self.save("new")
        self.assertEqual(self.file.read_text(), "new")

    def test_deleted_file_is_not_recreated(self) -> None:
        self.assert_refused("another process changed it", during=self.file.unlink)
        self.assertFalse(self.file.exists())

    def test_empty_file_can_be_edited(self) -> None:
        self.file.write_text("")
        with edit(self.file) as held:
            write_output(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")

    def test_input_and_output_match_if_the_file_changes_during_copying(self) -> None:
        def copy_then_save(source: Path, target: Path) -> None:
            real_copyfile(source, target)
            self.save("new")

        real_copyfile = shutil.copyfile
        with mock.patch("shutil.copyfile", copy_then_save):
            run_empty_block(edit(self.file))
            self.assertEqual(self.warnings, [])
        self.file.write_text("old")
        with mock.patch("shutil.copyfile", copy_then_save), edit(self.file) as held:
            self.assertEqual(held.input.read_text(), held.output.read_text())

    def test_empty_missing_or_non_regular_output_is_rejected(self) -> None:
        with self.assertRaisesRegex(ValueError, "with an empty file; read .*{input}"):
            with edit(self.file) as held:
                write_output(held, "")
        with self.assertRaisesRegex(FileNotFoundError, "nothing was written"):
            with edit(self.file) as held:
                shutil.rmtree(held.output.parent)
        with self.assertRaisesRegex(ValueError, "not a regular file"), edit(self.file) as held:
            held.output.unlink()
            held.output.mkdir()
        self.assertEqual((self.file.read_text(), self.warnings), ("old", []))

    def test_copies_are_private(self) -> None:
        with edit(self.file) as held:
            paths = held.output, held.input, held.input.parents[1]
            modes = [stat.S_IMODE(path.stat().st_mode) for path in paths]
        self.assertEqual(modes, [0o600, 0o400, 0o700])

    def test_modified_input_is_rejected_and_kept(self) -> None:
        with self.assertRaisesRegex(ValueError, "input copy .* was modified; read .* write"):
            with edit(self.file) as held:
                held.input.chmod(0o600)
                held.input.write_text("ours")
        self.assertEqual(self.file.read_text(), "old")
        (warning,) = self.warnings
        self.assertEqual(Path(warning.split("'")[1]).read_text(), "ours")

    def test_full_disk_leaves_no_files(self) -> None:
        full = OSError(errno.ENOSPC, "full")
        with mock.patch("shutil.copyfile", side_effect=[None, full]):
            with self.assertRaises(OSError), edit(self.file):
                self.fail("the block must not run")
        self.assertEqual((self.warnings, list(self.folder.glob(".*"))), ([], []))

    @unittest.skipUnless(IS_ROOT, "changing ownership requires root")
    def test_file_of_another_user_is_rejected_before_the_block(self) -> None:
        os.chown(self.file, USER + 1, USER)
        with self.as_user(), self.assertRaisesRegex(PermissionError, "owner and group"):
            with edit(self.file, db=self.folder / "other.db"):
                self.fail("the block must not run")
        self.assertEqual(list(self.folder.glob(".*")), [])

    def test_invalid_durations_and_windows_are_rejected_immediately(self) -> None:
        for options in {"ttl": 0.0}, {"wait": -1.0}, {"limit": 0.0}:
            self.assertRaises(ValueError, edit, self.file, **options)
        with mock.patch("os.name", "nt"):
            self.assertRaisesRegex(NotImplementedError, "requires a POSIX", edit, self.file)

    def test_file_is_synced_before_the_exchange_and_directory_after(self) -> None:
        steps = []

        def sync(descriptor: int) -> None:
            steps.append((stat.filemode(os.fstat(descriptor).st_mode), self.file.read_text()))

        del os.environ["LEASES_DB"]
        self.file.chmod(0o640)
        with mock.patch("os.fsync", sync), edit(self.file) as held:
            write_output(held, "ours")
        self.assertEqual(steps, [("-rw-r-----", "old"), ("drwx------", "ours")])

    def test_rename_is_used_if_exchange_is_unavailable(self) -> None:
        without_exchange = mock.patch("ctypes.CDLL", return_value=mock.Mock(spec=[]))
        with without_exchange, edit(self.file) as held:
            write_output(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")
        self.assert_released(str(self.file))
        self.file.write_text("old")
        with without_exchange:
            self.assert_refused("another process changed it", during=partial(self.save, "new"))
        self.assertEqual(self.file.read_text(), "new")

    def test_held_can_be_sent_to_a_pool_that_pickles_events_as_dill_does(self) -> None:
        with edit(self.file, db=self.folder / "jobs.db") as held:
            pickler = pickle.Pickler(buffer := io.BytesIO())
            pickler.dispatch_table = {threading.Event: lambda event: (threading.Event, ())}
            pickler.dump(held)
            restored = pickle.loads(buffer.getvalue())
            write_output(restored, restored.input.read_text().upper())
        self.assertEqual(self.file.read_text(), "OLD")


class ConflictTest(EditTestCase):
    """Overlapping edits without a database."""

    def setUp(self) -> None:
        super().setUp()
        del os.environ["LEASES_DB"]

    def conflict(self, ours: str, theirs: str) -> Changed:
        with self.assertRaises(Changed) as caught, edit(self.file) as held:
            write_output(held, ours)
            with edit(self.file) as other:
                write_output(other, theirs)
        return caught.exception

    def test_identical_change_is_refused_and_a_retry_leaves_nothing(self) -> None:
        changed = self.conflict("1", "1")
        self.assertTrue(changed.identical)
        self.assertEqual((changed.input.read_text(), changed.output.read_text()), ("old", "1"))
        with edit(self.file) as held:
            write_output(held, "2")
        self.assertEqual((self.warnings, os.listdir(self.folder)), ([], ["report.md"]))

    def test_identical_creation_is_refused(self) -> None:
        self.file.unlink()
        self.assertTrue(self.conflict("1", "1").identical)

    def test_identical_async_change_is_refused(self) -> None:
        async def main() -> None:
            async with coroutines.edit(self.file) as one, coroutines.edit(self.file) as other:
                write_output(one, "1")
                write_output(other, "1")

        self.assertRaisesRegex(Changed, "repeat the edit", asyncio.run, main())

    def test_named_copy_exists_when_a_newer_leftover_equals_it(self) -> None:
        with mock.patch("leasekit.holds.files.publish.new_token", side_effect="abc"):
            with self.assertRaises(Changed) as caught, edit(self.file) as held:
                write_output(held, "ours")
                self.conflict("ours", "theirs")
        self.assertEqual(caught.exception.output.read_text(), "ours")

    def test_reused_context_manager_removes_its_redundant_copy(self) -> None:
        editing = edit(self.file)
        with self.assertRaises(Changed), editing as held:
            write_output(held, "1")
            self.save("1")
        run_empty_block(editing)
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
            run_empty_block(edit(self.file))
        self.assertLessEqual(len(os.listdir("/dev/fd")), before)


@unittest.skipUnless(sys.platform == "linux", "it models variants of Linux")
class LinuxVariantTest(EditTestCase):
    def test_eagain_means_an_open_writer_only_on_a_local_file_system(self) -> None:
        import fcntl

        def refuse_file_lease(file, command, argument=0, real=fcntl.fcntl):
            if command == fcntl.F_SETLEASE:
                raise OSError(errno.EAGAIN, "no delegation")
            return real(file, command, argument)

        for file_system in "ext4", "nfs4", "cifs":
            self.file.write_text("old")
            with (
                mounted_as(file_system, self.folder),
                mock.patch.dict(os.environ, LEASES_ONE_MOUNT="1"),
                mock.patch("fcntl.fcntl", refuse_file_lease),
                suppress(Changed),
                edit(self.file) as held,
            ):
                write_output(held, "ours")
            expected = "ours" if file_system in ("nfs4", "cifs") else "old"
            self.assertEqual(self.file.read_text(), expected, file_system)
        self.assert_released(str(self.file))

    def test_racing_write_survives_without_a_renameat2_wrapper(self) -> None:
        syscall = ctypes.CDLL(None, use_errno=True).syscall

        def write_before_exchange(*arguments: object) -> object:
            if self.file.read_text() == "old":
                self.save("theirs")
            return syscall(*arguments)

        libc = mock.Mock(spec=["syscall"], syscall=write_before_exchange)
        with mock.patch("ctypes.CDLL", return_value=libc):
            with self.assertRaises(Changed), edit(self.file) as held:
                write_output(held, "ours")
        self.assertEqual(self.file.read_text(), "theirs")

    def test_unknown_architecture_makes_no_raw_system_call(self) -> None:
        libc = mock.Mock(spec=["syscall"])
        with (
            mock.patch("ctypes.CDLL", return_value=libc),
            mock.patch("os.uname", return_value=mock.Mock(machine="unknown", nodename="host")),
            edit(self.file) as held,
        ):
            write_output(held, "ours")
        libc.syscall.assert_not_called()
        self.assertEqual(self.file.read_text(), "ours")

    def test_plain_rename_requires_a_lease_that_is_still_held(self) -> None:
        with mock.patch.object(swap, "SWAP", INVALID_RENAME_FLAGS):
            with mock.patch.dict(os.environ, LEASES_DB=""):
                with self.assertRaisesRegex(OSError, "--db"), edit(self.file):
                    self.fail("the work has started")
            with edit(self.file, db=self.db) as held:
                write_output(held, "ours")
            self.assertEqual(self.warnings, [])
            with self.assertRaises(LeaseLost), edit(self.file, db=self.db, ttl=600) as held:
                write_output(held, "stale")
                with clock_ahead(hours=1):
                    run_empty_block(edit(self.file, db=self.db))
        self.assertEqual(self.file.read_text(), "ours")

    @slow
    @unittest.skipUnless(
        shutil.which("setpriv") and os.geteuid() == 0, "it requires root and setpriv"
    )
    def test_writer_of_another_users_file_is_noticed_without_cap_lease(self) -> None:
        code = (
            "import sys, leasekit\nwith leasekit.edit(sys.argv[1]) as h: h.output.write_text('x')"
        )

        def edit_without(capabilities):
            drop = "setpriv", f"--bounding-set={capabilities}", f"--inh-caps={capabilities}"
            command = *drop, sys.executable, "-c", code, self.file
            return subprocess.run(
                command, cwd=ROOT, capture_output=True, text=True, check=False
            ).stderr

        os.chown(self.file, 12345, 12345)
        with self.file.open("a"):
            self.assertIn("open for writing", edit_without("-lease"))
        self.assertIn("CAP_LEASE", edit_without("-lease,-setuid"))
        self.assertNotEqual(self.file.read_text(), "x")
        edit_without("-lease")
        self.assertEqual(self.file.read_text(), "x")

    def test_modified_input_keeps_its_base_without_an_exchange(self) -> None:
        with mock.patch.object(swap, "SWAP", INVALID_RENAME_FLAGS):
            with self.assertRaises(ValueError), edit(self.file) as held:
                held.input.chmod(0o600)
                held.input.write_text("ours")
        self.assertEqual((held.input.read_text(), held.output.read_text()), ("old", "ours"))
