"""Run a command or a test against a temporary server on the loopback interface.

    python3 -m tools.servers postgres -- python3 test_leases.py --store leasekit.postgres

This starts PostgreSQL with an empty database and runs the command with libpq's environment
variables set. It then stops the server, deletes its data and exits with the command's status.
`--help` lists the other servers. Tests use the context managers `postgres()`, `etcd()`, `redis()`
and `zookeeper()`, whose objects can also kill, restart and restore a server. `pgbouncer()` adds a
pooler. With LEASES_TEST_POSTGRES="tls unprivileged", or either word, clients of PostgreSQL use TLS
and a role that is not a superuser.

The server programs must be on PATH; PostgreSQL's are also found under /usr/lib/postgresql. The
Debian packages are postgresql, pgbouncer, etcd-server, etcd-client, redis-server and zookeeper.

Each server listens on a free port of 127.0.0.1 and requires no authentication. Durability settings
keep their defaults, because the tests measure what a crash loses. If this process receives SIGKILL,
the server keeps running and its temporary directory is left behind.
"""

from tools.servers.base import Server
from tools.servers.cli import KINDS, main
from tools.servers.etcd_server import Etcd, etcd
from tools.servers.network import LOOPBACK
from tools.servers.pgbouncer_server import PgBouncer, pgbouncer
from tools.servers.postgres_server import SUPERUSER, Postgres, postgres
from tools.servers.processes import ServerError, program, wait_for
from tools.servers.redis_server import Redis, redis
from tools.servers.zookeeper_server import ZooKeeper, zookeeper

__all__ = [
    "KINDS",
    "LOOPBACK",
    "SUPERUSER",
    "Etcd",
    "PgBouncer",
    "Postgres",
    "Redis",
    "Server",
    "ServerError",
    "ZooKeeper",
    "etcd",
    "main",
    "pgbouncer",
    "postgres",
    "program",
    "redis",
    "wait_for",
    "zookeeper",
]
