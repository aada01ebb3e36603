"""Publishing preserves a file's ACL and extended attributes, and never widens access."""

import errno
import os
import stat
import struct
import unittest
from contextlib import ExitStack
from pathlib import Path
from typing import Final
from unittest import mock

from leasekit import hold
from leasekit.holds.files.permissions import ACL_ATTRIBUTE
from tests.holds.files.output_fixtures import IS_ROOT, UnprivilegedTestCase
from tests.support.holds import write_output

# ACL entry tags, from <linux/posix_acl.h>.
OWNER = 0x01
NAMED_USER = 0x02
GROUP = 0x04
MASK = 0x10
OTHERS = 0x20

READ = 0o4
RWX = 0o7
NO_ID = 2**32 - 1  # for entries that name no user
READER_UID = 4321
ACL_HEADER = struct.pack("<I", 2)  # the format version
ACL_ENTRY = struct.Struct("<HHI")
CAPABILITY: Final = struct.pack("<5I", 0x02000001, 1 << 10, 0, 0, 0)  # CAP_NET_BIND_SERVICE


def encode_acl(*entries: tuple[int, int, int]) -> bytes:
    """Encode (tag, permissions, user ID) entries as a Linux ACL attribute."""
    return ACL_HEADER + b"".join(ACL_ENTRY.pack(*entry) for entry in entries)


# user:4321:r--, group::---, mask::r--
ONE_READER_ACL: Final = encode_acl(
    (OWNER, RWX, NO_ID),  # keeps a directory that inherits this ACL writable
    (NAMED_USER, READ, READER_UID),
    (GROUP, 0, NO_ID),
    (MASK, READ, NO_ID),
    (OTHERS, 0, NO_ID),
)


def effective_permissions(path: Path, tag: int) -> int:
    """Return the effective permission bits of GROUP or OTHERS."""
    mode = path.stat().st_mode
    try:
        acl = os.getxattr(path, ACL_ATTRIBUTE)
    except OSError:
        return (mode & stat.S_IRWXG) >> 3 if tag == GROUP else mode & stat.S_IRWXO
    entries = ACL_ENTRY.iter_unpack(acl.removeprefix(ACL_HEADER))
    permissions = {entry_tag: bits for entry_tag, bits, _ in entries}
    if tag == GROUP:
        return permissions[GROUP] & permissions[MASK]
    return permissions[tag]


