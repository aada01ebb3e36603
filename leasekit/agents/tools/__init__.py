"""A tool's arguments, results and refusals. A call passes through these modules in order.

wrapper         `Held.tool` and `leasekit.agents.tool`: the function that a framework sees
arguments       derives the step and the digests from the arguments
tool_call       the effect, whose exception can decide the work
results         stores and rebuilds a result that is not JSON
refusals        stores and rebuilds the exception of a call that did nothing
"""
