"""Tests of `leasekit.tools`."""
