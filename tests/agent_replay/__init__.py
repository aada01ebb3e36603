"""Tests of `leasekit.agent_replay`."""
