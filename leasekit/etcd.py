"""A lease table and a fenced sink on etcd v3.

This store provides the low-level API only: the CLI, `hold` and the queue cannot use etcd. It talks
to etcd's JSON gateway (`/v3`, etcd 3.4 or later) over plain HTTP, using only the standard library.
It supports neither TLS nor authentication.

`LeaseTable` and `FencedSink` have the same methods and return values as the classes in `leases`,
except that they have no `guard`, `transaction` or `together`. The first argument is a key prefix of
your choice. The servers come from `ETCDCTL_ENDPOINTS`, a comma-separated list of
`[http://]host:port` that defaults to `127.0.0.1:2379`:

    from leasekit.etcd import FencedSink, LeaseTable

    table, sink = LeaseTable("jobs"), FencedSink("jobs")

Each row is one key with a JSON value. A change is a linearizable read followed by a
compare-and-swap on the key's `mod_revision`, repeated if another client changed the key in between.
Each write includes a random ID, so after a lost response the client can usually tell whether the
write took effect. If it cannot, it raises `OutcomeUnknown`.

When a call returns, its change is on disk on a majority of the members. It can still be lost if a
snapshot is restored, or if a majority of the members lose their disks and restart under their old
names. Run `leases.reconcile` before you restart the workers.

See docs/guides/other-stores.md for the recommended versions and for compaction.
"""

from leasekit.backends.etcd.store import FencedSink, LeaseTable, fresh
from leasekit.errors import EtcdError

__all__ = ["EtcdError", "FencedSink", "LeaseTable", "fresh"]
