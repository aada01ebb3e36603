"""Run every schedule of a handler, and judge the runs."""

import gc
import os
import sys
from contextlib import suppress
from importlib import import_module
from typing import Final, NamedTuple

from leasekit.testing import report
from leasekit.testing.schedule import FAULTS, RunRecord, Subject, new_schedule
from leasekit.testing.tracing import MAX_VISITS

# Imported on first use, which would be in every worker.
WORKER_MODULES: Final = (
    "leasekit.holds.effects.nested_call",
    "leasekit.agents.tools.wrapper",
    "leasekit.holds.files.publish",
    "leasekit.sql",
    "leasekit.sql.coroutines",
)
MAX_CONFIRMING_RUNS: Final = 5  # undisturbed ones, before a different state counts as a violation

VARYING_STATE_NOTE: Final = (
    "Two undisturbed runs left different states, so repeated or lost work was not checked. Make "
    "setup reset everything, and make observe leave out timestamps and generated IDs."
)
UNCHANGED_STATE_NOTE: Final = (
    "The job did not change the observed state. If it writes to a database, pass observe. If it "
    "calls a fake, make that write to a file: a worker cannot change the test's memory."
)
IDENTICAL_WRITE_NOTE: Final = (
    "Worker A rewrote a file after worker B had completed the job, with the same content. That is "
    "a stale write as soon as the content can differ between attempts; write to held.output."
)
DIFFERENT_ROWS_NOTE: Final = (
    "After a fault, the rows of a SQLite file differed from those of an undisturbed run. The "
    "default observe does not judge databases; pass one that reads the rows that matter."
)
DIFFERENT_RESULT_NOTE: Final = (
    "After a fault, the job's result differed from that of an undisturbed run. A replayed step "
    "does not call its function, so build the result from what held.effect or the tool returns."
)
DIFFERENT_STEPS_NOTE: Final = (
    "After a fault, the job recorded another number of steps than an undisturbed run, so a retry "
    "can act twice. Use repeat=True to record what varies in a step or a prompt."
)
WARNINGS: Final = (
    VARYING_STATE_NOTE,
    UNCHANGED_STATE_NOTE,
    IDENTICAL_WRITE_NOTE,
    DIFFERENT_ROWS_NOTE,
    DIFFERENT_RESULT_NOTE,
    DIFFERENT_STEPS_NOTE,
)
VARYING_RESULT_NOTE: Final = (
    "Two undisturbed runs had different results, so the results after a fault were not compared."
)


class Violation(AssertionError):
    """`explore` or `check_replay` found a run in which the job goes wrong.

    The message describes it.
    """

    __module__ = "leasekit.testing"


class Summary(NamedTuple):
    """What `explore` ran without finding a violation. A named tuple.

    Attributes:
        schedules: The number of schedules that were run, each with one pause or one crash.
        unknown: How many of them left the job `unknown`, which needs a person in production.
        blocked: In how many of them worker B had to wait for A, so that A was resumed early.
        omitted: The number of schedules that were left out, because a line ran more than three
            times or a worker did not reach it again.
        notes: Why a pass may have missed a violation. It is empty if no such reason is known.
    """

    schedules: int
    unknown: int
    blocked: int
    omitted: int
    notes: tuple[str, ...]


def explore_subject(subject: Subject) -> Summary | str:
    """Return the summary, or the report of a violation."""
    for module in WORKER_MODULES:
        import_module(module)
    gc.freeze()  # so that each schedule's garbage collection skips the test's own objects
    try:
        return _explore(subject)
    finally:
        gc.unfreeze()
        _show_progress("")


def _show_progress(text: str) -> None:
    """Replace the current line of a terminal."""
    with suppress(AttributeError, OSError, ValueError):  # the stream is missing or closed
        if sys.stderr.isatty() and os.environ.get("TERM") != "dumb":
            print(f"\r{text}\x1b[K", end="", file=sys.stderr, flush=True)


