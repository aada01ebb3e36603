"""Tests of publishing and editing files."""
