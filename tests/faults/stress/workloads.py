"""What worker threads do. Each thread calls the `step` method of one workload repeatedly."""

import itertools
import random
import sqlite3
import sys
import time
from contextlib import closing, contextmanager, suppress
from functools import partial
from unittest import mock

import leasekit
from leasekit.backends.sqlite import idle_checkpoint
from leasekit.records.jobs.store import JobStore
from leases import Fenced, FencedSink, LeaseLost, LeaseTable, heartbeat, take_over
from tests.faults.stress.config import (
    COMMIT_PREFIX,
    CREATE_ORDERS,
    HANG_TIMEOUT_SECONDS,
    HEARTBEAT_PREFIX,
    HEARTBEAT_TTL_MS,
    MAX_JOB_ATTEMPTS,
    ROLLBACK_PREFIX,
    SCHEMA,
)
from tests.faults.stress.copies import copy_database
from tests.faults.stress.records import BUSY, EVENT, REFUSED, ROLLED_BACK, WRITE, now_ms

SHARED_RESOURCES = 8
SHARED_TTL_MS = 5
UNIQUE_TTL_MS = 600_000
LEASEKIT_TTL_SECONDS = 0.3


class IntentionalRollback(Exception):
    """Raised inside a block to roll it back."""


def create_database(config):
    if config.server_url:
        import psycopg  # optional

        leasekit.add(db=config.server_url)
        with psycopg.connect(config.server_url) as connection:
            connection.execute(CREATE_ORDERS)
        return
    with LeaseTable(config.database) as table:
        FencedSink(table)
    leasekit.add(db=config.database)
    with closing(sqlite3.connect(config.database)) as connection:
        connection.executescript(SCHEMA + CREATE_ORDERS)
        (mode,) = connection.execute(f"PRAGMA journal_mode = {config.journal_mode}").fetchone()
    if mode != config.journal_mode:
        raise RuntimeError(f"could not set journal mode {config.journal_mode!r}")


def is_quiet_period():
    """Return True for a tenth of the time, in all processes at once.

    Workers then connect only briefly. Otherwise no connection would ever be the last to close,
    which removes the WAL, or the first to open, which recovers it.
    """
    return now_ms() % 3000 < 300


def is_busy(error):
    return "database is locked" in str(error)


def append_to_ledger(connection, name):
    connection.execute("INSERT INTO ledger VALUES (?)", (name,))
    connection.execute("UPDATE counter SET value = value + 1")


class Workload:
    """The state of one worker thread."""

    def __init__(self, config, log, should_stop):
        self.config = config
        self.log = log
        self.should_stop = should_stop
        self.random = random.Random(f"{config.seed}/{log.name}")
        self._serial = itertools.count()

    def step(self):
        raise NotImplementedError

    def unique_name(self, prefix):
        # The time comes first, so that different workers write to the same pages.
        return f"{prefix}{now_ms()}/{self.log.name}/{next(self._serial)}"

    def chance(self, probability):
        return self.random.random() < probability

    def pause(self, max_seconds):
        time.sleep(self.random.uniform(0, max_seconds))

    def repeat(self, action, max_times):
        for _ in range(self.random.randint(1, max_times)):
            action()
            if is_quiet_period() or self.should_stop():
                break

    @contextmanager
    def allow_busy(self, operation):
        """Tolerate the expiry of a short busy timeout, but no other database error."""
        try:
            yield
        except sqlite3.OperationalError as error:
            if not is_busy(error):
                raise
            self.log.record(operation, BUSY)


