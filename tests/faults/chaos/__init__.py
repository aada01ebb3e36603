"""Chaos harnesses that pause and kill workers, and then check that no output was overwritten.

`worker_pool` and `async_worker` are the programs. In both,
`faults` decides when to pause or kill a worker, the workers log `events`, and `verifier`
compares those logs with the `stores`.
"""
