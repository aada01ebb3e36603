"""Fixtures that several directories of integration tests share."""
