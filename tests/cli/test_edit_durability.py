"""A power cut must not empty a copy, or the base version that `edit --end` merges against."""

import errno
import os
import shutil
import stat
import unittest
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from leasekit.holds.files import copies
from tests.cli.edits import OLD, EditCommandTestCase, quoted_paths


@unittest.skipUnless(shutil.which("git"), "merging requires git")
class DurabilityTest(EditCommandTestCase):
    def setUp(self):
        super().setUp()
        (self.folder / "drafts").mkdir()
        self.copy = self.folder / "drafts/mine.md"
        self.base = copies.base_path(self.copy, str(self.file))

    def run_edit(self, *argv):
        status, _, self.stderr = self.run_in_process("edit", "plan.md", *map(str, argv))
        return status

    def begin_a_conflict(self):
        self.assertEqual(self.run_edit("--begin", self.copy), 0)
        self.copy.write_text("ours\n")
        self.file.write_text("theirs\n")

    @contextmanager
    def recording(self):
        """Yield a list of the syncs and renames, with the path that each affects."""

        def sync(descriptor):
            status = os.fstat(descriptor)
            paths = self.folder, *self.folder.rglob("*")
            calls.extend(("sync", path) for path in paths if os.path.samestat(path.stat(), status))

        def rename(source, target, replace=os.replace):
            self.assertEqual(calls.pop(), ("sync", Path(source)))
            calls.append(("replace with a synced file", target))
            replace(source, target)

        calls = []
        with mock.patch("os.fsync", sync), mock.patch("os.replace", rename):
            yield calls

    def failing_syncs(self, number, is_affected):
        def sync(descriptor):
            if is_affected(os.fstat(descriptor).st_mode):
                raise OSError(number, os.strerror(number))

        return mock.patch("os.fsync", sync)

    def test_begin_syncs_the_copy_its_base_and_their_directories(self):
        with self.recording() as calls:
            self.assertEqual(self.run_edit("--begin", self.copy), 0)
        expected = self.copy, self.base, *self.base.parents[:3]
        self.assertCountEqual(calls, [("sync", path) for path in expected])

    def test_conflict_stores_each_file_before_it_replaces_the_next(self):
        self.begin_a_conflict()
        with self.recording() as calls:
            self.assertEqual(self.run_edit("--end", self.copy), 76)
        expected = []
        for path in Path(f"{self.base}.old"), self.copy, self.base:
            expected += [("replace with a synced file", path), ("sync", path.parent)]
        self.assertEqual(calls, expected)

    def test_unpublished_copy_of_a_command_is_synced_with_its_base(self):
        with self.recording() as calls:
            self.assertEqual(self.run_edit("sh", "-c", 'echo ours > "$LEASE_OUTPUT"; exit 3'), 3)
        (copy,) = quoted_paths(self.stderr)
        base = copies.base_path(copy, str(self.file))
        expected = copy, copy.with_name(".gitignore"), base, *base.parents[:4]
        self.assertCountEqual(calls, [("sync", path) for path in expected])

    def test_syncs_that_are_impossible_fail_no_command(self):
        for number, is_affected in (
            (errno.EIO, stat.S_ISDIR),
            (errno.EACCES, stat.S_ISDIR),
            (errno.EINVAL, stat.S_ISREG),
            (errno.EPERM, stat.S_ISREG),
        ):
            self.file.write_text(OLD)
            with self.failing_syncs(number, is_affected):
                self.begin_a_conflict()
                self.assertEqual(self.run_edit("--end", self.copy), 76)
            self.assertIn("<<<<<<<", self.copy.read_text())
            self.copy.unlink()

    def test_file_that_cannot_be_stored_does_not_become_the_copy(self):
        with self.failing_syncs(errno.EIO, stat.S_ISREG):
            self.assertEqual(self.run_edit("--begin", self.copy), 125)
        self.assertEqual(os.listdir(self.copy.parent), [])
        self.begin_a_conflict()
        with self.failing_syncs(errno.EIO, stat.S_ISREG):
            self.assertEqual(self.run_edit("--end", self.copy), 76)
        self.assertEqual((self.copy.read_text(), self.base.read_text()), ("ours\n", OLD))
