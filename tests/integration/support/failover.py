"""Change the settings of temporary servers, and fail over from member 0 to member 1."""

import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from unittest import mock

import psycopg

from leasekit import sql
from leasekit.postgres import fresh
from leases import OutcomeUnknown
from tests.integration.support.postgres import server
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase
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


class ReplicationTestCase(ClusterTestCase):
    """Makes commits on the shared server wait for a standby that does not exist."""

    def start_cluster(self):
        return server()

    def setUp(self):
        super().setUp()
        self.schema, _ = self.stack.enter_context(fresh())
        # The second setting would hide the warning about a cancelled wait.
        os.environ["PGOPTIONS"] = f"-csearch_path={self.schema} -cclient_min_messages=error"
        self.threads = self.stack.enter_context(ThreadPoolExecutor())
        with psycopg.connect() as connection:
            sql.create_tables(connection)

    @contextmanager
    def standby_away(self):
        self.configure("synchronous_standby_names", "absent")
        try:
            self.ask("CHECKPOINT")  # the checkpointer applies the setting
            yield
        finally:
            self.configure("synchronous_standby_names", "")

    def interrupt_wait(self, call, function="pg_cancel_backend"):
        """Check that a call waits for the standby, and interrupt that wait."""
        self.wait_until(lambda: call.done() or self.ask(f"SELECT 1 {FROM_WAITING}"))
        self.assertFalse(call.done(), call.done() and call.exception())
        (start,) = self.ask(f"SELECT query_start, {function}(pid) {FROM_WAITING}")
        self.wait_until(lambda: start not in self.ask(f"SELECT query_start {FROM_WAITING}"))

    def assert_outcome_unknown(self, function):
        call = self.threads.submit(function)
        self.interrupt_wait(call)
        self.assertIsInstance(call.exception(TIMEOUT_SECONDS), OutcomeUnknown)
