"""Tests of `leasekit.testing`."""