class LeaseWorkload(Workload):
    """Open the tables, use a number of leases, and close the tables. Starts no threads."""

    def step(self):
        with LeaseTable(self.config.database, timeout=2 * HANG_TIMEOUT_SECONDS) as self.table:
            self.sink = FencedSink(self.table)
            self.repeat(self.use_lease, max_times=150)
        self.log.record("open and close", EVENT)

    def use_lease(self):
        # Shared resources expose duplicate epochs. Unique ones expose lost writes, because no
        # later holder overwrites the evidence.
        is_shared = self.chance(0.4)
        if is_shared:
            resource = f"shared/{self.random.randrange(SHARED_RESOURCES)}"
            ttl_ms = SHARED_TTL_MS
        else:
            resource = self.unique_name("unique/")
            ttl_ms = UNIQUE_TTL_MS
        acquire = self.take_over if self.chance(0.3) else self.claim
        lease = acquire(resource, ttl_ms)
        if lease is None:
            if not is_shared:
                raise AssertionError(f"claim of unused resource {resource!r} was refused")
            return

        for seq in range(self.random.randrange(3)):
            self.write(lease, seq)
        if self.chance(0.2):
            self.renew(lease, 2 * ttl_ms)
        if self.chance(0.3):
            self.block(lease)
        if self.chance(0.3):
            self.release(lease)
        elif not is_shared and self.chance(0.7):
            self.complete(lease, self.unique_name("result/"))

    def record_result(self, operation, succeeded, fact):
        if succeeded:
            self.log.record(operation, WRITE, fact)
        else:
            self.log.record(operation, REFUSED)

    def claim(self, resource, ttl_ms):
        lease = self.table.claim(resource, self.log.name, now=now_ms(), ttl=ttl_ms)
        if lease:
            self.log.record("claim", WRITE, ("grant", resource, lease.epoch, lease.owner))
        else:
            self.log.record("claim", REFUSED)
        return lease

    def take_over(self, resource, ttl_ms):
        lease = take_over(self.table, self.sink, resource, self.log.name, now=now_ms(), ttl=ttl_ms)
        if lease:
            grant = ("grant", resource, lease.epoch, lease.owner)
            self.log.record("take_over", WRITE, grant, ("fence", resource, lease.epoch))
        else:
            self.log.record("take_over", REFUSED)
        return lease

    def write(self, lease, seq):
        value = self.unique_name("value/")
        outcome = self.sink.write(lease.resource, lease.epoch, value, seq=seq)
        if outcome not in ("written", "stale"):
            raise AssertionError(f"write {seq} under {lease} returned {outcome!r}")
        fact = ("value", lease.resource, lease.epoch, seq, value)
        self.record_result("write", outcome == "written", fact)
        return value if outcome == "written" else None

    def renew(self, lease, ttl_ms):
        now = now_ms()
        renewed = self.table.renew(lease, now=now, ttl=ttl_ms)
        self.record_result("renew", renewed, ("renewal", lease.resource, lease.epoch, now + ttl_ms))

    def release(self, lease):
        released = self.table.release(lease, now=now_ms())
        self.record_result("release", released, ("release", lease.resource, lease.epoch))

    def complete(self, lease, result):
        completed = self.table.complete(lease, result, now=now_ms())
        self.record_result("complete", completed, ("result", lease.resource, result))
        return completed

    def block(self, lease):
        """Change four tables in one transaction, and commit it or roll it back."""
        roll_back = self.chance(0.25)
        name = self.unique_name(ROLLBACK_PREFIX if roll_back else COMMIT_PREFIX)
        facts = [("ledger", name), ("grant", name, 1, lease.owner), ("value", name, 1, 0, name)]
        operation = self.random.choice(("together", "guard", "transaction"))
        if operation == "together":
            block = self.table.together()
        elif operation == "guard":
            block = self.table.guard(lease, now=now_ms())
        else:
            block = self.sink.transaction(lease.resource, lease.epoch)
            facts.append(("fence", lease.resource, lease.epoch))

        try:
            with block as connection:
                append_to_ledger(connection, name)
                if self.config.copy_in_block and self.chance(0.03):
                    copy_database(self.config, self.log.name)
                    self.log.record("copy in block", EVENT)
                    self.pause(0.002)  # If the lock was dropped, let another writer take it.
                self.table.claim(name, lease.owner, now=now_ms(), ttl=UNIQUE_TTL_MS)
                self.sink.write(name, 1, name)
                if roll_back:
                    raise IntentionalRollback
        except IntentionalRollback:
            self.log.record("rollback", ROLLED_BACK)
        except LeaseLost, Fenced:
            self.log.record(operation, REFUSED)
        else:
            self.log.record(operation, WRITE, *facts)


class DelayedLeaseWorkload(LeaseWorkload):
    """Sleep after random system calls, as if the thread had been preempted.

    SIGSTOP rarely arrives between two particular system calls. A profiler callback widens every
    such window without changing what the library does.
    """

    def step(self):
        sys.setprofile(self.delay)
        try:
            super().step()
        finally:
            sys.setprofile(None)

    def delay(self, frame, event, function):
        if event == "c_return" and function.__module__ in ("posix", "fcntl") and self.chance(0.5):
            self.pause(0.001)


