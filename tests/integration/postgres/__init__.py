"""Tests that require PostgreSQL, PgBouncer and psycopg."""
