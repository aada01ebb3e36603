"""Tests of `leasekit.records`, and of the data that earlier releases have stored."""
