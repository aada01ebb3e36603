"""Disrupt real workers and their database many times.

These tests require PostgreSQL, PgBouncer, the group `dev`, and several minutes.
"""