@unittest.skipUnless(hasattr(os, "setxattr"), "extended attributes require Linux")
class PermissionsTest(UnprivilegedTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.file.write_text("old")
        self.file.chmod(0o640)

    def test_acl_that_cannot_be_copied_is_refused_before_the_work(self) -> None:
        self.set_attribute(ACL_ATTRIBUTE, ONE_READER_ACL)
        with mock.patch.dict(vars(os)):
            del os.listxattr
            with self.assertRaisesRegex(PermissionError, "ACL"), hold("a", output=self.file):
                self.fail("the work has started")
            os.removexattr(self.file, ACL_ATTRIBUTE)
            with hold("a", output=self.file) as held:
                write_output(held, "new")

    def set_attribute(self, name: str, value: bytes, path: Path | None = None) -> None:
        """Set an extended attribute, or skip the test if that is unsupported."""
        try:
            os.setxattr(path or self.file, name, value)
        except OSError as error:
            self.skipTest(f"cannot set {name}: {error}")

    def attributes(self) -> dict[str, bytes]:
        """Return the file's extended attributes."""
        return {name: os.getxattr(self.file, name) for name in os.listxattr(self.file)}

    def publish(self) -> None:
        """Publish new content from a world-writable staged file."""
        with hold("job", output=self.file) as held:
            write_output(held, "new")
            held.output.chmod(0o666)
        self.assertEqual(self.file.read_text(), "new")

    def test_acl_and_attributes_are_preserved(self) -> None:
        self.set_attribute(ACL_ATTRIBUTE, ONE_READER_ACL)
        self.set_attribute("user.origin", b"here")
        before = self.attributes(), self.file.stat().st_mode
        self.publish()
        self.assertEqual((self.attributes(), self.file.stat().st_mode), before)

    def test_staging_directory_is_private_despite_the_acl(self) -> None:
        self.set_attribute(ACL_ATTRIBUTE, ONE_READER_ACL)
        with hold("job", output=self.file) as held:
            self.assertEqual(stat.S_IMODE(held.output.parent.stat().st_mode), 0o700)
            write_output(held, "new")

    def test_publishing_works_without_xattr_or_chown_support(self) -> None:
        for name in "listxattr", "chown":
            with mock.patch(f"os.{name}"):
                delattr(os, name)
                self.publish()
        with mock.patch("os.listxattr", side_effect=OSError(errno.ENOTSUP, "none here")):
            self.publish()

    def test_unreadable_attributes_fail_before_the_block(self) -> None:
        broken = OSError(errno.EIO, "broken")
        with mock.patch("os.listxattr", side_effect=broken), self.assertRaises(OSError):
            with hold("job", output=self.file):
                self.fail("the block must not run")

    def test_access_is_never_widened_while_permissions_are_copied(self) -> None:
        entries = (
            (OWNER, NO_ID),
            (NAMED_USER, READER_UID),
            (GROUP, NO_ID),
            (MASK, NO_ID),
            (OTHERS, NO_ID),
        )
        default = encode_acl(*((tag, RWX, user) for tag, user in entries))
        self.set_attribute("system.posix_acl_default", default, self.folder)
        observed = []

        def recording(call):
            def wrapper(path: Path, *rest: object) -> None:
                call(path, *rest)
                if os.path.isfile(path):
                    observed.append(
                        (
                            effective_permissions(Path(path), GROUP),
                            effective_permissions(Path(path), OTHERS),
                        )
                    )

            return wrapper

        self.file.chmod(0o600)
        for _ in range(2):  # first without an ACL, then with one
            with ExitStack() as patches, hold("job", output=self.file) as held:
                write_output(held, "new")
                for name in ("chmod", "chown", "setxattr", "removexattr"):
                    call = recording(getattr(os, name))
                    patches.enter_context(
                        mock.patch(f"leasekit.holds.files.permissions.os.{name}", call)
                    )
            self.set_attribute(ACL_ATTRIBUTE, ONE_READER_ACL)
        self.assertEqual(set(observed), {(0, 0)})

    def test_default_acl_of_the_directory_is_not_inherited(self) -> None:
        before = self.attributes()
        self.set_attribute("system.posix_acl_default", ONE_READER_ACL, self.folder)
        self.publish()
        self.assertEqual((self.attributes(), self.file.stat().st_mode & 0o777), (before, 0o640))

    def test_attribute_set_by_the_writer_takes_precedence(self) -> None:
        self.set_attribute("user.origin", b"here")
        with hold("job", output=self.file) as held:
            write_output(held, "new")
            os.setxattr(held.output, "user.origin", b"there")
        self.assertEqual(self.attributes(), {"user.origin": b"there"})

    @unittest.skipUnless(IS_ROOT, "setting capabilities requires root")
    def test_capabilities_are_dropped(self) -> None:
        self.set_attribute("security.capability", CAPABILITY)
        self.publish()
        self.assertEqual(self.attributes(), {})

    def test_security_label_is_preserved_or_fails_before_the_block(self) -> None:
        for label in "security.selinux", "security.SMACK64":
            self.set_attribute(label, b"a_label\0")
        before = self.attributes()
        with hold("job", output=self.file) as held:
            write_output(held, "new")
            self.set_attribute("security.selinux", b"as its folder has\0", held.output)
        self.assertEqual(self.attributes(), before)
        with mock.patch("os.setxattr", side_effect=PermissionError(errno.EPERM, "no")):
            with self.assertRaisesRegex(
                PermissionError, "no permission to preserve .* security label"
            ):
                with hold("job", output=self.file):
                    self.fail("the block must not run")
