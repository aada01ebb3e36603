"""Run a service round, in which every kind of consumer suffers every kind of fault.

Each process and each database fault has a script: a generator that yields while it waits. One loop
advances them all, so faults overlap. Scripts wait for events rather than for fixed times, and the
round lasts until every required event has happened, so a slow machine tests as much as a fast one.
"""

import itertools
import signal
import time
from collections import Counter, defaultdict
from pathlib import Path

from tests.faults.stress.config import (
    CONSUMER_ROLES,
    HANG_TIMEOUT_SECONDS,
    PRODUCER_ROLES,
    QUEUES,
    SERVICE_TTL_SECONDS,
    SLOTS,
)
from tests.faults.stress.faults import StressRound
from tests.faults.stress.records import EVENT, LogFollower, facts_of

TICK_SECONDS = 0.02
MAX_OVERTIME_SECONDS = 240  # for a slow machine to reach every required event
# A paused process can hold SQLite's write lock, and then nothing can take over its jobs.
MAX_PAUSE_SECONDS = 3 * SERVICE_TTL_SECONDS
PAUSE_PROBABILITY = 0.3  # of one more pause, once the required takeover has happened
CLIENT_FAULT_INTERVAL_SECONDS = 2.0
MAX_UNSTARTED_JOBS = 16 * SLOTS  # until the required takeovers have happened
# For a worker to react to SIGTERM. Ticks do not pass while the server restarts. Together they must
# take less than the ten seconds after which `leases work` kills its command.
MAX_UNCOUNT_TICKS = 200
MAX_LOCKED_TICKS = 50  # with a rollback journal, each commit locks the supervisor out

# The ways in which a consumer's life ends, and the grace period that it is started with.
KILL = "SIGKILL"
DRAIN = "SIGTERM with enough grace"
KILL_AFTER_GRACE = "SIGKILL after the grace period"
GRACE_BY_ENDING = {
    KILL: None,
    KILL_AFTER_GRACE: 0.05,
    "SIGTERM without grace": None,
    "SIGTERM with expiring grace": 0.05,
    DRAIN: HANG_TIMEOUT_SECONDS,
}
TAKEOVER = "takeover during SIGSTOP"
CONSUMER_FAULTS = (*GRACE_BY_ENDING, TAKEOVER, "interrupted attempt")
KILLED_ADD = "killed add (shop)"
ALWAYS_REQUIRED = {
    *(f"all slots in use ({role})" for role in CONSUMER_ROLES),
    *("add (producer)", "result (reader)", "repeated result (reader)"),
    *("add (web)", "result (web)", "add (shop)", "rolled-back add (shop)", KILLED_ADD),
}

LIST_CLAIMS = """
SELECT job.owner, name, job.epoch, lease.epoch, deadline
FROM leases_queue AS job JOIN lease ON resource = name AND lease.owner = job.owner
WHERE state = 'open'
"""
COUNT_OPEN_JOBS = "SELECT count(*) FROM leases_queue WHERE state = 'open'"
GET_COUNT = "SELECT attempts, epoch FROM leases_queue WHERE name = '{}'"


