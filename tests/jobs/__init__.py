"""Tests of the transitions of jobs, and of the migration of their tables."""
