"""Tests of renewing and losing a lease."""
