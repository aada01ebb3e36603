"""External calls that no fence can reject: commit an intent, make the call, record the result.

Read these modules first.

transitions   the rules, as pure functions
store         the transactions that apply them
protocol      the order of those transactions and the call
intents       keeps work that has an open intent from publishing and completing
functions     `Held.effect`, for Python functions; `leasekit.cli.commands.effect` serves commands
replay_rule   `Held.require_replay`: stops an attempt that leaves the path of the earlier ones
agent_hooks   the only way in which an effect reaches the code for agents
"""
