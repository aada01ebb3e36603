"""Tests of `leasekit.gate`."""
