"""Who may do what with a file that is replaced: the same as before, at each moment.

python3 -m unittest tests.files.test_permissions
"""

from __future__ import annotations

import errno
import os
import stat
import struct
import unittest
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final
from unittest import mock

from leasekit import hold
from leasekit.files.permissions import ACL_ATTRIBUTE
from tests.files.test_publish import IS_ROOT, UserTest
from tests.support.holds import write

OWNER, ONE_USER, GROUP, MASK, OTHERS = 1, 2, 4, 16, 32  # whom an entry of an access list is for
READS, ALL = 4, 2**32 - 1
CAPABILITY: Final = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)  # to bind low ports


def access_list(*entries: tuple[int, int, int]) -> bytes:
    """Return a list as Linux keeps it, of entries (for whom, rights, user)."""
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries)


# user:4321:r--, group::---, mask::r--
GIVEN: Final = access_list(
    (OWNER, 7, ALL),  # or nobody could write into a folder that has it from another
    (ONE_USER, READS, 4321),
    (GROUP, 0, ALL),
    (MASK, READS, ALL),
    (OTHERS, 0, ALL),
)


def rights_of(path: Path, whom: int) -> int:
    """Return what the owning group or others may do."""
    mode = path.stat().st_mode
    try:
        entries = [*struct.iter_unpack("<HHI", os.getxattr(path, ACL_ATTRIBUTE)[4:])]
    except OSError:
        return mode >> 3 & 7 if whom == GROUP else mode & 7
    rights: dict[int, int] = {entry[0]: entry[1] for entry in entries}
    return rights[whom] & (rights[MASK] if whom == GROUP else 7)


@unittest.skipUnless(hasattr(os, "setxattr"), "extended attributes require Linux")
class AccessTest(UserTest):
    """What a new content takes over from the old one."""

    def setUp(self) -> None:
        super().setUp()
        self.file.write_text("old")
        self.file.chmod(0o640)

    def give(self, name: str, value: bytes, path: Path | None = None) -> None:
        """Set an attribute, or skip the test where that can't be."""
        try:
            os.setxattr(path or self.file, name, value)
        except OSError as error:
            self.skipTest(f"no {name} here: {error}")

    def attributes(self) -> dict[str, bytes]:
        """Return all that the file has."""
        return {name: os.getxattr(self.file, name) for name in os.listxattr(self.file)}

    def replace(self) -> None:
        """Write a new content."""
        with hold("job", output=self.file) as held:
            write(held, "new")
            held.output.chmod(0o666)
        self.assertEqual(self.file.read_text(), "new")

    def test_rules_and_attributes_stay(self) -> None:
        self.give(ACL_ATTRIBUTE, GIVEN)
        self.give("user.origin", b"here")
        before = self.attributes(), self.file.stat().st_mode
        self.replace()
        self.assertEqual((self.attributes(), self.file.stat().st_mode), before)

    def test_who_may_read_the_file_may_not_look_on_as_it_is_written(self) -> None:
        self.give(ACL_ATTRIBUTE, GIVEN)
        with hold("job", output=self.file) as held:
            self.assertEqual(stat.S_IMODE(held.output.parent.stat().st_mode), 0o700)
            write(held, "new")

    def test_where_there_are_no_attributes_or_owners_none_are_kept(self) -> None:
        for name in "listxattr", "chown":
            with mock.patch(f"os.{name}"):
                delattr(os, name)
                self.replace()
        with mock.patch("os.listxattr", side_effect=OSError(errno.ENOTSUP, "none here")):
            self.replace()

    def test_rules_that_cannot_be_read_are_an_error_before_the_work(self) -> None:
        broken = OSError(errno.EIO, "broken")
        with mock.patch("os.listxattr", side_effect=broken), self.assertRaises(OSError):
            with hold("job", output=self.file):
                self.fail("it began")

    def test_at_no_moment_may_more_people_read_it(self) -> None:
        whom = (OWNER, ALL), (ONE_USER, 4321), (GROUP, ALL), (MASK, ALL), (OTHERS, ALL)
        default = access_list(*((who, 7, user) for who, user in whom))
        self.give("system.posix_acl_default", default, self.folder)
        seen = list[tuple[int, int]]()

        def watched(call: Callable[..., Any]) -> Callable[..., Any]:
            def changes(path: Path, *rest: Any) -> None:
                call(path, *rest)
                if os.path.isfile(path):
                    seen.append((rights_of(Path(path), GROUP), rights_of(Path(path), OTHERS)))

            return changes

        self.file.chmod(0o600)
        for _ in range(2):  # without a list, and with one
            with ExitStack() as watching, hold("job", output=self.file) as held:
                write(held, "new")
                for name in ("chmod", "chown", "setxattr", "removexattr"):
                    call = watched(getattr(os, name))
                    watching.enter_context(
                        mock.patch(f"leasekit.files.permissions.os.{name}", call)
                    )
            self.give(ACL_ATTRIBUTE, GIVEN)
        self.assertEqual({*seen}, {(0, 0)})

    def test_what_the_folder_gives_to_new_files_is_not_added(self) -> None:
        before = self.attributes()
        self.give("system.posix_acl_default", GIVEN, self.folder)
        self.replace()
        self.assertEqual((self.attributes(), self.file.stat().st_mode & 0o777), (before, 0o640))

    def test_what_the_writer_has_set_counts(self) -> None:
        self.give("user.origin", b"here")
        with hold("job", output=self.file) as held:
            write(held, "new")
            os.setxattr(held.output, "user.origin", b"there")
        self.assertEqual(self.attributes(), {"user.origin": b"there"})

    @unittest.skipUnless(IS_ROOT, "only root can give capabilities")
    def test_capabilities_are_dropped(self) -> None:
        self.give("security.capability", CAPABILITY)
        self.replace()
        self.assertEqual(self.attributes(), {})

    def test_a_label_stays_or_is_an_error_before_the_work(self) -> None:
        for label in "security.selinux", "security.SMACK64":
            self.give(label, b"a_label\0")
        before = self.attributes()
        with hold("job", output=self.file) as held:
            write(held, "new")
            self.give("security.selinux", b"as its folder has\0", held.output)
        self.assertEqual(self.attributes(), before)
        with mock.patch("os.setxattr", side_effect=PermissionError(1, "no")):
            with self.assertRaisesRegex(
                PermissionError, "no permission to preserve .* security label"
            ):
                with hold("job", output=self.file):
                    self.fail("it began")


if __name__ == "__main__":
    unittest.main()
