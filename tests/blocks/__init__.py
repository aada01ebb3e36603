"""Tests of `hold`."""
