"""Whatever the planner's statistics say, no frequent statement reads a whole table.

python3 -m unittest tests.integration.postgres.test_plans
"""

import re
from contextlib import closing, suppress
from unittest import mock

import psycopg

import leasekit
from leasekit import sql
from leasekit.backends.postgres.prepared import MIN_USES
from leasekit.backends.postgres.session import PostgresSession
from leasekit.backends.urls import locate
from leasekit.records.jobs.claims import ClaimRequest
from leasekit.records.jobs.selection import JobRules, Selection
from leasekit.records.jobs.store import JobStore
from leasekit.records.leases import grants
from leasekit.tasks import Tasks
from leases import Lease
from tests.integration.support.backend import PostgresMixin
from tests.support.holds import HoldTestCase

PILE = 8000
JOBS = 24
NAMES = "(SELECT '{prefix}' || n AS name, n FROM generate_series(1, {count}) AS n) AS names"
ADD_OPEN = f"""
INSERT INTO leases_queue (name, state, due, ready_at) SELECT name, 'open', 0, n FROM {NAMES}
"""
ADD_WAITING = f"""
INSERT INTO leases_queue (name, state, due, ready_at, lane, task, lock_name)
SELECT name, 'open', 0, n, 'waiting for lock', 'task', 'lock' FROM {NAMES}
"""
ADD_UNSERVED = f"""
INSERT INTO leases_queue (name, state, due, ready_at, priority, lane, task)
SELECT name, 'open', 0, n, -1, 'unserved by others', 'task' FROM {NAMES}
"""
ADD_DONE = f"""
INSERT INTO leases_queue (name, state, due, attempts, epoch, ready_at)
SELECT name, 'done', 0, 1, 1, n FROM {NAMES};
INSERT INTO lease SELECT name, 'A', 1, 1, 'done' FROM {NAMES};
INSERT INTO sink SELECT name, 1, 1, 0, 'done' FROM {NAMES};
INSERT INTO leases_generation SELECT name, 'old' FROM {NAMES};
INSERT INTO leases_fence SELECT name, 1 FROM {NAMES};
INSERT INTO leases_effect SELECT name, 'step', name, 'done', 1, 1, 0, 0, 0, 1, '' FROM {NAMES};
INSERT INTO leases_event (recorded_at, name, epoch, worker, kind, detail)
SELECT 9e12, name, 1, 'A', 'succeeded', '' FROM {NAMES}
"""
COUNT_READS = """
SELECT relname, seq_tup_read + coalesce(
    (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes WHERE relid = tables.relid), 0
)::bigint
FROM pg_stat_user_tables AS tables WHERE schemaname = current_schema()
"""
LIST_OTHER_CLIENTS = """
SELECT 1 FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()
"""


