"""Tests that require etcd, as well as PostgreSQL."""
