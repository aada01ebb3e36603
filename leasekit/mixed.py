"""A store that keeps leases in etcd and fences in PostgreSQL, next to the application's data.

`LeaseTable` is `leasekit.etcd.LeaseTable`, and `FencedSink` is `leasekit.postgres.FencedSink`. The
store needs psycopg and both servers, which it finds through `ETCDCTL_ENDPOINTS` and libpq's
environment variables. Like `leasekit.etcd`, it provides the low-level API only.

`leases.take_over` and `leases.reconcile` work across the two servers, because the lease table and
the sink never read each other's data.
"""

from collections.abc import Iterator
from contextlib import contextmanager

from leasekit import etcd, postgres
from leasekit.etcd import LeaseTable
from leasekit.postgres import FencedSink

__all__ = ["FencedSink", "LeaseTable", "fresh"]


@contextmanager
def fresh() -> Iterator[tuple[str, str]]:
    """Provide a temporary location on each server for a test, and remove both afterwards.

    Yields:
        An etcd key prefix for the lease table, and the name of a PostgreSQL schema for the sink.

    Raises:
        EtcdError: etcd was unavailable or rejected the request.
        psycopg.Error: PostgreSQL was unavailable, or a schema cannot be created or dropped.
    """
    with etcd.fresh() as (key_prefix, _), postgres.fresh() as (_, schema):
        yield key_prefix, schema
