"""The output file of `hold`: path resolution, preserved metadata and rejected targets."""

import errno
import os
import stat
import sys
import unittest
from functools import partial
from pathlib import Path
from typing import Final
from unittest import mock

from leasekit import Taken, add, hold, status, work
from leasekit.holds.files.paths import MAX_FILE_NAME_BYTES
from leasekit.holds.files.publish import StagedFile, new_token, staging_path
from tests.holds.files.output_fixtures import IS_ROOT, OTHER_USER, USER, UnprivilegedTestCase
from tests.support.core import run_with_mounts
from tests.support.holds import HoldTestCase, run_empty_block, write_output
from tests.support.settings import encodable
from tests.support.slow import slow
from tests.support.wal_files import remove_kept_files

MOUNT_SMALL_DISK: Final = 'mount -t tmpfs -o size=64k none "$0" && echo old > "$0/report.md"'
PUBLISH_LARGE_FILE: Final = """
import os, sys
from leasekit import hold
from tests.support.slow import slow

try:
    with hold("job", output=sys.argv[1]) as held:
        print("began", end=" ")
        held.output.write_bytes(bytes(1_000_000))
except (OSError, ValueError) as error:
    print(error.args[0], *os.listdir(os.path.dirname(sys.argv[1])), end="")
"""


class OutputPathTest(HoldTestCase):
    """All paths to a file refer to the same resource."""

    def test_symlink_is_followed_and_preserved(self) -> None:
        link = self.folder / "elsewhere" / "latest.txt"
        link.parent.mkdir()
        target = os.path.join(os.pardir, "report.md")  # Windows follows no link with a slash
        link.symlink_to(target)  # dangling at first
        for text in ("old", "new"):
            with hold("job", output=link) as held:
                self.assertRaises(Taken, run_empty_block, hold("other", output=self.file))
                self.assertEqual(held.output.name, "latest.txt")
                write_output(held, text)
            self.assertEqual((os.readlink(link), self.file.read_text()), (target, text))

    def test_all_paths_to_a_file_share_one_lease(self) -> None:
        (self.folder / "sub").mkdir()
        (self.folder / "link").symlink_to(self.folder, target_is_directory=True)
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.folder)
        with hold("first", output="report.md") as held:
            for path in ("report.md", "./report.md", "sub/../report.md", "link/report.md"):
                self.assertRaises(Taken, run_empty_block, hold("second", output=path))
            os.chdir("sub")
            self.assertRaises(Taken, run_empty_block, hold("second", output="../report.md"))
            write_output(held, "new")
        self.assertEqual(self.file.read_text(), "new")

    def test_url_is_refused(self) -> None:
        for url in "s3://key:secret@bucket/{name}", Path("gs://bucket/{name}"):
            for call in partial(hold, "job"), partial(work, print):
                with (
                    self.subTest(url),
                    self.assertRaisesRegex(ValueError, "guides/files") as caught,
                ):
                    call(output=url)
                self.assertNotIn("secret", str(caught.exception))

    def test_resource_includes_the_host_on_a_shared_database(self) -> None:
        backend = mock.Mock(local_host="box", address="")
        expected = self.file_resource.replace("file://", "file://box")
        self.assertEqual(StagedFile(self.file, backend).resource, expected)

    @slow
    def test_special_characters_in_names_are_literal(self) -> None:
        names = "a b", "'\"`$(x)", "two\nlines", "报告.md", "-rf", "%s {0} [a-z]*", "é" * 115
        if os.name == "nt":  # reserved characters are covered by test_windows.py
            names = "a b", "'`$(x)", "a;b", "报告.md", "-rf", "%s {0} [a-z]", "é" * 50
        for name in names:
            with self.subTest(name):
                Path(staging_path(str(self.folder / name), new_token())).mkdir()
                with hold(name, output=self.folder / name) as held:
                    self.assertRaises(
                        Taken, run_empty_block, hold("other", output=self.folder / name)
                    )
                    write_output(held, name)
                self.assertEqual((self.folder / name).read_text(encoding="utf-8"), name)
        released = self.rows("SELECT * FROM lease WHERE deadline = 0")
        self.assertEqual(len(released), 2 * len(names) + 1)  # each name, its file, and "other"
        self.assertEqual(list(self.folder.glob(".*")), [])

    def test_paths_that_resemble_staging_directories_are_kept(self) -> None:
        file = ".report.md.leases-notes"
        link = ".report.md.leases-link"
        directories = ".report.md.leases-1.leases-abc", ".xreport.md.leases-a"
        (self.folder / file).write_text("a file of the user's")
        (self.folder / link).symlink_to(self.folder, target_is_directory=True)
        for name in directories:
            (self.folder / name).mkdir()
        with hold("job", output=self.file) as held:
            write_output(held, "new")
        self.assertEqual({path.name for path in self.folder.glob(".*")}, {file, link, *directories})


