"""Tests of publishing output files."""
