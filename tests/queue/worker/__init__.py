"""Tests of `leasekit.queue.worker`."""
