"""Hooks that tell a `TransactionEnding` how a fenced transaction ends, for each driver.

`leasekit.sql.endings` shows the mistakes that they detect. Two terms recur here:

- A *loss* is a rollback that the program did not ask for, and that no propagating exception caused,
  as when a connection is closed without a commit.
- An *early commit* commits a step of `record_once` other than by leaving its `with` block.
  `TransactionEnding.suspect_step` then names the step. If an unfenced write follows, the step is
  *split*: a retry would skip that write, so the work is given up.
"""
