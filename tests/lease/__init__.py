"""Tests of `hold` and lease renewal."""
