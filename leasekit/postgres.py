"""A lease table and a fenced sink on PostgreSQL 15 or later.

`LeaseTable` and `FencedSink` have the same methods and return values as the classes in `leases`,
except that they have no `together` method. They require psycopg (`pip install '.[postgres]'`). The
first argument is the name of an existing schema. The server comes from `server=` and from libpq's
environment variables, such as `PGHOST`, `PGPORT`, `PGUSER` and `PGDATABASE`:

    from leasekit.postgres import FencedSink, LeaseTable

    table = LeaseTable("public")
    sink = FencedSink("public", server="postgresql://user@host/database")

The lease table and the sink can share a schema or use different databases. Put the sink in the
database that contains the application tables it protects.

A change is durable when its call returns: each transaction commits with `synchronous_commit = on`,
or `remote_apply` if that is the configured value. PostgreSQL can still lose acknowledged changes if
it fails over to a lagging standby, is restored from a dump, or crashes with `fsync` off. These
classes cannot detect such a loss. Run `leases.reconcile` before you restart the workers.

Unlike SQLite, PostgreSQL rejects a resource name whose index entry exceeds 2704 bytes after
compression, and text that the database's encoding cannot represent.

See docs/guides/postgresql.md for setup and failover.
"""

from leasekit.backends.postgres.store import FencedSink, LeaseTable, fresh

__all__ = ["FencedSink", "LeaseTable", "fresh"]
