"""Chaos harnesses that pause and kill workers, and then check that no output was overwritten.

`worker_pool` and `async_worker` are the programs, and examples/ has a launcher for each. In both,
`supervisor` starts the workers and injects faults, the workers log `events`, and `verifier`
compares those logs with the `stores`.
"""
