"""The file that a hold replaces: how it is named, what stays of it, and what is refused.

python3 -m unittest tests.files.test_publish
"""

from __future__ import annotations

import errno
import os
import stat
import sys
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from unittest import mock

from leasekit import Taken, hold, status
from leasekit.files.paths import MAX_FILE_NAME_BYTES
from leasekit.files.publish import StagedFile, new_token, staging_path
from tests.support.core import run_with_mounts
from tests.support.holds import HoldTest, enter, write

IS_ROOT: Final = hasattr(os, "geteuid") and os.geteuid() == 0
USER, COLLEAGUE = 1234, 2345
SMALL: Final = 'mount -t tmpfs -o size=64k none "$0" && echo old > "$0/report.md"'
IN_OWN_MOUNTS: Final = """
import os, sys
from leasekit import hold

try:
    with hold("job", output=sys.argv[1]) as held:
        print("began", end=" ")
        held.output.write_bytes(bytes(1_000_000))
except (OSError, ValueError) as error:
    print(error.args[0], *os.listdir(os.path.dirname(sys.argv[1])), end="")
"""


class UserTest(HoldTest):
    """A test with a part that has no more rights to files than a user has."""

    @contextmanager
    def as_user(self) -> Iterator[None]:
        """Be such a user, who may write in the test's folder."""
        self.folder.chmod(0o777)
        if IS_ROOT:
            os.setegid(USER)
            os.seteuid(USER)
        try:
            if not os.path.isdir(self.folder):
                self.skipTest("the temporary folder is not for all users")
            yield
        finally:
            if IS_ROOT:
                os.seteuid(0)
                os.setegid(0)


class NameTest(HoldTest):
    """One file is one resource, however it is named."""

    def test_a_link_stays_a_link(self) -> None:
        link = self.folder / "elsewhere" / "latest.txt"
        link.parent.mkdir()
        link.symlink_to("../report.md")  # which is not there yet
        for text in ("old", "new"):
            with hold("job", output=link) as held:
                self.assertRaises(Taken, enter, hold("other", output=self.file))
                self.assertEqual(held.output.name, "latest.txt")
                write(held, text)
            self.assertEqual((os.readlink(link), self.file.read_text()), ("../report.md", text))

    def test_every_path_to_a_file_leads_to_one_lease(self) -> None:
        (self.folder / "sub").mkdir()
        (self.folder / "link").symlink_to(self.folder)
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.folder)
        with hold("first", output="report.md") as held:
            for path in ("report.md", "./report.md", "sub/../report.md", "link/report.md"):
                self.assertRaises(Taken, enter, hold("second", output=path))
            os.chdir("sub")
            self.assertRaises(Taken, enter, hold("second", output="../report.md"))
            write(held, "new")
        self.assertEqual(self.file.read_text(), "new")

    def test_machines_that_share_a_table_have_files_of_their_own(self) -> None:
        database = mock.Mock(local_host="box", address="")
        expected = self.file_resource.replace("file://", "file://box")
        self.assertEqual(StagedFile(self.file, database).resource, expected)

    def test_names_are_text_and_nothing_else(self) -> None:
        odd = "a b", "'\"`$(x)", "two\nlines", "报告.md", "-rf", "%s {0} [a-z]*", "é" * 115
        if os.name == "nt":  # reserved characters are covered by test_windows.py
            odd = "a b", "'`$(x)", "a;b", "报告.md", "-rf", "%s {0} [a-z]", "é" * 50
        for name in odd:
            with self.subTest(name):
                Path(staging_path(str(self.folder / name), new_token())).mkdir()
                with hold(name, output=self.folder / name) as held:
                    self.assertRaises(Taken, enter, hold("other", output=self.folder / name))
                    write(held, name)
                self.assertEqual((self.folder / name).read_text(encoding="utf-8"), name)
        self.assertEqual(len(self.rows("SELECT * FROM lease WHERE deadline = 0")), 15)
        self.assertEqual([*self.folder.glob(".*")], [])

    def test_another_file_of_a_like_name_is_left_alone(self) -> None:
        others = [
            ".report.md.leases-notes",
            ".report.md.leases-1.leases-abc",
            ".xreport.md.leases-a",
        ]
        (self.folder / others[0]).write_text("a file of the user's")
        for name in others[1:]:
            (self.folder / name).mkdir()
        others.append(".report.md.leases-link")
        (self.folder / others[-1]).symlink_to(self.folder)
        with hold("job", output=self.file) as held:
            write(held, "new")
        self.assertEqual({one.name for one in self.folder.glob(".*")}, {*others})


