"""An edited copy that was not published is kept and reported until it can be pruned."""

import errno
import os
import subprocess
import sys
import time
import unittest
from contextlib import suppress
from pathlib import Path
from typing import IO
from unittest import mock

from leasekit import edit, hold
from leasekit.holds.files import copies
from leasekit.holds.files.publish import staging_path
from tests.holds.files.edit_fixtures import EditTestCase
from tests.support.holds import run_empty_block, write_output
from tests.support.slow import slow

if os.name == "posix":
    from fcntl import LOCK_NB, LOCK_SH, flock


class UnpublishedCopyTest(EditTestCase):
    def abandon_edit(self, text: str) -> Path:
        """Write `text` in an edit that fails, and return the path of its copy."""
        with suppress(KeyError), edit(self.file) as held:
            write_output(held, text)
            raise KeyError
        return held.output

    def test_copy_is_reported_until_the_file_has_its_content(self) -> None:
        kept = self.abandon_edit("ours")
        run_empty_block(edit(self.file))
        self.assertEqual(self.warnings, [f"unpublished changes are kept in {str(kept)!r}"] * 2)
        self.assertEqual((kept.parent / ".gitignore").read_text(), "*\n")
        with edit(self.file) as held:
            write_output(held, "ours")
        self.assert_released(str(self.file))

    def test_lease_is_released_before_the_warning(self) -> None:
        def warn(_: str) -> None:
            with hold("job", output=self.file) as held:
                write_output(held, "new")

        with mock.patch("leasekit.holds.files.edit.StagedEdit.warn", mock.Mock(side_effect=warn)):
            self.abandon_edit("ours")
        self.assertEqual(self.file.read_text(), "new")

    def test_unreadable_copy_is_kept_and_reported_however_old(self) -> None:
        def open_unless_kept(path, *arguments, **options):
            if Path(path).name == self.file.name and Path(path).is_relative_to(kept.parent):
                raise OSError(errno.EIO, os.strerror(errno.EIO))
            return real_open(path, *arguments, **options)

        kept, real_open = self.abandon_edit("ours"), os.open
        with (
            mock.patch("os.open", open_unless_kept),
            mock.patch.multiple(copies, KEEP_NEWEST=0, RETENTION_SECONDS=-10),
        ):
            self.assertEqual(copies.prune_unpublished(str(self.file)), [kept])
        self.assertEqual(kept.read_text(), "ours")

    def test_unmodified_copy_is_removed(self) -> None:
        self.abandon_edit("old")
        self.assertEqual(self.warnings, [])
        self.assert_released(str(self.file))

    def test_only_the_newest_of_identical_copies_is_kept(self) -> None:
        first, other, newest = map(self.abandon_edit, ("ours", "other", "ours"))
        self.assertEqual([path.exists() for path in (first, other, newest)], [False, True, True])
        self.assertIn(f"{str(newest)!r}, {str(other)!r}", self.warnings[-1])

    @slow
    def test_copies_beyond_the_newest_ten_are_pruned_once_old(self) -> None:
        kept = [self.abandon_edit(f"{number}") for number in range(12)]
        self.assertEqual(self.warnings[-1].count(", "), 9)  # a warning lists at most ten
        for path in kept:
            os.utime(path.parent, (0, 0))
        run_empty_block(edit(self.file))
        self.assertEqual([path.exists() for path in kept], [False] * 2 + [True] * 10)

    def test_copy_of_an_active_edit_is_not_pruned(self) -> None:
        del os.environ["LEASES_DB"]
        with edit(self.file) as held:
            run_empty_block(edit(self.file))
            write_output(held, "ours")
        self.assertEqual((self.file.read_text(), self.warnings), ("ours", []))

    @unittest.skipUnless(sys.platform == "linux", "it requires F_SETLEASE")
    def test_copy_open_for_writing_is_not_pruned(self) -> None:
        other = self.abandon_edit("other")
        kept = self.abandon_edit("ours")
        with kept.open("w"), other.open("w"):
            run_empty_block(edit(self.file))
            kept.write_text("ours, revised")
            other.write_text("other, revised")
        self.warnings.clear()
        run_empty_block(edit(self.file))
        self.assertEqual(
            self.warnings, [f"unpublished changes are kept in {str(kept)!r}, {str(other)!r}"]
        )

    def test_nothing_is_pruned_without_flock_support(self) -> None:
        kept = self.abandon_edit("ours")
        with mock.patch(
            "leasekit.holds.files.copies.flock", side_effect=OSError(errno.ENOLCK, "none")
        ):
            with edit(self.file) as held:
                write_output(held, "ours")
        self.assertEqual((self.file.read_text(), kept.read_text()), ("ours", "ours"))

    def test_child_process_does_not_keep_the_lock_after_the_block(self) -> None:
        with edit(self.file) as held:
            lock_file = os.open(held.output.parent / ".gitignore", os.O_RDONLY)
            self.addCleanup(os.close, lock_file)
            self.assertRaises(BlockingIOError, flock, lock_file, LOCK_SH | LOCK_NB)
            child = subprocess.Popen(["sleep", "60"], close_fds=False)
            self.addCleanup(child.wait)
            self.addCleanup(child.kill)
        flock(lock_file, LOCK_SH | LOCK_NB)

    def test_copy_saved_after_the_block_is_reported(self) -> None:
        held = run_empty_block(edit(self.file))
        held.output.parent.mkdir()
        write_output(held, "late")
        run_empty_block(edit(self.file))
        self.assertEqual(self.warnings, [f"unpublished changes are kept in {str(held.output)!r}"])

    def test_mergeable_copy_is_reported_instead_of_its_duplicate(self) -> None:
        kept = self.abandon_edit("ours")
        kept.with_name("report.md.new").write_text("ours")  # left by a crash while publishing
        run_empty_block(edit(self.file))
        first_warning, second_warning = self.warnings
        self.assertEqual(second_warning, first_warning)

    def test_edit_survives_pruning_just_before_it_takes_the_lock(self) -> None:
        def prune_then_lock(lock_file: IO[bytes], operation: int) -> None:
            with mock.patch.object(copies, "flock", flock):
                copies.prune_unpublished(str(self.file))
            flock(lock_file, operation)

        with mock.patch.object(copies, "flock", prune_then_lock), edit(self.file) as held:
            write_output(held, "ours")
        self.assertEqual(self.file.read_text(), "ours")

    def test_staging_directory_without_a_copy_yet_is_not_pruned(self) -> None:
        staging_dir = Path(staging_path(str(self.file), "abc", "edit"))
        staging_dir.mkdir()
        run_empty_block(edit(self.file))
        (staging_dir / ".gitignore").touch()
        run_empty_block(edit(self.file))
        self.assertTrue(staging_dir.exists())

    def test_empty_staging_directory_is_removed_after_a_day(self) -> None:
        staging_dir = Path(staging_path(str(self.file), "abc", "edit"))
        staging_dir.mkdir()
        for hours, is_kept in (23, True), (25, False):
            os.utime(staging_dir, (time.time() - hours * 3600,) * 2)
            run_empty_block(edit(self.file))
            self.assertEqual(staging_dir.exists(), is_kept)

    def test_no_directory_remains_if_an_open_lock_file_keeps_it_as_on_nfs(self) -> None:
        def record_lock(lock_file: IO[bytes], operation: int) -> None:
            lock_files.append(lock_file)
            flock(lock_file, operation)

        def remove_directory(path, *, dir_fd=None, rmdir=os.rmdir) -> None:
            if any(Path(each.name).parent == Path(path) for each in lock_files if not each.closed):
                raise OSError(errno.ENOTEMPTY, "it contains .nfs0001")
            rmdir(path, dir_fd=dir_fd)

        lock_files = []
        with mock.patch.object(copies, "flock", record_lock):
            with mock.patch("os.rmdir", remove_directory):
                with edit(self.file) as held:
                    write_output(held, "ours")
                self.assert_released(str(self.file))
                self.abandon_edit("ours")  # pruning removes this one
                self.assert_released(str(self.file))
