"""Test that a fenced transaction is durable before its work completes.

python3 -m unittest tests.integration.drivers.test_sql_replication
"""

import asyncio
from functools import partial

import psycopg
from sqlalchemy.ext.asyncio import create_async_engine

from leasekit import hold, sql
from leasekit.sql import coroutines as async_sql
from tests.integration.support.failover import ReplicationTestCase


class FencedCommitTest(ReplicationTestCase):
    """The leases are in a SQLite file, so no later commit confirms the application's."""

    def test_fence_makes_only_its_own_transaction_synchronous(self):
        def show():
            return connection.execute("SHOW synchronous_commit").fetchone()[0]

        with hold("job", db=self.db) as held, psycopg.connect(autocommit=True) as connection:
            for chosen, used in ("off", "on"), ("local", "on"), ("remote_apply", "remote_apply"):
                connection.execute(f"SET synchronous_commit = {chosen}")
                with connection.transaction():
                    sql.fence(connection, held)
                    self.assertEqual(show(), used)
                self.assertEqual(show(), chosen)

    def test_server_without_fsync_is_reported_once(self):
        self.configure("fsync", "off")
        self.addCleanup(self.configure, "fsync", "on")
        with self.assertLogs("leasekit", "WARNING") as logs, psycopg.connect() as connection:
            for _ in range(2):
                with hold("job", db=self.db) as held:
                    sql.seal(connection, held)
        self.assertEqual(["fsync" in line for line in logs.output], [True])

    def test_cancelled_wait_keeps_the_work_and_its_step_from_completing(self):
        def with_psycopg(held):
            with psycopg.connect() as connection:
                sql.fence(connection, held)

        async def with_asyncpg(held):
            arguments = {"server_settings": {"search_path": self.schema}}
            engine = create_async_engine("postgresql+asyncpg://", connect_args=arguments)
            async with engine.begin() as connection:
                await async_sql.fence(connection, held)
            await engine.dispose()

        def run(write):
            with hold("job", once=True, db=self.db) as held:
                write(held)

        with self.standby_away():
            for write in (
                with_psycopg,
                lambda held: asyncio.run(with_asyncpg(held)),
                lambda held: held.effect("step", lambda key: with_psycopg(held)),
            ):
                self.assert_outcome_unknown(partial(run, write))
        self.assertEqual(self.rows("SELECT result FROM lease"), [(None,)])
        self.assertEqual(self.rows("SELECT state FROM leases_effect"), [("open",)])
