"""Tests of `leasekit.sql` that need only the standard library."""
