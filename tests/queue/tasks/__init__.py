"""Tests of `leasekit.queue.tasks`."""
