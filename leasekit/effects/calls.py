"""An alias of `leasekit.gate.calls` for pickled exceptions. It is not public."""

from leasekit.gate.calls import Origin as Origin
