"""Base classes for tests of publishing and editing files."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final
from unittest import mock

from tests.support.holds import HoldTestCase

IS_ROOT: Final = hasattr(os, "geteuid") and os.geteuid() == 0
USER = 1234
OTHER_USER = 2345


class UnprivilegedTestCase(HoldTestCase):
    """Base class for tests that need file permissions to be enforced, even under root."""

    @contextmanager
    def as_user(self) -> Iterator[None]:
        """Drop root privileges during the block. The test's directory stays writable."""
        self.folder.chmod(0o777)
        if IS_ROOT:
            os.setegid(USER)
            os.seteuid(USER)
        try:
            if not os.path.isdir(self.folder):
                self.skipTest("other users cannot access the temporary directory")
            yield
        finally:
            if IS_ROOT:
                os.seteuid(0)
                os.setegid(0)


class EditTestCase(UnprivilegedTestCase):
    """Provide an existing file, and collect the warnings of `edit` in `self.warnings`."""

    def setUp(self) -> None:
        super().setUp()
        self.file.write_text("old")
        self.warnings = []
        warn = mock.patch("leasekit.files.edit.StagedEdit.warn", self.warnings.append)
        warn.start()
        self.addCleanup(warn.stop)

    def save(self, text: str) -> None:
        """Replace the file by renaming a new one over it, as many editors do."""
        new = self.folder / "new"
        new.write_text(text)
        new.replace(self.file)
