"""The workloads of a service round: producers, consumers and readers of results.

They log these facts, which `service_verifier` checks:

    request     name, queue, priority, payload, earliest start in ms; logged before the `add`
    added       name; `add` has returned, or its transaction has committed
    ordered     name; a shop is about to insert an order and add its job in one transaction
    abandoned   name; that transaction will be rolled back, or its process killed
    attempt     name, epoch, nonce, the consumer's queue, payload, start in ms
    unfinished  name, epoch; the attempt failed, or was asked to stop
    seen        name, result; the result is None if a job that had one is unfinished again

Every attempt offers the result {"epoch": ..., "nonce": ..., "payload": ...} and the same text as
its output file. It does so even after it was asked to stop, so that the library must discard it.

So that a fault hits a running job, the supervisor can create the file NAME.stall. One attempt of
that consumer renames it to NAME.stalled, logs a `stalled` fact, and waits until the file is gone.
If NAME.stubborn exists too, the attempt keeps waiting when it is asked to stop. A shop stalls in
the same way, inside its transaction.
"""

import asyncio
import json
import logging
import random
import sqlite3
import sys
import threading
import time
import uuid
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import ClassVar

import leasekit
from leasekit import coroutines, sql
from leasekit.backends.retry import is_transient
from leasekit.records.jobs import transitions
from tests.faults.stress.config import (
    CONSUMER_ROLES,
    FILE_QUEUE,
    QUEUES,
    SERVICE_ATTEMPTS,
    SERVICE_TTL_SECONDS,
    SLOTS,
)
from tests.faults.stress.records import BUSY, EVENT, ROLLED_BACK, WRITE, Log, LogFollower, facts_of
from tests.faults.stress.workloads import Workload, is_busy
from tests.support.attempts import report_pauses

MAX_BACKOFF_MS = 100
MAX_BACKLOG = 4 * SLOTS  # unstarted jobs per queue and producer; keeps the slots contended
MAX_JOB_SECONDS = 0.2
WEB_THREADS = 6  # the main thread, and more others than a handle has connections for
BURST_CALLS = 8  # likewise
STALL_POLL_SECONDS = 0.01
NO_RESULT_ERRORS = leasekit.JobUnfinished, leasekit.JobFailed
FAIL_FIRST = "fail first"  # in a payload, makes the job's first attempt fail

# The counterpart of `Handler` for `leases work`. Each record is one append, which is atomic.
COMMAND = r"""
prefix=$1 queue=$2 status_on_sigterm=$3
log() { printf '["%s", "%s", [["%s", "%s", %s%s]]]\n' "$1" "$2" "$3" "$LEASE_NAME" "$LEASE_EPOCH" \
    "$4" >> "$prefix.commands.jsonl"; }
finish() {
    for path in "$LEASE_RESULT" ${LEASE_OUTPUT:+"$LEASE_OUTPUT"}; do
        printf '{"epoch": %s, "nonce": "%s", "payload": %s}' "$LEASE_EPOCH" "$nonce" "$payload" \
            > "$path" || exit 1
    done
    exit "$1"
}
IFS= read -r payload < "$LEASE_PAYLOAD" || exit 1
started_ms=$(date +%s%3N) || exit 1
nonce=$$-$started_ms
log attempt "$WRITE" attempt ", \"$nonce\", \"$queue\", $payload, $started_ms"
[ "$status_on_sigterm" = 0 ] || log "attempt without grace" "$EVENT" ungraced
stop() {
    log "interrupted attempt" "$EVENT" unfinished
    while [ -e "$prefix.stubborn" ]; do sleep 0.02; done
    finish "$status_on_sigterm"
}
trap stop TERM
if [ -e "$prefix.stall" ] && mv "$prefix.stall" "$prefix.stalled"; then
    log stall "$EVENT" stalled
    while [ -e "$prefix.stalled" ]; do sleep 0.02; done
else
    sleep "0.$((started_ms % 2))$((started_ms / 2 % 10))"
fi
case $LEASE_ATTEMPT$payload in 1[!0-9]*"$FAIL_FIRST"*)
    log "failed attempt" "$EVENT" unfinished
    finish 1
esac
finish 0
"""


class IntentionalFailure(Exception):
    """Raised by a handler to fail its attempt."""


def wall_clock_ms():
    return time.time_ns() // 1_000_000


