"""Test what is particular to `leasekit.sql.add` on PostgreSQL.

python3 -m unittest tests.integration.drivers.test_sql_add
"""

from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import product
from unittest import mock
from urllib.parse import quote

import sqlalchemy
from psycopg.sql import SQL, Identifier

from leasekit import JobConflict, add, add_many, cancel, forget, sql, status
from leasekit.records.jobs import adding
from leasekit.sql.adapters.for_psycopg import PsycopgAdapter
from tests.integration.support.applications import PostgresApplicationMixin
from tests.integration.support.postgres import server
from tests.sql import test_add
from tests.support.holds import TIMEOUT_SECONDS

LOCK_WAITERS = "SELECT 1 FROM pg_stat_activity WHERE wait_event_type = 'Lock'"


class AddTest(PostgresApplicationMixin, test_add.AddTest):
    def jobs_in(self, address):
        return [job.name for job in status(db=address).jobs]

    def test_queue_outside_the_search_path_needs_its_schema(self):
        schema = f'{self.app_schema}%s:{{now}}"é'
        admin = self.connect_psycopg(autocommit=True)
        admin.execute(SQL("CREATE SCHEMA {}").format(Identifier(schema)))
        self.addCleanup(admin.execute, SQL("DROP SCHEMA {} CASCADE").format(Identifier(schema)))
        quoted = Identifier(schema).as_string(admin)
        address = f"postgresql:///postgres?options={quote(f'-csearch_path={quoted}')}"
        add(db=address)
        engine = sqlalchemy.create_engine("postgresql+psycopg://")
        self.addCleanup(engine.dispose)
        with engine.begin() as connection, self.app.begin():
            self.assertRaisesRegex(ValueError, "schema=", sql.add, connection, "job")
            self.assertRaisesRegex(
                ValueError, "no job queue", sql.add, connection, "job", schema="x"
            )
            sql.add(connection, "c", "a", schema=schema)
        with self.app.begin():
            self.app.call("add", "a", "b", schema=schema)
        self.assertEqual(self.jobs_in(address), ["c", "a", "b"])
        self.assertEqual(self.jobs_in(self.app_address), ["old"])

    def test_second_transaction_waits_and_then_sees_the_conflict(self):
        def add_in_other_transaction():
            with other.begin():
                self.assertRaises(JobConflict, other.call, "add", "job", payload=2)
                other.insert("still usable")

        other = self.connect()
        with ThreadPoolExecutor(1) as thread:
            with self.app.begin():
                self.app.call("add", "job", payload=1)
                waiting = thread.submit(add_in_other_transaction)
                self.wait_until(lambda: self.committed(LOCK_WAITERS))
            waiting.result(TIMEOUT_SECONDS)
        self.assertEqual(self.items(), ["still usable"])

    def add_in_transaction(self, *names, **options):
        app = self.connect(**options)
        with app.begin():
            return app.call("add", *names)

    def test_calls_with_the_same_names_in_any_order_cannot_deadlock(self):
        functions = self.add_in_transaction, partial(add, db=self.app_address)
        for number, (first, second) in enumerate(product(functions, repeat=2)):
            a, m, z = (f"{number}/{name}" for name in "amz")
            # `add` would retry after a deadlock, and so hide it.
            no_retry = mock.patch.object(adding, "retry_briefly", lambda call: call())
            with no_retry, ThreadPoolExecutor(2) as threads:
                with self.app.begin():
                    self.app.call("add", m)
                    calls = [threads.submit(first, z, m, a)]
                    self.wait_until(lambda: self.committed(LOCK_WAITERS))
                    calls.append(threads.submit(second, a, z))
                    self.wait_until(lambda: len(self.committed(LOCK_WAITERS)) == 2)
                self.assertEqual([call.result(TIMEOUT_SECONDS) for call in calls], [2, 0])

    def test_jobs_run_in_the_given_order_even_if_the_role_can_only_insert(self):
        role = self.app_schema
        server().ask(f"""
            CREATE ROLE {role} LOGIN; GRANT USAGE ON SCHEMA {self.app_schema} TO {role};
            GRANT SELECT, INSERT ON ALL TABLES IN SCHEMA {self.app_schema} TO {role}
        """)
        with (
            mock.patch("leasekit.sql.adding.MAX_PIECE_NAMES", 2),
            mock.patch("leasekit.backends.postgres.bulk.MAX_PIECE_NAMES", 2),
        ):
            self.assertEqual(self.add_in_transaction(*"zyxzwv", "old", user=role), 5)
            add_many({name: name for name in "edacb"}, db=f"{self.app_address}&user={role}")
        runs = []
        self.work(lambda held: runs.append(held.payload or held.name), db=self.app_address)
        self.assertEqual(runs, ["old", *"zyxwv", *"edacb"])
        self.assertEqual(self.committed("SELECT count(*) FROM leases_queue"), [(len(runs),)])

    def test_open_transaction_blocks_neither_workers_nor_other_names(self):
        with self.app.begin():
            self.app.call("add", "a", "b")
            add("c", "d", db=self.app_address)
            self.work(lambda held: None, db=self.app_address)
            self.assertEqual(forget("old", "c", "d", db=self.app_address), 3)
        self.assertEqual(self.jobs_in(self.app_address), ["a", "b"])

    def test_job_is_added_if_its_namesake_is_forgotten_during_the_call(self):
        async def forget_after_first_insert(adapter, template, parameters):
            rows = await execute(adapter, template, parameters)
            if "INSERT" in template and not rows:
                forget("old", db=self.app_address)
            return rows

        cancel("old", db=self.app_address)
        execute = PsycopgAdapter.execute
        with (
            mock.patch.object(PsycopgAdapter, "execute", forget_after_first_insert),
            self.app.begin(),
        ):
            self.assertEqual(self.app.call("add", "old", payload=2), 1)
        self.assertEqual(self.committed("SELECT payload FROM leases_queue"), [("2",)])
