"""Tests of database selection and the retry policy."""
