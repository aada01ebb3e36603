"""Tests that require minutes: they disrupt real workers and their database many times."""
