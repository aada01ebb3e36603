"""Test the statements that a connection to PostgreSQL prepares.

python3 -m unittest tests.integration.postgres.test_prepared
"""

import asyncio
import json
import math
from itertools import permutations
from unittest import mock

import psycopg

from leasekit import Unfit, add, add_many, connect, coroutines, history, result
from leasekit.backends.postgres.prepared import MIN_USES
from leasekit.backends.urls import locate, locate_pooled
from tests.integration.support.backend import PostgresQueueTestCase
from tests.integration.support.postgres import server
from tests.support.queues import JSON_VALUES, echo
from tools import servers

COUNT_PREPARED = "SELECT count(*) FROM pg_prepared_statements", {}
JOBS = {f"job {n} é'\\ %s $1": value for n, value in enumerate(JSON_VALUES * MIN_USES)}
ADD_DONE_JOBS = """
INSERT INTO leases_queue (name, state, due)
SELECT i::text, 'done', 0 FROM generate_series(1, 50000) i
"""


class PreparedTest(PostgresQueueTestCase):
    def run_jobs(self, db):
        """Add, run and read each job, and return how many statements have been prepared."""
        with connect(db) as handle, locate(handle).keep_connected():  # for the worker's connection
            for name, payload in JOBS.items():
                add(name, payload=payload, db=handle)
            self.assertEqual(self.work(echo, db=handle, attempts=1), [])
            self.assertEqual(repr({name: result(name, db=handle) for name in JOBS}), repr(JOBS))
            backends = locate(handle), locate_pooled(handle)
            return sum(each.read(COUNT_PREPARED).results[0][0][0] for each in backends)

    def test_prepared_statements_store_every_kind_of_value(self):
        self.assertGreater(self.run_jobs(self.url), 5)

    def test_batches_store_any_text(self):
        async def handler(held):
            return held.name

        names = ["NULL", "null", "{}", "a,b", " a ", '"', "\\", '\\"', "'", "\n\t", "%s", "$1", "я"]
        names += [first + second for first, second in permutations(names, 2)]
        add(*names)
        self.assertEqual(asyncio.run(coroutines.work(handler, attempts=1)), [])
        stored = self.jobs("name, result, reason")
        self.assertEqual(set(stored), {(name, json.dumps(name), None) for name in names})
        self.assertEqual({event.name for event in history()}, set(names))

    def test_batch_of_long_results_is_not_enlarged_by_escaping(self):
        async def handler(held):
            return value

        def count_sent(cursor, message, *arguments, execute=psycopg.Cursor.execute, **options):
            sizes.append(len(message))
            return execute(cursor, message, *arguments, **options)

        names, value, sizes = "abcdefgh", [""] * 30_000, []
        add(*names)
        with mock.patch.object(psycopg.Cursor, "execute", count_sent):
            self.assertEqual(asyncio.run(coroutines.work(handler, attempts=1)), [])
        stored = [text for (text,) in self.jobs("result")]
        self.assertEqual(list(map(json.loads, stored)), [value] * len(names))
        self.assertAlmostEqual(sum(sizes) / sum(map(len, stored)), 1, delta=0.2)

    def test_statement_for_a_dropped_table_fails_no_other_call(self):
        session = self.session()
        self.execute("CREATE TABLE item (number integer)")
        with session.transaction() as transaction:
            for number in range(MIN_USES):
                transaction.execute("{frequent} INSERT INTO item VALUES ({n})", {"n": number})
            transaction.execute("DROP TABLE item", {})
        self.assertEqual(session.read(("SELECT 1", {})).results, [[(1,)]])

    def test_server_keeps_no_large_payload_with_a_statement(self):
        with connect() as handle:
            for number in range(2 * MIN_USES):
                add(str(number), payload="x" * 500_000, db=handle)
            longest = "SELECT max(length(statement)) FROM pg_prepared_statements", {}
            self.assertLess(locate_pooled(handle).read(longest).results[0][0][0], 100_000)

    def test_nul_is_refused_instead_of_cutting_a_value_short(self):
        session = self.session()
        for _ in range(2 * MIN_USES):
            session.read(("{frequent} SELECT {word}", {"word": "ab"}))
        self.assertRaises(Unfit, session.read, ("{frequent} SELECT {word}", {"word": "a\0b"}))

    def test_nothing_is_prepared_behind_a_pooler(self):
        with servers.pgbouncer(server()) as pooler:
            port = pooler.environment["PGPORT"]
            self.assertEqual(self.run_jobs(f"{self.url}&port={port}&sslmode=disable"), 0)

    def test_worker_continues_after_its_session_was_reset(self):
        def handler(held):
            if held.name.startswith(f"job {5 * MIN_USES} "):
                locate().read(("DEALLOCATE ALL", {}))  # on the worker's connection

        add_many(JOBS)
        self.assertEqual(self.work(handler, attempts=1), [])
        self.assertEqual(set(self.jobs("state, attempts")), {("done", 1)})

    def test_plan_for_a_small_table_does_not_outlast_its_growth(self):
        def count_scanned_rows(max_plan_age):
            count = "SELECT pg_stat_get_xact_tuples_returned('leases_queue'::regclass)", {}
            lookup = "{frequent} SELECT 1 FROM leases_queue WHERE name = {name}", {"name": "job"}
            with mock.patch(
                "leasekit.backends.postgres.prepared.MAX_PLAN_AGE_SECONDS", max_plan_age
            ):
                ((before,),), _, ((after,),) = session.read(count, lookup, count).results
            return after - before

        add("job")
        self.execute("ALTER TABLE leases_queue SET (autovacuum_enabled = off)")
        self.execute("ANALYZE leases_queue")
        session = self.session()
        for _ in range(3 * MIN_USES):
            count_scanned_rows(math.inf)
        self.query(f"{ADD_DONE_JOBS} RETURNING 1")
        self.assertGreater(count_scanned_rows(math.inf), 50_000)
        self.assertEqual(count_scanned_rows(0), 0)
