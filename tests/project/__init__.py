"""Tests of the documentation, the layout, compatibility and the test runner."""
