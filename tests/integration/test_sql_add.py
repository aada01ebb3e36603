"""Test what is particular to `leasekit.sql.add` on PostgreSQL.

python3 -m unittest tests.integration.test_sql_add
"""

from concurrent.futures import ThreadPoolExecutor
from unittest import mock
from urllib.parse import quote

import sqlalchemy
from psycopg.sql import SQL, Identifier

from leasekit import JobConflict, add, cancel, forget, sql, status
from leasekit.sql.adapters.for_psycopg import PsycopgAdapter
from tests.integration.sql_applications import PostgresApplicationMixin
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
            sql.add(connection, "a", schema=schema)
        with self.app.begin():
            self.app.call("add", "a", "b", schema=schema)
        self.assertEqual(self.jobs_in(address), ["a", "b"])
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