class ClientWorkload(Workload):
    """A workload that follows the consumers' logs, and tolerates an unavailable database."""

    def __init__(self, config, log, should_stop):
        super().__init__(config, log, should_stop)
        # A client lives for seconds. Late in a round, decoding all the logs would take longer.
        self._follower = LogFollower(config.directory, CONSUMER_ROLES)
        self._follower.skip_existing()

    def newly_started_jobs(self):
        return [name for name, *_ in facts_of(self._follower.read_new(), "attempt")]

    @contextmanager
    def allow_outage(self, operation):
        try:
            yield
        except Exception as error:
            if not is_transient(error):
                raise
            self.log.record(operation, BUSY)


class ProducerWorkload(ClientWorkload):
    """Keep a backlog of jobs with random payloads, priorities and delays in each queue."""

    max_backlog = MAX_BACKLOG
    step_seconds = 0.05

    def __init__(self, config, log, should_stop):
        super().__init__(config, log, should_stop)
        self._backlogs = {queue: set() for queue in QUEUES}

    def step(self):
        started = self.newly_started_jobs()
        for queue, backlog in self._backlogs.items():
            backlog.difference_update(started)
            if len(backlog) < self.max_backlog:
                backlog.update(self.add(queue))
            else:
                self.on_full_backlog(queue)
        self.pause(self.step_seconds)

    def on_full_backlog(self, queue):
        """Add nothing. Jobs with a low priority can keep a backlog full for the whole round."""

    def new_payload(self):
        return {
            "id": uuid.uuid4().hex,
            "mode": FAIL_FIRST if self.chance(0.1) else "succeed",
            "text": "é'\"\\%s\n" * self.random.randrange(10),
        }

    def request(self, queue, *, shares_payload=True, max_jobs=4):
        """Log a request for new jobs. Return their payloads by name, and the other options."""
        count = self.random.randint(1, max_jobs)
        names = [self.unique_name("").replace("/", "_") for _ in range(count)]
        shared = self.new_payload()
        jobs = {name: shared if shares_payload else self.new_payload() for name in names}
        priority = self.random.randint(-1, 1)
        delay_ms = self.random.choice((0, 0, 50, 400))
        earliest_ms = wall_clock_ms() + delay_ms
        facts = [("request", name, queue, priority, jobs[name], earliest_ms) for name in names]
        self.log.record("request", EVENT, *facts)
        return jobs, {"queue": queue, "priority": priority, "delay": delay_ms / 1000}

    def add(self, queue):
        """Add jobs in one call, and return their names if it was acknowledged."""
        jobs, options = self.request(queue)
        payload = next(iter(jobs.values()))
        add = partial(leasekit.add, *jobs, payload=payload, db=self.config.address, **options)
        return self.repeat_until_added(jobs, add)

    def repeat_until_added(self, names, add):
        allowed_counts = {len(names)}
        while not self.should_stop():
            with self.allow_outage("add"):
                if (count := add()) not in allowed_counts:
                    raise AssertionError(f"add returned {count} for the new jobs {[*names]}")
                self.log.record("add", WRITE, *[("added", name) for name in names])
                return names
            allowed_counts.add(0)  # the failed call may have committed
            self.pause(0.1)
        return []


