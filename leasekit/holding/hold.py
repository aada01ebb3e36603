"""Compatibility alias of `leasekit.blocks.hold`."""

from leasekit.blocks.held import Held
from leasekit.blocks.hold import Holding, hold
from leasekit.errors import Done, Taken

__all__ = ["Done", "Held", "Holding", "Taken", "hold"]
