"""Stress test for SQLite storage and the queue, on Linux: python3 -m tests.faults.stress

The test runs in rounds of a few seconds. In each round, worker processes share a new database
while a supervisor suspends and kills them. Workers log what the library has acknowledged, and the
verifier compares those logs with the database after the last worker has exited.

Service rounds test payloads, results and concurrent queue workers, and can also run on PostgreSQL.
`service` has their workloads, `service_faults` their faults, and `service_verifier` the rules.

Heartbeat rounds run jobs that outlast their leases on the low-level API, and suspend workers until
others have taken over. Without fencing they must fail, which shows that a stale write is detected.

`healthy` is a run of the queue without any fault, in which no attempt may be wasted.

A seed determines the random choices but not the scheduling, so it does not replay a run exactly.
"""