class WebWorkload(ProducerWorkload):
    """One of the threads of a web server. They share a handle, to add jobs and read results."""

    max_backlog = 1
    step_seconds = 0.2
    _handles: ClassVar = {}

    def __init__(self, config, log, should_stop):
        super().__init__(config, log, should_stop)
        self._db = self._handles.setdefault(config.address, leasekit.connect(config.address))
        self._added = []
        self._started = []

    def newly_started_jobs(self):
        started = super().newly_started_jobs()
        self._started += started
        return started

    def on_full_backlog(self, queue):
        # The thread's own jobs can wait in the queue for longer than its process lives.
        if self._started:
            self._read_result(self.random.choice(self._started[-2 * SLOTS :]))

    def add(self, queue):
        if self.chance(0.3):
            names = self._add_concurrently(queue)
        else:
            jobs, options = self.request(queue, shares_payload=False)
            names = self.repeat_until_added(
                jobs, partial(leasekit.add_many, jobs, db=self._db, **options)
            )
        self._added += names
        # A JobNotFound would mean that one connection does not see what another has committed.
        for name in self._added[-2 * SLOTS :]:
            self._read_result(name)
        return names

    def _add_concurrently(self, queue):
        """Add one job from each of several threads or coroutines, which can share a commit."""

        def add_one(request, uses_coroutine):
            jobs, options = request
            ((name, payload),) = jobs.items()
            function = coroutines.add if uses_coroutine else leasekit.add
            add = partial(function, name, payload=payload, db=self._db, **options)
            start.wait()
            return self.repeat_until_added(
                jobs, (lambda: asyncio.run(add())) if uses_coroutine else add
            )

        start = threading.Barrier(BURST_CALLS)
        requests = [self.request(queue, max_jobs=1) for _ in range(BURST_CALLS)]
        with ThreadPoolExecutor(BURST_CALLS) as threads:
            added = threads.map(add_one, requests, cycle([False, False, True]))
            return [name for names in added for name in names]

    def _read_result(self, name):
        with self.allow_outage("result"), suppress(*NO_RESULT_ERRORS):
            self.log.record("result", EVENT, ("seen", name, leasekit.result(name, db=self._db)))


class ShopWorkload(ProducerWorkload):
    """Insert orders and add their jobs in one transaction of a plain connection."""

    max_backlog = SLOTS
    step_seconds = 0.2

    def on_full_backlog(self, queue):
        self.add(queue, may_commit=False)  # the supervisor may be waiting for a transaction

    def add(self, queue, *, may_commit=True):
        if self.config.server_url:
            import psycopg  # optional

            connect, outage = (
                partial(psycopg.connect, self.config.address),
                psycopg.OperationalError,
            )
        else:
            connect, outage = self._connect_to_file, sqlite3.OperationalError
        try:
            with closing(connect()) as connection:
                return self._order(connection, queue, may_commit)
        except outage as error:
            if not self.config.server_url and not is_busy(error):
                raise
            self.log.record("order", BUSY)
            return []

    def _connect_to_file(self):
        connection = sqlite3.connect(self.config.address)
        connection.execute("PRAGMA wal_autocheckpoint = 0")  # as the manual advises
        return connection

    def _order(self, connection, queue, may_commit):
        jobs, options = self.request(queue)
        self.log.record("order", EVENT, *[("ordered", name) for name in jobs])
        for name in jobs:
            connection.execute(f"INSERT INTO shop_order VALUES ('{name}')")
        sql.add(connection, *jobs, payload=next(iter(jobs.values())), **options)
        abandoned = [("abandoned", name) for name in jobs]
        if Path(self.config.directory, f"{self.log.name.partition('.')[0]}.stall").exists():
            self.log.record("stall", EVENT, *abandoned, ("stalled", next(iter(jobs)), 0))
            while not self.should_stop():  # the supervisor kills the process
                time.sleep(STALL_POLL_SECONDS)
            return []
        if not may_commit or self.chance(0.3):
            self.log.record("rolled-back add", ROLLED_BACK, *abandoned)
            connection.rollback()
            return []
        connection.commit()
        self.log.record("add", WRITE, *[("added", name) for name in jobs])
        return jobs


class ReaderWorkload(ClientWorkload):
    """Read the results of the jobs that have started, and read earlier results again."""

    def __init__(self, config, log, should_stop):
        super().__init__(config, log, should_stop)
        self._running = []
        self._finished = []

    def step(self):
        self._running += self.newly_started_jobs()
        # The latest jobs come first, because their results are the ones that could still change.
        for name in self._running[: -2 * SLOTS : -1]:
            with self.allow_outage("result"), suppress(*NO_RESULT_ERRORS):
                self.log.record("result", EVENT, ("seen", name, self.read(name)))
                self._running.remove(name)
                self._finished.append(name)
        if self._finished:
            self.read_again(self.random.choice(self._finished[-50:]))
        self.pause(0.05)

    def read_again(self, name):
        with self.allow_outage("result"):
            value = None
            with suppress(leasekit.JobUnfinished):
                value = self.read(name)
            self.log.record("repeated result", EVENT, ("seen", name, value))

    def read(self, name):
        options = {"wait": self.random.choice((0, 0.03)), "db": self.config.address}
        if self.chance(0.3):
            return asyncio.run(coroutines.result(name, **options))
        return leasekit.result(name, **options)


