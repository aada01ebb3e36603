"""Check that a chaos run has counted no attempt without a cause.

An attempt may count if it succeeded or failed, if its worker was killed before it could record how
the attempt ended, or if its worker was paused. Workers report their own pauses, so that a stall of
a busy machine is a cause too, as is a database call that it delays. A call that fails is a
cause only if another worker then took the job over.

The rules read the history directly, and do not use the library.
"""

import atexit
import math
import os
import signal
import threading
import time
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

TICK_SECONDS = 0.01
MIN_PAUSE_MS = 60
LIST_COUNTS = "SELECT name, attempts FROM leases_queue"
LIST_EVENTS = "SELECT name, epoch, worker, kind, recorded_at FROM leases_event ORDER BY number"
STARTING_KINDS = "started", "taken_over"
COUNTED_KINDS = {"succeeded", "failed", "timed_out"}
ENDING_KINDS = {*COUNTED_KINDS, "requeued", "rejected"}


def now_ms():
    return time.time_ns() // 1_000_000


def report_pauses(directory):
    """Start a thread that appends each pause of this process to a file in `directory`."""
    flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT
    pauses, outages = (os.open(Path(directory, name), flags) for name in ("pauses", "outages"))

    def report_since(start_ms, has_failed=False):
        end_ms = now_ms()
        if has_failed or end_ms - start_ms >= MIN_PAUSE_MS:
            file = outages if has_failed else pauses
            os.write(file, f"{os.getpid()} {start_ms} {end_ms}\n".encode())
        return end_ms

    def tick():
        nonlocal previous_ms
        previous_ms = report_since(previous_ms)

    def watch():
        while True:
            time.sleep(TICK_SECONDS)
            tick()

    _report_slow_calls(report_since)
    previous_ms = now_ms()
    atexit.register(tick)  # a resumed worker that finds no job can exit before the next tick

    mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # for the new thread
    threading.Thread(target=watch, daemon=True).start()
    signal.pthread_sigmask(signal.SIG_SETMASK, mask)


def _report_slow_calls(report_since):
    """Report renewals and completions that fail or are slow. The TTLs of the tests are short."""
    from leasekit.backends.retry import is_transient
    from leasekit.holds.renewal import RenewalScheduler, _Renewal
    from leasekit.records.jobs.store import JobStore

    state = threading.local()

    def timed(method):
        def call(*arguments):
            start_ms, state.has_failed = now_ms(), False
            try:
                value = method(*arguments)
            except Exception as error:
                if is_transient(error):
                    report_since(start_ms, has_failed=True)
                raise
            report_since(start_ms, state.has_failed)
            return value

        return call

    def record_failure(renewal, error, original=_Renewal.record_failure):
        state.has_failed |= is_transient(error)
        original(renewal, error)

    _Renewal.record_failure = record_failure
    RenewalScheduler._renew = timed(RenewalScheduler._renew)
    JobStore.complete_and_claim = timed(JobStore.complete_and_claim)
    JobStore.complete = timed(JobStore.complete)


def read_pauses(directory, file_name="pauses"):
    """Return the start and the end of each pause, or of each failed call, by PID."""
    pauses = defaultdict(list)
    for path in Path(directory).glob(file_name):
        for line in path.read_text().splitlines():
            pid, *times = map(int, line.split())
            pauses[pid].append(times)
    return pauses


class RecordedAttempt(NamedTuple):
    epoch: int
    pid: int
    started_ms: int
    endings: set


def check_counted_attempts(query, directory, killed_pids, *, spared=()):
    """Yield a violation for each job that has more counted attempts than causes.

    `spared` has the name and epoch of attempts for which a kill is no cause.
    """
    pauses, outages = read_pauses(directory), read_pauses(directory, "outages")
    attempts_by_job = defaultdict(dict)
    for name, epoch, worker, kind, time_ms in query(LIST_EVENTS):
        attempts = attempts_by_job[name]
        if kind in STARTING_KINDS:
            attempts[epoch] = RecordedAttempt(epoch, int(worker.rpartition(":")[2]), time_ms, set())
        elif kind in ENDING_KINDS and epoch in attempts:
            attempts[epoch].endings.add(kind)

    def has_cause(name, attempt, ended_ms):
        if attempt.endings & {*COUNTED_KINDS, "requeued"}:
            return "requeued" not in attempt.endings
        was_taken_over = "rejected" in attempt.endings and ended_ms < math.inf
        delays = pauses[attempt.pid] + (outages[attempt.pid] if was_taken_over else [])
        if any(attempt.started_ms <= end and start <= ended_ms for start, end in delays):
            return True
        # A worker that has lost the reply to its claim, and then the job, records no ending.
        has_failed = any(start <= attempt.started_ms <= end for start, end in outages[attempt.pid])
        if has_failed and not attempt.endings and ended_ms < math.inf:
            return True
        was_killed = attempt.pid in killed_pids and not attempt.endings
        return was_killed and (name, attempt.epoch) not in spared

    for name, count in query(LIST_COUNTS):
        attempts = list(attempts_by_job[name].values())
        ends = [*(attempt.started_ms for attempt in attempts[1:]), math.inf]
        causes = sum(has_cause(name, *each) for each in zip(attempts, ends, strict=False))
        if count > causes:
            yield f"attempt counted without a cause: {name!r} has {count}, for {attempts}"
