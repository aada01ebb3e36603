"""Compatibility alias of `leasekit.lease.hold`."""

from leasekit.errors import Done, Taken
from leasekit.lease.block import Held
from leasekit.lease.hold import Holding, hold

__all__ = ["Done", "Held", "Holding", "Taken", "hold"]