class PlanTest(PostgresMixin, HoldTestCase):
    def setUp(self):
        super().setUp()
        leasekit.add()
        with psycopg.connect(self.url) as connection:
            sql.create_tables(connection)
            for table in sql.TABLES:
                connection.execute(f"ALTER TABLE IF EXISTS {table} SET (autovacuum_enabled = off)")

    def execute(self, statement, **fields):
        with psycopg.connect(self.url, autocommit=True) as connection:
            connection.execute(statement.format(**fields))

    def analyze(self):
        self.execute(f"VACUUM ANALYZE {', '.join(dict(self.query(COUNT_READS)))}")

    def count_reads(self):
        self.wait_until(lambda: not self.query(LIST_OTHER_CLIENTS))  # each reports as it exits
        return dict(self.query(COUNT_READS))

    def check_plans(self):
        self.execute(ADD_DONE, prefix="done/", count=PILE)
        self.execute(ADD_OPEN, prefix="open/", count=PILE)
        self.execute(ADD_WAITING, prefix="waiting/", count=PILE)
        self.execute(ADD_UNSERVED, prefix="unserved/", count=PILE)
        workers = self.run_one_slot, self.run_batches, self.run_prepared, self.run_tasks
        for use in self.poll, *workers, self.manage, self.hold:
            with self.subTest(use.__name__):
                before = self.count_reads()
                use()
                reads = {name: count - before[name] for name, count in self.count_reads().items()}
                self.assertGreater(max(reads.values()), 0)
                self.assertEqual({name: n for name, n in reads.items() if n > 0.9 * PILE}, {})

    def test_batches_do_not_read_a_small_queue_whole(self):
        self.execute(ADD_OPEN, prefix="open/", count=(count := 1000))
        self.analyze()
        before = self.count_reads()["leases_queue"]
        self.run_batches()
        self.assertLess(self.count_reads()["leases_queue"] - before, count)

    def test_poll_beside_unserved_jobs_is_too_cheap_to_be_compiled(self):
        def explain(query, poll=PostgresSession.poll):
            template, parameters = query
            plans.extend(poll(store.session, (f"EXPLAIN {template}", parameters)))
            return poll(store.session, query)

        self.execute(ADD_UNSERVED, prefix="unserved/", count=100_000)
        self.analyze()
        plans, selection = [], Selection({"other": JobRules(5)})
        request = ClaimRequest(lambda job, now: job, selection=selection)
        with closing(JobStore(locate().session(30))) as store:
            store.session.poll = explain
            store.poll(request, checks_drained=True)
        cost = float(re.search(r"\.\.([\d.]+)", plans[0][0])[1])
        self.assertLess(cost, 20_000)  # a fifth of the default `jit_above_cost`

    def poll(self):
        with closing(JobStore(locate().session(5))) as store:
            for queues in ["default"], ["empty"], ["empty", "default", "other"]:
                request = ClaimRequest(lambda job, now: job, queues=[(name, 0) for name in queues])
                narrowed = request._replace(admission=request.admission._replace(spare_attempts=1))
                for _ in range(2 * MIN_USES):  # before and after it is prepared
                    store.poll(request, checks_drained=True)
                    store.poll(narrowed)
            leases = [Lease(f"done/{number}", "A", 1, 1) for number in range(4)]
            list(grants.renew_unlocked(store.session, leases, 1000))
            grants.reclaim_unlocked(store.session, leases, 1000)

    def run_one_slot(self):
        self.run_jobs(1)

    def run_batches(self):
        with mock.patch(
            "leasekit.backends.postgres.prepared.MIN_USES", 0
        ):  # none, as behind a pooler
            self.run_jobs(16)

    def run_prepared(self):
        self.run_jobs(3)

    def run_jobs(self, concurrency):
        def handler(held):
            number = next(numbers, None)
            if number is None:
                raise KeyboardInterrupt
            if number % 8 == 0:
                held.effect("step", str)
            if number % 8 == 1:
                raise leasekit.Retry(after=0.001)
            if number % 8 in (2, 3):
                raise leasekit.GiveUp("no")

        numbers = iter(range(JOBS))
        with suppress(KeyboardInterrupt):
            leasekit.work(handler, concurrency=concurrency)

    def run_tasks(self):
        def run(held, key=0):
            if next(numbers, None) is None:
                raise KeyboardInterrupt

        numbers = iter(range(JOBS))
        with leasekit.connect() as db:
            tasks = Tasks(db, keep=0)
            task = tasks.task(name="task", lock="{key}", priority=1, every=3600)(run)
            names = [task.add(number // 2) for number in range(JOBS // 2)]
            # On a slow machine, a second pass would remove the jobs before `forget` does.
            one_pass = mock.patch("leasekit.queue.tasks.cleaner.MIN_PAUSE_SECONDS", 3600)
            with one_pass, suppress(KeyboardInterrupt):
                tasks.work(concurrency=4)
            leasekit.forget(*names, db=db)

    def manage(self):
        with leasekit.connect() as db:
            leasekit.add("new/2", "new/1", "open/999", db=db)
            leasekit.add("done/1", db=db)
            leasekit.result("done/1", db=db)
            for function in leasekit.cancel, leasekit.retry, leasekit.wake, leasekit.history:
                function("open/999", db=db)
            leasekit.status("open/999", db=db)
            leasekit.forget("done/1", db=db)
            leasekit.retry(*(f"open/{number}" for number in range(900, 920)), db=db)
            leasekit.forget(*(f"done/{number}" for number in range(10, 30)), db=db)

    def hold(self):
        with leasekit.hold("once", once=True) as held, psycopg.connect(self.url) as connection:
            held.effect("step", str)
            sql.fence(connection, held)
            sql.record_once(connection, held, "rows")
            sql.add(connection, "new/3", "done/2")

    def test_without_statistics(self):
        self.check_plans()

    def test_analyzed_while_empty(self):
        self.analyze()
        self.check_plans()

    def test_analyzed_with_one_job(self):
        self.execute(ADD_DONE, prefix="first/", count=1)
        self.analyze()
        self.check_plans()

    def test_analyzed_while_all_jobs_were_done(self):
        self.execute(ADD_DONE, prefix="first/", count=PILE)
        self.analyze()
        self.check_plans()

    def test_analyzed_while_all_jobs_were_open(self):
        self.execute(ADD_OPEN, prefix="first/", count=PILE)
        self.analyze()
        self.execute("UPDATE leases_queue SET state = 'done'")
        self.execute("VACUUM leases_queue")
        self.check_plans()
