"""Tests of `leasekit.effects`."""
