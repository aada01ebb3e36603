"""External calls that no fence can reject: commit an intent, make the call, record the result.

A crash during the call leaves the intent open, and a later attempt that finds an open intent does
not call again. `leasekit.records.steps` has those rules and their transactions. Here, read:

protocol        the order of the transactions and the call
functions       `Held.effect`, for Python functions; `leasekit.cli.commands.effect` serves commands
step_call       how such a call reaches the lease database
steps           what a holder remembers between its effects

The other modules keep a retry from *omitting* a call:

replay_rule     stops an attempt that leaves the path of the earlier ones
required_acts   what that rule requires of an attempt
nested_call     an effect inside another one, whose replay would skip it
call_site       stores such a call as owed
"""
