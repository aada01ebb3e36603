"""A compatibility alias of `leasekit.postgres.driver`."""

from leasekit.postgres.driver import ENDED, Connection, connect, located, parse, psycopg

__all__ = ["ENDED", "Connection", "connect", "located", "parse", "psycopg"]