class Handler:
    """The job handler of one consumer process, for threads and for asyncio."""

    def __init__(self, prefix, log, queue):
        self._stall, self._stalled = Path(f"{prefix}.stall"), Path(f"{prefix}.stalled")
        self._stubborn = Path(f"{prefix}.stubborn")
        self._log = log
        self._log_lock = threading.Lock()
        self._queue = queue

    def run_in_thread(self, held):
        result = self._start(held)
        for seconds in self._delays(held):
            held.lost.wait(seconds)
        while held.lost.is_set() and self._stubborn.exists():
            time.sleep(STALL_POLL_SECONDS)
        return self._finish(held, result)

    async def run_in_task(self, held):
        result = self._start(held)
        try:
            for seconds in self._delays(held):
                await asyncio.sleep(seconds)
        except asyncio.CancelledError:
            if not held.lost.is_set():
                raise
        while held.lost.is_set() and self._stubborn.exists():
            with suppress(asyncio.CancelledError):  # which can arrive after `held.lost` is set
                await asyncio.sleep(STALL_POLL_SECONDS)
        return self._finish(held, result)

    def _start(self, held):
        nonce = uuid.uuid4().hex
        details = nonce, self._queue, held.payload, wall_clock_ms()
        self._record("attempt", WRITE, "attempt", held, *details)
        return {"epoch": held.epoch, "nonce": nonce, "payload": held.payload}

    def _delays(self, held):
        try:
            self._stall.rename(self._stalled)
        except FileNotFoundError:
            yield random.uniform(0, MAX_JOB_SECONDS)
            return
        self._record("stall", EVENT, "stalled", held)
        while self._stalled.exists() and not held.lost.is_set():
            yield STALL_POLL_SECONDS

    def _finish(self, held, result):
        if held.lost.is_set():
            self._record("interrupted attempt", EVENT, "unfinished", held)
        if held.output:
            held.output.write_text(json.dumps(result))
        if held.attempt == 1 and held.payload["mode"] == FAIL_FIRST:
            self._record("failed attempt", EVENT, "unfinished", held)
            raise IntentionalFailure
        return result

    def _record(self, operation, outcome, kind, held, *details):
        with self._log_lock:
            self._log.record(operation, outcome, (kind, held.name, held.epoch, *details))


def consume(role, config, name, *, queue, grace):
    """Serve a queue until SIGTERM."""
    transitions.MAX_BACKOFF_MS = MAX_BACKOFF_MS
    report_pauses(config.directory)
    prefix = Path(config.directory, name)
    options = {
        "queue": queue,
        "concurrency": SLOTS,
        "grace": grace,
        "output": config.output_directory / "{name}" if queue == FILE_QUEUE else None,
        "attempts": SERVICE_ATTEMPTS,
        "ttl": SERVICE_TTL_SECONDS,
        "db": config.address,
    }
    logging.getLogger("leasekit").addFilter(omit_traceback)
    with closing(Log(config.directory, f"{name}.0")) as log:
        handler = Handler(prefix, log, queue)
        if role == "threads":
            leasekit.work(handler.run_in_thread, forever=True, **options)
        elif role == "asyncio":
            asyncio.run(coroutines.work(handler.run_in_task, forever=True, **options))
        else:
            run_commands(prefix, options)


def run_commands(prefix, options):
    from leasekit.__main__ import main  # only this role needs it

    arguments = [f"--{option}={value}" for option, value in options.items() if value is not None]
    # Without a grace period SIGTERM is only forwarded, and status 0 would give the job up.
    status_on_sigterm = "1" if options["grace"] is None else "0"
    script = f"WRITE='{WRITE}' EVENT='{EVENT}' FAIL_FIRST='{FAIL_FIRST}'{COMMAND}"
    command = ["sh", "-c", script, "sh", str(prefix), options["queue"], status_on_sigterm]
    sys.exit(main(["work", "--forever", *arguments, "--", *command]))


def omit_traceback(record):
    """Log failed attempts in one line, because the supervisor takes a traceback for a crash."""
    record.exc_info = None
    return True


THREADS_BY_ROLE = {
    "producer": [ProducerWorkload],
    "web": [WebWorkload] * WEB_THREADS,
    "shop": [ShopWorkload],
    "reader": [ReaderWorkload],
}
