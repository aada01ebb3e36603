"""Fixtures for tests of output files: an unprivileged user and a fake lease client."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from leasekit.holds.lease_client import LeaseClient
from leases import Lease, LeaseLost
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


class FakeLeaseClient(LeaseClient):
    """A client without a database, whose lease is valid until the next one is created."""

    latest_epoch = 0
    busy_timeout_seconds = 0

    def __init__(self) -> None:
        FakeLeaseClient.latest_epoch += 1
        self._epoch = FakeLeaseClient.latest_epoch
        self.lease = Lease("file", "A", self._epoch, 1)

    def confirm(self) -> None:
        """Raise LeaseLost unless this is the newest claim."""
        if self._epoch != FakeLeaseClient.latest_epoch:
            raise self.describe_loss()

    def describe_loss(self) -> LeaseLost:
        return LeaseLost("file", self._epoch, FakeLeaseClient.latest_epoch)
