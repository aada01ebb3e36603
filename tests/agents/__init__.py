"""Tests of `leasekit.agents` that need no HTTP library."""
