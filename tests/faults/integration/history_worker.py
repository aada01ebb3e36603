"""Queue workers and holders that misbehave on purpose, and record what they see in a journal."""

import logging
import os
import random
import signal
import sys
import threading
import time
from contextlib import closing, contextmanager, suppress
from enum import Enum, auto
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple
from unittest import mock

from leasekit import NotPerformed, hold, work
from leasekit.backends.base import BUSY_TIMEOUT_SECONDS
from leasekit.backends.urls import locate
from tests.faults.integration.effect_pool import TTL_SECONDS
from tests.faults.integration.effect_worker import CONCURRENCY, NO_BACKOFF, STEP, EffectWorker, Kind
from tests.faults.integration.history_journal import Journal, name_error
from tests.support.commands import ROOT, patched_leases

LIMIT_SECONDS: Final = 1.0
LINGER_SECONDS: Final = 0.3  # long enough for a signal or a cancellation to hit the attempt
ONCE_PERIOD_SECONDS: Final = 0.5  # holders compete for a new `once` name this often
ATTEMPTS: Final = 3
RECURRING_NAMES: Final = "recurring/plain", "recurring/file"
# The behaviors of an attempt, and their weights. `Handler.run` defines them.
PLAIN_BEHAVIORS: Final = {"succeed": 12, "linger": 4, "fail": 4, "doomed": 2, "overrun": 1}
BEHAVIORS: Final = {**PLAIN_BEHAVIORS, "effect": 6, "decline": 2, "doubt": 2}

# The counterpart of `Handler.run` for `leases work`, without effects.
SCRIPT: Final = f"""
note() {{
    printf '["%s", {{"name": "%s", "epoch": %s%s}}]\\n' "$1" "$LEASE_NAME" "$LEASE_EPOCH" "$2" \\
        >> "$JOURNAL"
}}
note began
case "$LEASE_NAME:$LEASE_EPOCH" in
    */doomed:* | */fail:1) note ended ', "error": "PlannedFailure", "is_lost": false'; exit 3;;
    */overrun:1) exec sleep 600;;
    */linger:*) sleep {LINGER_SECONDS};;
esac
printf '"%s %s"' "${{JOURNAL##*/}}" "$LEASE_EPOCH" > "$LEASE_RESULT"
note ended ', "error": null, "is_lost": false'
"""
SHELL_PATCH: Final = f"""{NO_BACKOFF}
import os, pathlib
from tests.faults.integration.history_journal import Journal
Journal(pathlib.Path(os.environ["JOURNAL"]).parent).observe_database_errors()"""


class PlannedFailure(Exception):
    """The error of an attempt that is meant to fail."""


class HolderKind(Enum):
    """Complements `Kind`, whose members are all queue workers."""

    HOLDER = auto()


class HistoryPlan(NamedTuple):
    """What one process does."""

    number: int
    kind: Kind | HolderKind
    seed: int
    folder: Path  # contains the log, the output files and the directory `journals`
    environment: dict[str, str]  # additional variables
    only: str = ""  # a queue to drain or a name to hold once, instead of running until SIGTERM
    behavior: str = "effect"  # of that hold
    limit_seconds: float | None = LIMIT_SECONDS
    crash_after: int = 0  # the number of the commit after which the process kills itself


class HistoryWorker(EffectWorker):
    """The test's side of a process."""

    def __init__(self, plan):
        super().__init__(plan, _main)
        self.journal = Journal(plan.folder / "journals", self.pid)


class Handler:
    """The work of a job or a hold."""

    def __init__(self, journal):
        self._journal = journal

    def run_job(self, held):
        """Behave as the last part of the name says. Some faults occur only in the first epoch."""
        behavior = held.name.rpartition("/")[2]
        is_retry = held.epoch > 1 and behavior in ("fail", "overrun", "hang")
        return self.run(held, "succeed" if is_retry else behavior)

    def run(self, held, behavior):
        with self._record(held):
            if behavior in ("fail", "doomed"):
                raise PlannedFailure(behavior)
            if behavior == "overrun":
                held.lost.wait()
            if behavior == "hang":
                _hang()
            if behavior == "linger":
                time.sleep(LINGER_SECONDS)
            if behavior in ("effect", "decline", "doubt"):
                held.effect(STEP, partial(self._call, held, behavior))
            if held.output:
                held.output.write_text(str(held.epoch))
        return f"{self._journal.worker} {held.epoch}"

    def _call(self, held, behavior, key):
        self._journal.write("called", name=held.name, epoch=held.epoch)
        if held.epoch == 1 and behavior != "effect":
            raise NotPerformed(behavior) if behavior == "decline" else PlannedFailure(behavior)
        return key

    @contextmanager
    def _record(self, held):
        write = partial(self._journal.write, name=held.name, epoch=held.epoch)
        write("began")
        try:
            yield
        except BaseException as error:  # a worker raises SystemExit in a stuck handler
            write("ended", error=name_error(error), is_lost=held.lost.is_set())
            raise
        write("ended", error=None, is_lost=held.lost.is_set())


