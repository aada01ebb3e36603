"""Test how attempts end on PostgreSQL, and what `limit` does to a handler's own query.

python3 -m unittest tests.integration.postgres.test_outcomes
"""

import asyncio
from contextlib import nullcontext
from unittest import mock

import psycopg

from leasekit import add, coroutines, work
from leasekit.sql import create_tables, fence
from tests.integration.support.backend import PostgresMixin
from tests.queue.worker import test_outcomes
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase

SLEEP = "SELECT pg_sleep(%s)"
LIST_SLEEPERS = "SELECT query FROM pg_stat_activity WHERE wait_event = 'PgSleep'"


class OutcomeTableTest(PostgresMixin, test_outcomes.OutcomeTableTest):
    def connect(self):
        return psycopg.connect(self.url)

    def lock_tables(self, connection):
        connection.execute("LOCK leases_queue, sink, lease IN EXCLUSIVE MODE")


class InterruptedQueryTest(PostgresMixin, HoldTestCase):
    """The query is cancelled, and the next job can use its connection."""

    def setUp(self):
        super().setUp()
        add("slow", payload=TIMEOUT_SECONDS)
        add("next", payload=0)

    def check_on_main_thread(self, open_block):
        def handler(held):
            with open_block(connection):
                fence(connection, held)
                connection.execute(SLEEP, [held.payload])
            connection.commit()

        with (
            psycopg.connect(self.url) as connection,
            mock.patch("leasekit.queue.worker.inline_executor.INTERRUPT_SECONDS", 0.1),
        ):
            create_tables(connection)
            connection.commit()
            self.assertEqual(work(handler, limit=1, attempts=1), ["slow"])
            self.assertEqual(self.query(LIST_SLEEPERS), [])

    def test_query_in_a_transaction_block(self):
        self.check_on_main_thread(psycopg.Connection.transaction)

    def test_query_in_an_implicit_transaction(self):
        self.check_on_main_thread(nullcontext)

    def test_query_of_a_coroutine(self):
        async def run():
            async def handler(held):
                async with connection.transaction():
                    await connection.execute(SLEEP, [held.payload])

            async with await psycopg.AsyncConnection.connect(self.url) as connection:
                given_up = await coroutines.work(handler, limit=1, attempts=1, concurrency=1)
                self.assertEqual((given_up, self.query(LIST_SLEEPERS)), (["slow"], []))

        asyncio.run(run())
