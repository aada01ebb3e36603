"""External calls that no fence can reject: commit an intent, make the call, record the result.

transitions   the rules, as pure functions
store         the transactions that apply them
protocol      the order of those transactions and the call
functions     `Held.effect`, for Python functions; `leasekit.cli.commands.effect` serves commands
tools         `Held.tool`: the wrapper that a framework sees
tool_call     what a tool's call adds to an effect
arguments     derives a tool's step from its arguments
binding       what that step stores about them
refusals      stores and rebuilds the exception of a refused call
intents       keeps work that has an open intent from publishing and completing
"""
