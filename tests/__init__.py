"""The test suite, grouped by the package under test."""
