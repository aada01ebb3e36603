"""Tests that require uWSGI, as well as PostgreSQL."""