def _explore(subject: Subject) -> Summary | str:
    reference = _run_undisturbed(subject, is_first=True)
    if not reference.is_as_expected or reference.error or reference.problem:
        return report.describe_failure(reference)

    runs: list[RunRecord] = []
    points = reference.trace().points
    for point in points:
        for fault in FAULTS:
            _show_progress(f"explore: schedule {len(runs) + 1} of {len(FAULTS) * len(points)}")
            with new_schedule(subject) as schedule:
                runs.append(schedule.run_with_fault(fault, point, reference.finished.seconds))
            if runs[-1].problem or report.has_departed(runs[-1]):  # each would take as long
                return report.describe_failure(runs[-1], runs)
    planned_count = len(runs) + len(FAULTS) * reference.trace().omitted_count
    runs = [run for run in runs if run.stack]

    # Last, so that a timestamp has had time to change.
    (expected,) = reference.states
    ended = [run for run in runs if run.is_as_expected and run.states]
    differing = [run for run in ended if run.states[-1] != expected]
    repeats = _repeat_undisturbed(subject, expected, MAX_CONFIRMING_RUNS if differing else 1)
    is_repeatable = repeats[-1].states == [expected]
    if violation := _find_violation(runs, differing if is_repeatable else [], expected):
        return violation

    notes = [] if is_repeatable else [VARYING_STATE_NOTE]
    if _is_initial_state(subject, expected):
        notes.append(UNCHANGED_STATE_NOTE)
    if any(run.has_late_write for run in runs):
        notes.append(IDENTICAL_WRITE_NOTE)
    if any(run.databases != reference.databases for run in ended):
        notes.append(DIFFERENT_ROWS_NOTE)
    if any(run.result != reference.result for run in repeats):
        notes.append(VARYING_RESULT_NOTE)
    elif any(run.result != reference.result for run in ended):
        notes.append(DIFFERENT_RESULT_NOTE)
    step_counts = {run.step_count for run in (reference, *repeats)}
    if len(step_counts) == 1 and any(run.step_count not in step_counts for run in ended):
        notes.append(DIFFERENT_STEPS_NOTE)
    if omitted_count := planned_count - len(runs):
        notes.append(
            f"{omitted_count:,} schedules were left out, because a line ran more than "
            f"{MAX_VISITS} times or a worker did not reach it again."
        )
    return Summary(
        schedules=len(runs),
        unknown=sum(run.job_state == "unknown" for run in runs),
        blocked=sum(run.was_blocked for run in runs),
        omitted=omitted_count,
        notes=tuple(notes),
    )


def _run_undisturbed(subject: Subject, *, is_first: bool) -> RunRecord:
    with new_schedule(subject) as schedule:
        run = schedule.run_undisturbed(is_first=is_first)
        if is_first and run.states and schedule.observe() != run.states[0]:
            raise ValueError(
                "observe returned unequal values although nothing ran in between; it must return "
                f"plain data, such as a list of tuples, not {report.shorten(repr(run.states[0]))}"
            )
    return run


def _repeat_undisturbed(subject: Subject, expected: object, max_count: int) -> list[RunRecord]:
    """Stop at the first run that leaves another state."""
    runs = []
    for _ in range(max_count):
        runs.append(_run_undisturbed(subject, is_first=False))
        if runs[-1].states != [expected]:
            break
    return runs


def _find_violation(runs: list[RunRecord], differing: list[RunRecord], expected: object) -> str:
    """Return the report of the run whose fault is closest to the line that needs a remedy."""
    # The last pause that lets A write is just before the write.
    for run in reversed(runs):
        if len(run.states) == 2 and run.states[0] != run.states[1]:
            return report.describe_stale_write(run, runs)
    # The first fault that repeats a write is just after it. Blocked workers race, so avoid those.
    for run in sorted(differing, key=lambda run: run.was_blocked):
        return report.describe_difference(run, runs, expected)
    for run in sorted(runs, key=lambda run: run.was_blocked):
        if run.error or not (run.is_as_expected or run.job_state == "unknown"):
            return report.describe_failure(run, runs)
    return ""


def _is_initial_state(subject: Subject, state: object) -> bool:
    with new_schedule(subject) as schedule, suppress(Exception):  # it can need the job's files
        return bool(schedule.observe() == state)
    return False