class UnfencedSink(FencedSink):
    """A deliberately unsafe sink in which the last write wins, whatever its epoch."""

    def __init__(self, path, *, timeout):
        super().__init__(path, timeout=timeout)
        self._connect = partial(sqlite3.connect, path, timeout=timeout, isolation_level=None)

    def write(self, resource, epoch, value, *, seq=0):
        with closing(self._connect()) as connection:
            connection.execute(
                "UPDATE sink SET epoch = ?, seq = ?, value = ? WHERE resource = ?",
                (epoch, seq, value, resource),
            )
        return "written"


class HeartbeatWorkload(LeaseWorkload):
    """Run jobs under `heartbeat`. Before stopping, finish those that other workers have left."""

    MAX_STEP_SECONDS = 0.08
    STEPS_PER_JOB = (2, 5, 10, 40)  # the longest jobs outlast a lease that is not renewed
    RENEWAL_TIMEOUT_SECONDS = 0.4  # this plus the renewal interval must be less than the TTL

    def step(self):
        sink_class = FencedSink if self.config.is_fenced else UnfencedSink
        # With a connection of its own, the sink is sealed in another transaction than the claim.
        with (
            LeaseTable(self.config.database, timeout=2 * HANG_TIMEOUT_SECONDS) as self.table,
            sink_class(self.config.database, timeout=2 * HANG_TIMEOUT_SECONDS) as self.sink,
        ):
            while names := self.list_jobs():
                claims = (self.take_over(name, HEARTBEAT_TTL_MS) for name in names)
                if lease := next(filter(None, claims), None):
                    self.run_job(lease)
                else:
                    self.pause(self.MAX_STEP_SECONDS)

    def list_jobs(self):
        """Return the unfinished jobs and, until the round ends, a new one."""
        rows = list(self.table.rows())
        names = [row.resource for row in rows if row.result is None]
        return names if self.should_stop() else [*names, f"{HEARTBEAT_PREFIX}{len(rows)}"]

    def run_job(self, lease):
        open_table = partial(LeaseTable, self.config.database, timeout=self.RENEWAL_TIMEOUT_SECONDS)
        with heartbeat(open_table, lease, ttl=HEARTBEAT_TTL_MS, clock=now_ms) as beat:
            value = self.write_values(beat)
            if not (value and self.complete(lease, value)):
                worker = self.log.name.partition(".")[0]
                loss = ("loss", lease.resource, worker, beat.lease.deadline)
                self.log.record("lease lost", EVENT, loss)

    def write_values(self, beat):
        """Return the last value, or None if the lease was lost."""
        for seq in range(self.random.choice(self.STEPS_PER_JOB)):
            if beat.lost.is_set():
                return None
            self.pause(self.MAX_STEP_SECONDS)  # The lease can expire here, after the check.
            if not (value := self.write(beat.lease, seq)):
                self.log.record("stale write rejected", EVENT)
                return None
        return value


class HoldWorkload(Workload):
    """Hold a shared name, or complete a unique one."""

    def step(self):
        once = self.chance(0.5)
        name = self.unique_name("once/") if once else f"held/{self.random.randrange(2)}"
        wait_seconds = 5 if once else 0  # Retry a busy database, which is common under load.
        manager = leasekit.hold(
            name, once=once, wait=wait_seconds, ttl=LEASEKIT_TTL_SECONDS, db=self.config.database
        )
        try:
            with self.allow_busy("hold"):
                with manager as held:
                    grant = ("grant", name, held.epoch)
                    self.log.record("hold", WRITE, grant, ("fence", name, held.epoch))
                    if self.chance(0.1):
                        self.pause(LEASEKIT_TTL_SECONDS)  # Usually long enough for a renewal.
                if once:
                    self.log.record("hold completion", WRITE, ("result", name, "done"))
        except leasekit.Taken:
            if once:
                raise
            self.log.record("hold", REFUSED)
        except LeaseLost:
            self.log.record("hold lost", EVENT)
        self.pause(0.02)


class QueueWorkload(Workload):
    """Add jobs, then work until the queue is empty."""

    def step(self):
        self.added = []
        self.callback_error = None
        self.repeat(self.add, max_times=8)
        leasekit.work(
            self.run_job,
            attempts=MAX_JOB_ATTEMPTS,
            ttl=LEASEKIT_TTL_SECONDS,
            db=self.config.database,
        )
        if self.callback_error:
            raise self.callback_error
        self.log.record("queue drained", EVENT, *[("finished_job", name) for name in self.added])

    def add(self):
        names = [self.unique_name("job/") for _ in range(self.random.randint(1, 4))]
        with self.allow_busy("add"):
            count = leasekit.add(*names, db=self.config.database)
            if count != len(names):
                raise AssertionError(f"add returned {count} for the new jobs {names}")
            self.log.record("add", WRITE, *[("job", name) for name in names])
            self.added.extend(names)

    def run_job(self, held):
        try:
            grant = ("grant", held.name, held.epoch)
            self.log.record("work", WRITE, grant, ("fence", held.name, held.epoch))
        except Exception as error:
            self.callback_error = error  # work() would only log it.


