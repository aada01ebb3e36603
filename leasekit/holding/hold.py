"""Compatibility alias of `leasekit.holds.hold`."""

from leasekit.errors import Done, Taken
from leasekit.holds.held import Held
from leasekit.holds.hold import HoldContextManager as Holding
from leasekit.holds.hold import hold

__all__ = ["Done", "Held", "Holding", "Taken", "hold"]
