"""Three processes add jobs from threads and coroutines, and are paused, interrupted and killed.

    python3 -m unittest tests.faults.integration.test_producers

On PostgreSQL, replies are also lost, connections are cut, and the server crashes. Set CHAOS_SEED to
use another schedule of faults.
"""

import os
import random
import signal
import sqlite3
import sys
import tempfile
import time
import unittest
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path

from leasekit import add
from tests.faults import producer
from tests.faults.producer import Interrupt, Producer
from tests.faults.stress.postgres import faulty_server
from tests.integration.support.fork_server import forked
from tests.support.supervisor import Supervisor, WorkerProcess

PRODUCERS = 3
SECONDS = 8
MAX_SECONDS = 80  # on a slow machine
MIN_CALLS = 1000


def run_producer(db, folder):
    def calls():
        return iter(Path(folder, "stop").exists, True)

    def interrupt(*_):
        if may_interrupt:
            may_interrupt.clear()
            raise Interrupt

    def add_until_interrupted():
        may_interrupt.append(True)
        signal.setitimer(signal.ITIMER_REAL, random.uniform(0.001, 0.05))
        while may_interrupt:
            adder.add()

    def add_on_main_thread(callers):
        while not any(caller.done() for caller in callers):
            with suppress(Interrupt):
                add_until_interrupted()

    may_interrupt = []
    signal.signal(signal.SIGALRM, interrupt)
    log = os.open(Path(folder, f"{os.getpid()}.log"), os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    adder = Producer(
        db, lambda text: os.write(log, f"{text}\n".encode()), lambda: time.time() // 0.05
    )
    adder.run(calls, add_on_main_thread)


class ProducerChaosTests:
    def check_producers(self, db, query, database_faults=()):
        def pause():
            victim.pause()
            time.sleep(rng.uniform(0.02, 0.2))
            victim.resume()

        def kill():
            victim.kill()
            producers.replace(victim)

        def read_calls():
            logs = (path.read_text().split("\n")[:-1] for path in Path(self.folder).glob("*.log"))
            return producer.parse_calls(line for lines in logs for line in lines)

        def must_continue(seconds):
            if seconds < SECONDS or len(injected) < len(faults):
                return True
            added_count = sum(call.answer == 1 for call in read_calls())
            return added_count < 2 * MIN_CALLS and seconds < MAX_SECONDS

        seed = int(os.environ.get("CHAOS_SEED") or 1)
        rng, injected = random.Random(seed), Counter()
        faults = [("pause", 1.0, pause), ("kill", 2.0, kill), *database_faults]
        add(db=db)
        with closing(
            Supervisor(lambda: WorkerProcess(forked(run_producer, db, self.folder)))
        ) as producers:
            for _ in range(PRODUCERS):
                producers.start()
            started = time.monotonic()
            while must_continue(time.monotonic() - started):
                time.sleep(0.05)
                victim = rng.choice(producers.current)
                for name, interval, inject in faults:
                    if rng.random() < 0.05 / interval:
                        injected[name] += 1
                        inject()
            Path(self.folder, "stop").touch()
            self.assertEqual([each.wait() for each in producers.current], [0] * PRODUCERS)
            self.assertEqual(producers.crashes(), [])
        calls = read_calls()
        answers = Counter(call.answer for call in calls)
        print(f"\n{self.id()} with seed {seed}: {dict(injected)}, {dict(answers)}", file=sys.stderr)
        self.assertEqual(list(producer.check_answers(calls, query(producer.LIST_JOBS)))[:5], [])
        self.assertGreater(answers[1], MIN_CALLS)
        self.assertLessEqual({0, producer.CONFLICT, producer.UNKNOWN}, answers.keys())

    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory(prefix="leases-test-"))


class SQLiteTest(ProducerChaosTests, unittest.TestCase):
    def test_answers_agree_with_the_stored_jobs(self):
        def query(statement):
            with closing(sqlite3.connect(db)) as connection:
                return connection.execute(statement).fetchall()

        db = os.path.join(self.folder, "jobs.db")
        self.check_producers(db, query)


class PostgresTest(ProducerChaosTests, unittest.TestCase):
    def test_answers_agree_with_the_stored_jobs(self):
        with faulty_server() as server:
            database = server.create_database()
            with database.inspect([]):
                self.check_producers(database.url, database.try_query, database.faults)
                shared = "SELECT count(*) - count(DISTINCT xmin::text) FROM leases_queue"
                self.assertGreater(database.try_query(shared)[0][0], MIN_CALLS / 2)
