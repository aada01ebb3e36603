"""Tests of the helpers for threads and coroutines."""
