"""Helpers that know nothing of leases: threads, text, durations and the C library."""
