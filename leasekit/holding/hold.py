"""Compatibility alias of `leasekit.lease.hold`."""

from leasekit.lease.hold import Done, Held, Holding, Taken, hold

__all__ = ["Done", "Held", "Holding", "Taken", "hold"]
