"""Tests of the SQLite storage in leases.py."""
