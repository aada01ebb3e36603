"""Tests of `leasekit.worker`."""
