"""Acquire a lease, renew it while work runs, and release it."""
