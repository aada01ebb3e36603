"""External calls that no fence can reject: commit an intent, make the call, record the result.

`leasekit.records.steps` has the rules and the transactions. Here, read these modules first.

protocol      the order of the transactions and the call
functions     `Held.effect`, for Python functions; `leasekit.cli.commands.effect` serves commands
replay_rule   `Held.require_replay`: stops an attempt that leaves the path of the earlier ones
agent_hooks   the only way in which an effect reaches the code for agents
"""