class KeptTest(UserTest):
    """What stays of the old file, and what a reader sees."""

    def test_the_mode_stays(self) -> None:
        self.file.write_text("old")
        self.file.chmod(0o640)
        with hold("job", output=self.file) as held:
            write(held, "new")
        self.assertEqual(stat.S_IMODE(self.file.stat().st_mode), 0o640)

    @unittest.skipUnless(IS_ROOT, "changing ownership requires root")
    def test_the_owner_stays(self) -> None:
        self.file.write_text("old")
        os.chown(self.file, 1234, 2345)
        self.file.chmod(0o4750)
        with hold("job", output=self.file) as held:
            write(held, "new")
        found = self.file.stat()
        self.assertEqual((found.st_uid, found.st_gid), (1234, 2345))
        self.assertEqual(stat.S_IMODE(found.st_mode), 0o4750)

    def test_a_mode_that_forbids_reading_stays(self) -> None:
        with self.as_user():
            self.file.write_text("old")
            self.file.chmod(0o200)
            with hold("job", output=self.file) as held:
                write(held, "new")
        self.assertEqual(stat.S_IMODE(self.file.stat().st_mode), 0o200)
        self.file.chmod(0o600)
        self.assertEqual(self.file.read_text(), "new")

    def test_until_its_end_readers_see_the_old_file(self) -> None:
        self.file.write_text("old")
        with hold("job", output=self.file) as held, self.file.open():
            write(held, "new")
            self.assertEqual(self.file.read_text(), "old")
        with hold("job", output=self.file) as held:
            write(held, "newer")
        self.assertEqual(self.file.read_text(), "newer")


