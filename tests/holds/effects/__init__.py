"""Tests of `leasekit.holds.effects`."""
