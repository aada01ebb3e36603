"""External calls that no fence can reject: commit an intent, make the call, record the result.

Read these modules first. Most of the others serve tools, agents or LangGraph.

transitions   the rules, as pure functions
store         the transactions that apply them
protocol      the order of those transactions and the call
intents       keeps work that has an open intent from publishing and completing
write_gate    admits a call or a fenced transaction only while its work is running
calls         the phase of that work, and the calls that it has in flight
functions     `Held.effect`, for Python functions; `leasekit.cli.commands.effect` serves commands
replay_rule   `Held.require_replay`: stops an attempt that leaves the path of the earlier ones
tools         `Held.tool`: the wrapper that a framework sees
"""
