"""External calls that no fence can reject: commit an intent, make the call, record the result.

transitions   the rules, as pure functions
store         the transactions that apply them
protocol      the order of those transactions and the call
functions     `Held.effect`, for Python functions; `leasekit.cli.effect` serves commands
intents       keeps work that has an open intent from publishing and completing
"""