class SiblingTest(HoldTestCase):
    def test_file_beside_the_output_keeps_it_from_being_published(self):
        def write(held):
            write_output(held, "See the chart")
            held.output.with_name("chart.svg").write_text(str(held.epoch))

        file = self.folder / "a.md"
        for _ in range(2):
            with self.assertRaisesRegex(ValueError, "kept in .*'chart.svg' beside it"):
                with hold("a", output=file) as held:
                    write(held)
        (kept,) = self.folder.glob(".a.md.*")  # only that of the latest run
        self.assertEqual(
            [(kept / name).read_text() for name in ("a.md", "chart.svg")], ["See the chart", "2"]
        )
        add("job")
        self.assertEqual(work(write, output=self.folder / "{name}.md"), ["job"])
        self.assertEqual((status("job").jobs[0].attempts, list(self.folder.glob("*.md"))), (1, []))

    def test_file_with_a_wal_is_not_replaced(self):
        file, wal = self.folder / "a.db", self.folder / "a.db-wal"
        wal.write_bytes(b"\x37\x7f\x06\x82 and frames that SQLite would apply to the new file")
        with self.assertRaisesRegex(ValueError, "a.db-wal"), hold("a", output=file) as held:
            write_output(held, "new")
        for text in "", "another job's output":
            wal.write_text(text)
            with hold("a", output=file) as held:
                write_output(held, "new")

    def test_files_of_the_file_system_itself_do_not_count(self):
        with hold("a", output=self.folder / "a.md") as held:
            for name in "a.md", "._a.md", ".nfs00a1":
                held.output.with_name(name).touch()
        self.assertTrue((self.folder / "a.md").exists())


class ReplacementTest(UnprivilegedTestCase):
    def test_mode_is_preserved(self) -> None:
        self.file.write_text("old")
        self.file.chmod(0o640)
        with hold("job", output=self.file) as held:
            write_output(held, "new")
        self.assertEqual(stat.S_IMODE(self.file.stat().st_mode), 0o640)

    @unittest.skipUnless(IS_ROOT, "changing ownership requires root")
    def test_owner_and_setuid_bit_are_preserved(self) -> None:
        self.file.write_text("old")
        os.chown(self.file, USER, OTHER_USER)
        self.file.chmod(0o4750)
        with hold("job", output=self.file) as held:
            write_output(held, "new")
        metadata = self.file.stat()
        self.assertEqual((metadata.st_uid, metadata.st_gid), (USER, OTHER_USER))
        self.assertEqual(stat.S_IMODE(metadata.st_mode), 0o4750)

    def test_write_only_mode_is_preserved(self) -> None:
        with self.as_user():
            self.file.write_text("old")
            self.file.chmod(0o200)
            with hold("job", output=self.file) as held:
                write_output(held, "new")
        self.assertEqual(stat.S_IMODE(self.file.stat().st_mode), 0o200)
        self.file.chmod(0o600)
        self.assertEqual(self.file.read_text(), "new")

    def test_readers_see_the_old_file_until_the_block_ends(self) -> None:
        self.file.write_text("old")
        with hold("job", output=self.file) as held, self.file.open():
            write_output(held, "new")
            self.assertEqual(self.file.read_text(), "old")
        with hold("job", output=self.file) as held:
            write_output(held, "newer")
        self.assertEqual(self.file.read_text(), "newer")


