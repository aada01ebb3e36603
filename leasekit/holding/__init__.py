"""Compatibility alias of `leasekit.holds.hold`."""

from leasekit.holding.hold import Done, Held, Holding, Taken, hold

__all__ = ["Done", "Held", "Holding", "Taken", "hold"]

# `leasekit.holding.hold` is a function in one release and a module in another. The function takes
# the name, and carries the module's exports so that programs written for either keep working.
vars(hold).update(Done=Done, Held=Held, Holding=Holding, Taken=Taken, hold=hold)
