"""The test runner and shared fixtures."""
