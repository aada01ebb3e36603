"""A compatibility alias of `leasekit.backends.postgres.backend`."""

from leasekit.backends.postgres import PostgresBackend

__all__ = ["PostgresBackend"]