class UnusableOutputTest(UnprivilegedTestCase):
    """Unusable outputs and databases are reported, before the block runs if possible."""

    @unittest.skipUnless(IS_ROOT, "changing ownership requires root")
    def test_file_of_another_user_is_rejected_before_the_block(self) -> None:
        self.file.write_text("old")
        os.chown(self.file, OTHER_USER, OTHER_USER)
        with self.as_user(), self.assertRaisesRegex(PermissionError, "owner and group.*report.md"):
            with hold("job", output=self.file):
                self.fail("the block must not run")
        self.assert_released("job", self.file_resource)

    @unittest.skipUnless(IS_ROOT, "switching users requires root")
    def test_unwritable_database_is_rejected_without_creating_files(self) -> None:
        run_empty_block(hold("job"))
        remove_kept_files(self.db)
        with self.as_user(), self.assertRaisesRegex(PermissionError, "database is not writable"):
            run_empty_block(hold("job"))
        self.assertEqual([path.name for path in self.folder.iterdir()], ["jobs.db"])

    @unittest.skipUnless(IS_ROOT, "switching users requires root")
    def test_inaccessible_database_directory_is_reported(self) -> None:
        folder = self.folder / "closed"
        folder.mkdir(mode=0o755)
        run_empty_block(hold("job", db=folder / "jobs.db"))
        remove_kept_files(folder / "jobs.db")
        (folder / "jobs.db").chmod(0o666)
        with (
            self.as_user(),
            self.assertRaisesRegex(PermissionError, "directory is not writable.*closed'"),
        ):
            run_empty_block(hold("job", db=folder / "jobs.db"))
        folder.chmod(0o700)
        with self.as_user(), self.assertRaisesRegex(PermissionError, os.strerror(errno.EACCES)):
            status(db=folder / "jobs.db")

    @unittest.skipUnless(IS_ROOT, "changing ownership requires root")
    def test_staging_directory_of_another_user_does_not_block_publishing(self) -> None:
        staging_dir = self.folder / ".report.md.leases-abcdefgh"
        staging_dir.mkdir(mode=0o700)
        (staging_dir / "report.md").write_text("half")
        os.chown(staging_dir, OTHER_USER, OTHER_USER)
        with self.as_user():
            for text in ("new", "newer"):
                with hold("job", output=self.file) as held:
                    write_output(held, text)
                self.assertEqual(list(self.folder.glob(".*")), [Path(f"{staging_dir}-")])
        self.assertEqual(self.file.read_text(), "newer")
        with hold("job", output=self.file) as held:  # root is allowed to remove it
            write_output(held, "newest")
        self.assertEqual(list(self.folder.glob(".*")), [])

    def test_unwritable_directory_is_rejected_before_the_block(self) -> None:
        folder = self.folder / "closed"
        folder.mkdir(mode=0o555)
        with self.as_user(), self.assertRaisesRegex(PermissionError, "closed"):
            with hold("job", output=folder / "report.md"):
                self.fail("the block must not run")
        self.assert_released("job")

    def test_moved_directory_is_not_reported_as_a_lost_lease(self) -> None:
        folder = self.folder / "sub"
        folder.mkdir()
        with self.assertRaisesRegex(FileNotFoundError, r"no such directory: '.*\Wsub'"):
            with hold("job", output=folder / "report.md") as held:
                write_output(held, "new")
                folder.rename(self.folder / "moved")
        self.assert_released("job")

    def test_non_regular_target_is_rejected(self) -> None:
        outputs = ["", str(self.folder), f"{self.folder}/", os.devnull]
        if os.name == "posix":
            os.mkfifo(self.folder / "pipe")
            outputs.append(self.folder / "pipe")
        for output in outputs:
            with self.subTest(output):
                self.assertRaises(ValueError, hold, "job", output=output)
        self.assertFalse(self.db.exists())

    def test_overlong_and_invalid_file_names_are_rejected(self) -> None:
        letter = encodable("é")  # the limit counts bytes
        wide = letter * (MAX_FILE_NAME_BYTES // len(os.fsencode(letter)) + 1)
        for name in ("x" * (MAX_FILE_NAME_BYTES + 1), wide, "no\udcffutf", "nul\0"):
            with self.subTest(name):
                self.assertRaises(ValueError, hold, "job", output=self.folder / name)
        self.assertFalse(self.db.exists())

    def test_error_names_the_missing_directory(self) -> None:
        with self.assertRaisesRegex(FileNotFoundError, r"no such directory: '.*\Wmissing'"):
            hold("job", output=self.folder / "missing" / "report.md")
        self.assertFalse(self.db.exists())

    def test_database_is_rejected_as_output(self) -> None:
        self.assertRaises(ValueError, hold, "job", output=self.db)

    def test_non_regular_staged_output_is_rejected(self) -> None:
        self.file.write_text("old")
        for make in (Path.mkdir, lambda path: path.symlink_to(self.file)):
            with self.assertRaisesRegex(ValueError, "not a regular file"):
                with hold("job", output=self.file) as held:
                    make(held.output)
            self.assertEqual(self.file.read_text(), "old")
            self.assert_released("job", self.file_resource)

    @slow
    def test_read_only_file_system_is_rejected_before_the_block(self) -> None:
        stdout = self.publish_with_mounts(f'{MOUNT_SMALL_DISK} && mount -o remount,ro "$0"')
        self.assertEqual(stdout, f"{errno.EROFS} report.md")

    @slow
    def test_full_disk_keeps_the_old_file(self) -> None:
        self.assertEqual(
            self.publish_with_mounts(MOUNT_SMALL_DISK), f"began {errno.ENOSPC} report.md"
        )

    @slow
    def test_mount_point_is_rejected_before_the_block(self) -> None:
        stdout = self.publish_with_mounts(
            'cd "$0" && touch report.md && mount --bind report.md report.md'
        )
        self.assertRegex(stdout, "^output is a mount point.* report.md$")

    def test_publishing_works_without_proc(self) -> None:
        with mock.patch("leases.open", create=True, side_effect=FileNotFoundError):
            with hold("job", output=self.file) as held:
                write_output(held, "new")
        self.assertEqual(self.file.read_text(), "new")

    def publish_with_mounts(self, mounts: str) -> str:
        """Run `mounts` and then a hold in a private mount namespace, and return the output."""
        folder = self.folder / "a b"
        folder.mkdir()
        child = sys.executable, "-c", PUBLISH_LARGE_FILE, str(folder / "report.md")
        result = run_with_mounts(self, folder, mounts, *child)
        self.assertEqual(result.stderr, "")
        return result.stdout
