"""Tests that require other drivers, frameworks or HTTP clients, with PostgreSQL and PgBouncer."""
