"""Compatibility alias of `leasekit.blocks.hold`."""

from leasekit.blocks.held import Held
from leasekit.blocks.hold import HoldContextManager as Holding
from leasekit.blocks.hold import hold
from leasekit.errors import Done, Taken

__all__ = ["Done", "Held", "Holding", "Taken", "hold"]