def hold_and_record(journal, name, behavior, **options):
    """Hold a name, and record what `hold` returned or raised."""
    held = error = None
    lost_reply_count = journal.lost_reply_count
    try:
        with hold(name, **options) as held:
            Handler(journal).run(held, behavior)
    except Exception as raised:
        error = raised
    journal.write(
        "left",
        name=name,
        epoch=held.epoch if held else None,
        error=name_error(error),
        is_lost=bool(held and held.lost.is_set()),
        has_lost_reply=journal.lost_reply_count > lost_reply_count,
    )


def choose_behavior(rng, weights):
    return rng.choices(list(weights), list(weights.values()))[0]


def _hang():
    """Never return, even if the worker interrupts the handler."""
    while True:
        with suppress(SystemExit):
            threading.Event().wait()


def _main(plan):
    os.setsid()
    os.environ.update(plan.environment)
    with (plan.folder / "log").open("a") as log:
        os.dup2(log.fileno(), sys.stderr.fileno())
    journal = Journal(plan.folder / "journals")
    slots = CONCURRENCY if plan.kind is Kind.THREADS else 1
    journal.write("process", name=plan.kind.name, slots=slots)
    if plan.kind is Kind.SHELL:
        _exec_shell_worker(plan, journal)
    logging.disable()
    journal.observe_database_errors()
    if plan.crash_after:
        _crash_after_commit(plan.crash_after, journal)
    options = {"ttl": TTL_SECONDS, "limit": plan.limit_seconds}
    if plan.kind is not HolderKind.HOLDER:
        options |= {"queue": plan.only} if plan.only else {"forever": True}
        with mock.patch("leasekit.records.jobs.transitions.backoff_ms", return_value=1):
            work(Handler(journal).run_job, concurrency=slots, attempts=ATTEMPTS, **options)
    elif plan.only:
        hold_and_record(journal, plan.only, plan.behavior, once=True, **options)
    else:
        _compete(plan, journal, options)


def _compete(plan, journal, options):
    """Hold the same few names as the other holders, until the file `stop` exists."""
    rng = random.Random(f"{plan.seed}/{plan.number}")
    while not (plan.folder / "stop").exists():
        once = rng.random() < 0.5
        period = int(time.time() / ONCE_PERIOD_SECONDS)
        name = f"once/{period}/{rng.choice(['plain', 'file'])}"
        name = name if once else rng.choice(RECURRING_NAMES)
        output = plan.folder / name.replace("/", "-") if name.endswith("file") else None
        behavior = choose_behavior(rng, BEHAVIORS if once else PLAIN_BEHAVIORS)
        wait = rng.choice([0, 2 * TTL_SECONDS])
        hold_and_record(journal, name, behavior, once=once, output=output, wait=wait, **options)
        time.sleep(rng.uniform(0, 0.03))


def _exec_shell_worker(plan, journal):
    options = f"--attempts={ATTEMPTS}", f"--ttl={TTL_SECONDS}", f"--limit={LIMIT_SECONDS}"
    argv = [*patched_leases(SHELL_PATCH), "work", "--forever", *options, "--", "sh", "-c", SCRIPT]
    variables = {"PYTHONPATH": ROOT, "TMPDIR": plan.folder, "JOURNAL": journal.path}
    os.execve(argv[0], argv, {**os.environ, **variables})


def _crash_after_commit(number, journal):
    """Make the process kill itself as soon as it has committed that many transactions."""
    with closing(locate(None).session(BUSY_TIMEOUT_SECONDS)) as session:
        session_class = type(session)
    transaction = session_class.transaction
    count = 0

    @contextmanager
    def counted_transaction(*arguments):
        nonlocal count
        with transaction(*arguments) as opened:
            yield opened
        count += 1
        if count == number:
            journal.write("killed")
            os.kill(os.getpid(), signal.SIGKILL)

    session_class.transaction = counted_transaction