class ServiceRound(StressRound):
    def __init__(self, config, database):
        super().__init__(config)
        self._database = database
        self._follower = LogFollower(config.directory)
        self._missing = ALWAYS_REQUIRED | {name for name, _, _ in database.faults}
        self._missing.update(
            self._event(fault, role) for fault in CONSUMER_FAULTS for role in CONSUMER_ROLES
        )
        self._latest_epochs = Counter()  # by job, of the attempts that have started
        self._added_jobs = set()
        self._stalled_attempts = {}  # the job and epoch, by consumer
        self._latest_claims = {}
        self._violations = []

    def run(self, roles, seconds):
        """Inject faults for at least `seconds`, let the queue drain, and return the failures."""
        self._config.output_directory.mkdir()
        return super().run(roles, seconds) + self._violations

    def _run_workers(self, roles, seconds, log):
        self._log = log
        self._scripts = [self._disrupt_database(*fault) for fault in self._database.faults]
        for role in roles:
            if role in CONSUMER_ROLES:
                # The consumers of one role take the endings in turn.
                endings = itertools.cycle(
                    self._random.sample([*GRACE_BY_ENDING], len(GRACE_BY_ENDING))
                )
                self._scripts += [self._disrupt_consumer(role, queue, endings) for queue in QUEUES]
            else:
                self._scripts.append(self._disrupt_client(role))

        deadline = time.monotonic() + seconds
        try:
            if not self._run_until(
                lambda: not self._missing and time.monotonic() >= deadline,
                seconds + MAX_OVERTIME_SECONDS,
            ):
                self._violations += [f"never ran: {event}" for event in sorted(self._missing)]
        finally:
            for script in self._scripts:
                script.close()  # resumes its process and its stalled attempt
            self._scripts = []
        if not self._has_failed():
            self._drain()

    def _start_consumer(self, role, queue, grace):
        worker = self._supervisor.start(role, queue=queue, grace=grace)
        worker.expected_statuses.clear()  # it must run until it is stopped
        return worker

    def _drain(self):
        self._stop([worker for worker in self._supervisor.alive() if worker.role in PRODUCER_ROLES])
        for queue in QUEUES:  # the others may all be shutting down
            if not any(self._is_serving(worker, queue) for worker in self._supervisor.alive()):
                self._start_consumer(CONSUMER_ROLES[0], queue, grace=None)
        # The verifier reports any job that is left.
        self._run_until(
            lambda: self._database.try_query(COUNT_OPEN_JOBS) == [(0,)], MAX_OVERTIME_SECONDS
        )
        for worker in self._supervisor.alive():
            if worker.role in CONSUMER_ROLES:
                # One that is starting or exiting has no signal handler.
                worker.expected_statuses = {0, -signal.SIGTERM}
                worker.terminate()
        self._stop(self._supervisor.alive())

    def _is_serving(self, worker, queue):
        return worker.options.get("queue") == queue and not worker.was_terminated

    def _has_failed(self):
        return any(worker.has_hung or worker.has_crashed() for worker in self._supervisor.started)

    def _run_until(self, condition, timeout_seconds):
        """Run the scripts until `condition` holds or a worker fails. Return False on a timeout."""
        deadline = time.monotonic() + timeout_seconds
        while not (self._has_failed() or condition()):
            if time.monotonic() > deadline:
                return False
            self._follow_logs()
            self._sample_claims()
            for script in self._scripts:
                next(script)
            time.sleep(TICK_SECONDS)
        return True

    # ---- Observing

    def _follow_logs(self):
        for record in self._follower.read_new():
            process = record.source.partition(".")[0]
            if record.facts:
                self._missing.discard(self._event(record.operation, process.partition("-")[0]))
            for name, epoch, *_ in facts_of([record], "attempt"):
                self._latest_epochs[name] = max(self._latest_epochs[name], epoch)
            self._added_jobs.update(name for (name,) in facts_of([record], "added"))
            for attempt in facts_of([record], "stalled"):
                self._stalled_attempts[process] = attempt

    def _may_replace_client(self):
        """Each new one adds a backlog, and under overload no takeover would fit in a pause."""
        unstarted = self._added_jobs - self._latest_epochs.keys()
        return len(unstarted) <= MAX_UNSTARTED_JOBS or not self._roles_without_takeover()

    def _sample_claims(self):
        """Log each consumer's live claims, as one snapshot of the database shows them."""
        rows = self._database.try_query(LIST_CLAIMS) or []
        now_ms = time.time_ns() // 1_000_000  # after the query, so these were live during it
        claims = defaultdict(list)
        for owner, *claim, deadline in sorted(rows):
            if deadline > now_ms:
                claims[int(owner.rpartition(":")[2])].append(claim)
        for worker in self._supervisor.alive():
            live = claims[worker.pid]
            if len(live) >= SLOTS and live != self._latest_claims.get(worker):
                self._latest_claims[worker] = live
                self._record(f"all slots in use ({worker.role})", ("claims", worker.name, live))

    def _event(self, name, role):
        """Return the name under which an event is required and counted."""
        return f"{name} ({role})"

    def _record(self, event, *facts):
        self._missing.discard(event)
        self._log.record(event, EVENT, *facts)

    # ---- Scripts

    def _disrupt_database(self, name, interval_seconds, inject):
        # Start when there is work to disrupt.
        yield from wait_until(lambda: self._latest_epochs)
        while True:
            yield from wait_seconds(self._random.uniform(0.5, 1.5) * interval_seconds)
            inject()
            self._record(name)

    def _disrupt_client(self, role):
        while True:
            worker = self._supervisor.start(role)
            yield from wait_until(worker.has_started)
            yield from wait_seconds(self._random.uniform(0, CLIENT_FAULT_INTERVAL_SECONDS))
            yield from paused(worker, wait_seconds(self._random.uniform(0, 0.1)))
            yield from wait_seconds(self._random.uniform(0.5, 1.5) * CLIENT_FAULT_INTERVAL_SECONDS)
            yield from wait_until(self._may_replace_client)
            if role == "shop" and (KILLED_ADD in self._missing or self._random.random() < 0.5):
                yield from self._with_stalled_attempt(worker, self._kill_in_transaction)
            worker.kill()
            self._record(f"{KILL} ({role})")

    def _kill_in_transaction(self, worker, release):
        worker.kill()
        self._record(KILLED_ADD)
        yield

    def _disrupt_consumer(self, role, queue, endings):
        """Run one consumer after another. Each may be paused, and is then killed or terminated."""
        for ending in endings:
            worker = self._start_consumer(role, queue, GRACE_BY_ENDING[ending])
            # The roles take turns for the required takeover, which needs a rival that is running.
            while waiting := self._roles_without_takeover():
                if role == waiting[0]:
                    yield from self._with_stalled_attempt(worker, self._pause)
                yield
            while self._random.random() < PAUSE_PROBABILITY:
                yield from self._with_stalled_attempt(worker, self._pause)
            yield from self._with_stalled_attempt(worker, self._end, ending)

    def _roles_without_takeover(self):
        return [role for role in CONSUMER_ROLES if self._event(TAKEOVER, role) in self._missing]

    def _with_stalled_attempt(self, worker, fault, *arguments):
        """Stall one attempt, and run a fault's script while the other slots keep working."""
        stall = Path(self._config.directory, f"{worker.name}.stall")
        stalled = stall.with_suffix(".stalled")

        def release():
            stall.unlink(missing_ok=True)
            stalled.unlink(missing_ok=True)

        try:
            stall.touch()
            yield from wait_until(lambda: worker.name in self._stalled_attempts)
            yield from wait_seconds(self._random.uniform(0, 0.2))
            yield from fault(worker, release, *arguments)
        finally:
            release()
            self._stalled_attempts.pop(worker.name, None)

    def _pause(self, worker, release):
        """Pause a consumer until its stalled attempt is superseded, and then let that return."""
        name, epoch = self._stalled_attempts[worker.name]

        def wait_for_takeover():
            yield  # for the signal to arrive
            release()
            if (
                yield from wait_until(lambda: self._latest_epochs[name] > epoch, MAX_PAUSE_SECONDS)
            ):
                self._record(self._event(TAKEOVER, worker.role))
                # Resume while the successor is running, or after it has finished.
                yield from wait_seconds(self._random.choice((0, 0, 0.3)))

        yield from paused(worker, wait_for_takeover())

    def _end(self, worker, release, ending):
        # A worker that gets SIGTERM during an outage exits without requeueing its jobs.
        self._log.record("ended worker", EVENT, ("ended", worker.pid))
        if ending == KILL:
            worker.kill()
        elif ending == KILL_AFTER_GRACE:
            if not (yield from self._kill_after_grace(worker)):
                return
        else:
            terminate(worker)
            if ending == DRAIN:
                yield from wait_seconds(0.1)
                release()
            if not (yield from wait_until(lambda: not worker.is_alive(), HANG_TIMEOUT_SECONDS)):
                self._abort_hung([worker])
        self._record(self._event(ending, worker.role))

    def _kill_after_grace(self, worker):
        """Kill a worker whose handler ignores SIGTERM. Return whether its attempt was running."""
        name, epoch = self._stalled_attempts[worker.name]
        stubborn = Path(self._config.directory, f"{worker.name}.stubborn")

        def read_count():
            return self._database.try_query(GET_COUNT.format(name))

        try:
            stubborn.touch()
            while not (before := read_count()):
                yield
            terminate(worker)
            for _ in range(MAX_UNCOUNT_TICKS):
                if read_count() not in (None, before):
                    break
                yield
            yield from wait_seconds(0.3)  # an earlier attempt may have caused that change
            # Otherwise an earlier fault has ended the attempt, or a rival has just taken over.
            for _ in range(MAX_LOCKED_TICKS):
                if after := read_count():
                    break
                yield
            is_running_attempt = after and after[0][1] == epoch and worker.is_alive()
            worker.kill()
        finally:
            stubborn.unlink()
        if is_running_attempt:
            self._log.record("spared attempt", EVENT, ("spared", name, epoch))
        return is_running_attempt


def terminate(worker):
    # `leases work` ends by the signal, whereas `work(forever=True)` returns.
    worker.expected_statuses = {-signal.SIGTERM if worker.role == "command" else 0}
    worker.was_terminated = True
    worker.terminate()


def wait_until(condition, timeout_seconds=float("inf")):
    """Yield until `condition` holds, and return False on a timeout."""
    deadline = time.monotonic() + timeout_seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        yield
    return True


def wait_seconds(seconds):
    yield from wait_until(lambda: False, seconds)


def paused(worker, script):
    """Run a script while a process is paused."""
    worker.pause()
    try:
        yield from script
    finally:
        worker.resume()
