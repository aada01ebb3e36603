"""A base class for tests of file permissions."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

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
