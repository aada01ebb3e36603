"""Tests that require other drivers, frameworks or HTTP clients, as well as PostgreSQL."""