class PlainWorkload(Workload):
    """Write through sqlite3 alone. The process must not copy the database files."""

    busy_timeout_seconds = 0.05

    def step(self):
        connection = sqlite3.connect(
            self.config.database, timeout=self.busy_timeout_seconds, isolation_level=None
        )
        with closing(connection), self.allow_busy("plain write"):
            connection.execute("PRAGMA wal_autocheckpoint = 0")
            self.repeat(lambda: self.write(connection), max_times=200)

    def write(self, connection):
        connection.execute("BEGIN IMMEDIATE")
        facts = self.insert_rows(connection)
        connection.execute("COMMIT")
        self.log.record("plain write", WRITE, *facts)
        self.pause(0.001)

    def insert_rows(self, connection):
        """Write to the pages that library workers have cached, and return the facts to log."""
        name, owner = self.unique_name("unique/"), self.log.name
        append_to_ledger(connection, name)
        connection.execute("INSERT INTO lease VALUES (?, ?, 1, 0, NULL)", (name, owner))
        connection.execute("INSERT INTO sink VALUES (?, 1, 1, 0, ?)", (name, name))
        return [("ledger", name), ("grant", name, 1, owner), ("value", name, 1, 0, name)]


class PollingWorkload(PlainWorkload):
    """A plain writer that does not back off, so it takes a lock that is released only briefly."""

    busy_timeout_seconds = 0

    def write(self, connection):
        self.poll(connection, "BEGIN IMMEDIATE")
        facts = self.insert_rows(connection)
        self.pause(0.001)
        self.poll(connection, "COMMIT")
        self.log.record("plain write", WRITE, *facts)
        self.pause(0.006)

    def poll(self, connection, statement):
        while True:
            try:
                return connection.execute(statement)
            except sqlite3.OperationalError as error:
                if not is_busy(error):
                    raise
            self.pause(0.0002)


class BulkWorkload(PlainWorkload):
    """An application that fills the WAL, leaves checkpoints to others, and notes each restart."""

    busy_timeout_seconds = 5
    wal_salts = None

    def insert_rows(self, connection):
        connection.execute("CREATE TABLE IF NOT EXISTS page (id INTEGER PRIMARY KEY, body)")
        connection.execute("REPLACE INTO page VALUES (1, randomblob(100000))")
        return super().insert_rows(connection)

    def write(self, connection):
        super().write(connection)
        with open(f"{self.config.database}-wal", "rb") as wal:  # this file has no locks to drop
            salts = wal.read(24)[16:]
        if self.wal_salts not in (None, salts):
            self.log.record("WAL restart beside idle workers", EVENT)
        self.wal_salts = salts
        self.pause(0.005)


class IdleWorkload(Workload):
    """Poll an empty queue, and checkpoint far more often than a real worker does."""

    def step(self):
        def poll(store, *arguments, poll=JobStore.poll, **options):
            if self.should_stop():
                raise SystemExit
            return poll(store, *arguments, **options)

        with mock.patch.multiple(idle_checkpoint, MAX_FRAMES=100, CHECK_SECONDS=0):
            with mock.patch.object(JobStore, "poll", poll), suppress(SystemExit):
                leasekit.work(lambda held: None, forever=True, db=self.config.database)


class CopyWorkload(Workload):
    """Copy the files regardless of what other threads are doing, or idle if that is disabled."""

    def step(self):
        self.pause(0.2)
        if self.config.copy_in_thread:
            copy_database(self.config, self.log.name)
            self.log.record("copy in thread", EVENT)


# The threads of each kind of worker process. The first is the main thread.
THREADS_BY_ROLE = {
    "single": [LeaseWorkload],
    "background": [LeaseWorkload, CopyWorkload],
    "delayed": [DelayedLeaseWorkload, CopyWorkload],
    "threaded": [LeaseWorkload, LeaseWorkload, HoldWorkload, CopyWorkload],
    "heartbeat": [HeartbeatWorkload],
    "queue": [QueueWorkload, CopyWorkload],
    "plain": [PlainWorkload],
    "polling": [PollingWorkload],
    "bulk": [BulkWorkload],
    "idle": [IdleWorkload, CopyWorkload],
}
