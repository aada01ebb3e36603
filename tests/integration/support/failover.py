"""Change the settings of temporary servers, and fail over from member 0 to member 1."""

import os
from contextlib import ExitStack
from unittest import mock

import psycopg

from tests.support.holds import HoldTestCase
from tools import servers
from tools.servers.postgres_server import SUPERUSER

FROM_WAITING = "FROM pg_stat_activity WHERE wait_event = 'SyncRep'"


class ClusterTestCase(HoldTestCase):
    """Points libpq and LEASES_DB at all the members of `cluster`."""

    def setUp(self):
        super().setUp()
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)
        self.cluster = self.start_cluster()
        environment = {**self.cluster.environment, "LEASES_DB": "postgresql://"}
        self.stack.enter_context(mock.patch.dict(os.environ, environment))
        self.ports = environment["PGPORT"].split(",")

    def start_cluster(self):
        return self.stack.enter_context(servers.postgres(2))

    def start_pooler(self, **settings):
        return self.stack.enter_context(servers.pgbouncer(self.cluster, **settings))

    def url_of(self, *targets):
        """Return a URL that lists members, by their numbers, and poolers."""
        ports = [
            self.ports[each] if isinstance(each, int) else each.environment["PGPORT"]
            for each in targets
        ]
        hosts = ",".join(f"127.0.0.1:{port}" for port in ports)
        return f"postgresql://{hosts}/postgres?sslmode=disable"

    def ask(self, query, member=0):
        """Run a statement as the superuser, and return the first column of its rows."""
        with psycopg.connect(self.url_of(member), user=SUPERUSER, autocommit=True) as connection:
            cursor = connection.execute(query)
            return [row[0] for row in cursor] if cursor.description else []

    def configure(self, name, value, member=0):
        self.ask(f"ALTER SYSTEM SET {name} = '{value}'", member)
        self.ask("SELECT pg_reload_conf()", member)
        self.wait_until(lambda: self.ask(f"SHOW {name}", member) == [value])

    def wait_for_standby(self):
        (position,) = self.ask("SELECT pg_current_wal_flush_lsn()")
        self.wait_until(lambda: self.ask(f"SELECT pg_last_wal_replay_lsn() >= '{position}'", 1)[0])

    def cut_off_standby(self):
        self.configure("primary_conninfo", "", member=1)
        self.wait_until(lambda: not self.ask("SELECT 1 FROM pg_stat_wal_receiver", 1))

    def switch_over(self):
        self.configure("default_transaction_read_only", "on")
        self.wait_for_standby()
        self.cluster.promote(1)