class RefusedTest(UserTest):
    """What can't be written, and that it is said before the work."""

    @unittest.skipUnless(IS_ROOT, "changing ownership requires root")
    def test_a_colleagues_file_is_refused_before_the_work(self) -> None:
        self.file.write_text("old")
        os.chown(self.file, COLLEAGUE, COLLEAGUE)
        with self.as_user(), self.assertRaisesRegex(PermissionError, "owner and group.*report.md"):
            with hold("job", output=self.file):
                self.fail("it began")
        self.assert_given_back("job", self.file_resource)

    @unittest.skipUnless(IS_ROOT, "switching users requires root")
    def test_a_colleagues_database_stays_theirs(self) -> None:
        enter(hold("job"))
        with self.as_user(), self.assertRaisesRegex(PermissionError, "database is not writable"):
            enter(hold("job"))
        self.assertEqual([path.name for path in self.folder.iterdir()], ["jobs.db"])

    @unittest.skipUnless(IS_ROOT, "switching users requires root")
    def test_a_database_in_a_colleagues_folder_is_told_as_such(self) -> None:
        (folder := self.folder / "closed").mkdir(mode=0o755)
        enter(hold("job", db=folder / "jobs.db"))
        (folder / "jobs.db").chmod(0o666)
        with (
            self.as_user(),
            self.assertRaisesRegex(PermissionError, "directory is not writable.*closed'"),
        ):
            enter(hold("job", db=folder / "jobs.db"))
        folder.chmod(0o700)
        with self.as_user(), self.assertRaisesRegex(PermissionError, "Permission denied"):
            status(db=folder / "jobs.db")

    @unittest.skipUnless(IS_ROOT, "changing ownership requires root")
    def test_what_a_colleague_left_stops_nobody(self) -> None:
        place = self.folder / ".report.md.leases-abcdefgh"
        place.mkdir(mode=0o700)
        (place / "report.md").write_text("half")
        os.chown(place, COLLEAGUE, COLLEAGUE)
        with self.as_user():
            for text in ("new", "newer"):
                with hold("job", output=self.file) as held:
                    write(held, text)
                self.assertEqual([*self.folder.glob(".*")], [Path(f"{place}-")])
        self.assertEqual(self.file.read_text(), "newer")
        with hold("job", output=self.file) as held:  # whoever may do it clears away
            write(held, "newest")
        self.assertEqual([*self.folder.glob(".*")], [])

    def test_a_folder_that_may_not_be_written_is_refused_before_the_work(self) -> None:
        (folder := self.folder / "closed").mkdir(mode=0o555)
        with self.as_user(), self.assertRaisesRegex(PermissionError, "closed"):
            with hold("job", output=folder / "report.md"):
                self.fail("it began")
        self.assert_given_back("job")

    def test_a_folder_that_vanished_is_no_loss(self) -> None:
        (folder := self.folder / "sub").mkdir()
        with self.assertRaisesRegex(FileNotFoundError, r"no such directory: '.*\Wsub'"):
            with hold("job", output=folder / "report.md") as held:
                write(held, "new")
                folder.rename(self.folder / "moved")
        self.assert_given_back("job")

    def test_what_is_no_regular_file_is_refused(self) -> None:
        outputs = ["", str(self.folder), f"{self.folder}/", os.devnull]
        if os.name == "posix":
            os.mkfifo(self.folder / "pipe")
            outputs.append(self.folder / "pipe")
        for output in outputs:
            with self.subTest(output):
                self.assertRaises(ValueError, hold, "job", output=output)
        self.assertFalse(self.db.exists())

    def test_names_that_do_not_fit_are_refused(self) -> None:
        for name in ("x" * (MAX_FILE_NAME_BYTES + 1), "é" * 116, "no\udcffutf", "nul\0"):
            with self.subTest(name):
                self.assertRaises(ValueError, hold, "job", output=self.folder / name)
        self.assertFalse(self.db.exists())

    def test_a_missing_folder_is_named(self) -> None:
        with self.assertRaisesRegex(FileNotFoundError, r"no such directory: '.*\Wmissing'"):
            hold("job", output=self.folder / "missing" / "report.md")
        self.assertFalse(self.db.exists())

    def test_the_database_is_no_output(self) -> None:
        self.assertRaises(ValueError, hold, "job", output=self.db)

    def test_work_that_made_no_regular_file_is_refused(self) -> None:
        self.file.write_text("old")
        for make in (Path.mkdir, lambda path: path.symlink_to(self.file)):
            with self.assertRaisesRegex(ValueError, "not a regular file"):
                with hold("job", output=self.file) as held:
                    make(held.output)
            self.assertEqual(self.file.read_text(), "old")
            self.assert_given_back("job", self.file_resource)

    def test_a_folder_that_is_read_only_is_refused_at_once(self) -> None:
        told = self.with_mounts(f'{SMALL} && mount -o remount,ro "$0"')
        self.assertEqual(told, f"{errno.EROFS} report.md")

    def test_a_full_folder_keeps_the_old_file(self) -> None:
        self.assertEqual(self.with_mounts(SMALL), f"began {errno.ENOSPC} report.md")

    def test_a_file_that_is_mounted_alone_is_refused_at_once(self) -> None:
        told = self.with_mounts('cd "$0" && touch report.md && mount --bind report.md report.md')
        self.assertRegex(told, "^output is a mount point.* report.md$")

    def test_a_machine_without_a_list_of_mounts_has_none(self) -> None:
        with mock.patch("leases.open", create=True, side_effect=FileNotFoundError):
            with hold("job", output=self.file) as held:
                write(held, "new")
        self.assertEqual(self.file.read_text(), "new")

    def with_mounts(self, mounts: str) -> str:
        """Hold a file in a folder `a b` with mounts that only a child sees; return what it says."""
        (folder := self.folder / "a b").mkdir()
        child = sys.executable, "-c", IN_OWN_MOUNTS, str(folder / "report.md")
        ended = run_with_mounts(self, folder, mounts, *child)
        self.assertEqual(ended.stderr, "")
        return ended.stdout
