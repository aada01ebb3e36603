"""Test a job's handler: run it once, retry it, or pause and kill its worker at every line.

    from leasekit.testing import check_replay, explore, run_job

    def test_invoice():
        assert run_job(send_invoice, payload={"id": 7}) == "sent"

    def test_retry_replays_the_invoice():
        check_replay(send_invoice, payload={"id": 7})

    def test_invoice_survives_pauses_and_crashes():
        explore(send_invoice, payload={"id": 7}, setup=create_shop, observe=read_payments)

All three use the queue's own worker, take functions and coroutine functions, and work with any
test runner. They also take a task: `payload` then maps its parameters to their arguments, and its
attempts, limit and hook do not apply. `reset` empties a database that several tests share.
"""

import os
import warnings
from collections.abc import Callable
from contextlib import ExitStack, suppress
from datetime import timedelta
from inspect import iscoroutinefunction
from typing import Any

from leasekit.backends.handle import Database, DatabaseArgument
from leasekit.backends.pool import close_handles
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate
from leasekit.errors import GiveUp, JobConflict, Retry
from leasekit.queue.api import add
from leasekit.queue.results import result
from leasekit.queue.status import status
from leasekit.queue.worker.dispatch import is_task
from leasekit.records.jobs.store import JobStore
from leasekit.testing.exploration import WARNINGS, Summary, Violation, explore_subject
from leasekit.testing.replay import check_retry
from leasekit.testing.schedule import Subject, temporary_database
from leasekit.testing.single_attempt import attempt_settings, run_attempt
from leasekit.testing.states import read_files
from leasekit.testing.tracing import UserCode
from leasekit.util.callables import check_function
from leases import to_seconds
lazy from leasekit.queue.tasks.calls import new_handler

__all__ = ["Summary", "Violation", "check_replay", "explore", "reset", "run_job"]


def run_job(
    handler: Callable[..., object],
    *,
    name: str = "job",
    payload: object = None,
    output: str | os.PathLike[str] | None = None,
    db: DatabaseArgument = None,
) -> Any:
    """Make one attempt at a job in this process, and return the job's stored result.

    The function adds the job unless it exists, and runs no other job. After a failure, a call with
    the same `name` and `db` makes the next attempt at once, so recorded steps are replayed. The
    attempts never run out. If the job is already done, the handler is not called.

    Args:
        handler: Called with a `Held`, on the calling thread. A coroutine function runs on a new
            event loop, which is on another thread if the caller's already has one.
        name: Name of the job.
        payload: The job's input. With `None`, an existing job keeps its own.
        output: Path pattern of the output file, which must contain `{name}`, as in `work`.
        db: Database path, URL or handle. The default is a temporary database, which `LEASES_DB`
            names during the call.

    Returns:
        What the handler returned, decoded from JSON.

    Raises:
        Exception: What the handler raised, including `Retry` and `GiveUp`, or else why the attempt
            failed: for example, `FileNotFoundError` if nothing was written to `held.output`, or
            `RuntimeError` if the handler returned while the outcome of an effect was unknown.
        ResultUnavailable: The job is done, but its result cannot be stored.
        JobFailed: The job had been given up or cancelled.
        JobUnfinished: The job was already unknown, or another worker is running it.
        JobConflict: The job exists with a different payload.
    """
    __tracebackhide__ = True  # for pytest
    check_function("handler", handler)
    with ExitStack() as cleanup:
        if db is None:
            db = cleanup.enter_context(temporary_database())
        settings = attempt_settings(output, db)
        _add_unless_queued(name, payload, db)
        if error := run_attempt(_to_handler(handler), name, settings).error:
            raise error
        return result(name, db=db)


def check_replay(
    handler: Callable[..., object],
    *,
    then: Callable[..., object] | None = None,
    name: str = "job",
    payload: object = None,
) -> None:
    """Run a handler to its end, discard that success, and check that a retry only replays.

    This finds a step or a prompt that differs between attempts, even with a scripted model. All
    attempts run as in `run_job`, with a temporary database. The replay rule waits for at most a
    second.

    To find a loop that skips or reorders its items, the function also ends an attempt between two
    calls that act, and starts the handler again, as it does after `Retry`. That happens up to ten
    times. Each call still acts once.

    The retry runs nothing inside a saved LangGraph node or a recorded call. Therefore test a graph
    without its saver, and a sub-agent directly.

    Args:
        handler: A function or coroutine function that takes a `Held`.
        then: The handler of the retry, such as that of the next release. The default is `handler`.
        name: Name of the job.
        payload: The job's input.

    Raises:
        Violation: A retry failed, or recorded a new call or a model's new reply. The message
            names the JSON paths in which the first changed request differs, without their values.
        Exception: Why an attempt failed before the handler had reached its end, as in `run_job`.
    """
    __tracebackhide__ = True  # for pytest
    then = handler if then is None else then
    check_function("handler", handler)
    check_function("then", then)
    with temporary_database() as db:
        add(name, payload=payload, db=db)
        check_retry(_to_handler(handler), _to_handler(then), name, db)


def _to_handler(handler: Any) -> Any:
    """Return a handler as it is, or the one for a task, whose arguments are then the payload."""
    return new_handler(handler._definition) if is_task(handler) else handler


def _add_unless_queued(name: str, payload: object, db: DatabaseArgument) -> None:
    """Add the job, or accept an existing one in any queue."""
    with suppress(JobConflict):
        add(name, payload=payload, db=db)
        return
    if payload is not None:
        add(name, payload=payload, queue=status(name, db=db).jobs[0].queue or "", db=db)


def reset(db: str | os.PathLike[str] | Database) -> None:
    """Remove all jobs and recorded steps from a test's database, and free every name.

    Call this function after each test, once its workers have stopped. It does what `forget` does,
    for every name in any state: the names get new operation IDs, so `record_once` and effects run
    again. Any remaining holder loses its lease. Epochs, fences and the history stay. A database
    that does not exist is not created.

    Check that `db` names the test's database. pytest-django switches to that only if a selected
    test uses it, so an autouse fixture can empty the real queue.

    Args:
        db: Database path, URL or handle. There is no default, because `LEASES_DB` may name a real
            queue. The connections of every handle and `Tasks` to it are closed, so that the test
            runner can drop the database.

    Raises:
        TypeError: `db` is `None`.
    """
    if db is None:
        raise TypeError("reset() deletes every job, so it requires an explicit database")
    backend = locate(db)
    close_handles(backend.address)
    if retry_briefly(backend.exists):
        backend.call(lambda session: retry_briefly(lambda: JobStore(session).reset()))


def explore(
    handler: Callable[..., object],
    *,
    name: str = "job",
    payload: object = None,
    output: str | os.PathLike[str] | None = None,
    setup: Callable[[], object] | None = None,
    observe: Callable[[], object] | None = None,
    check: Callable[[Any], object] | None = None,
    expect: type[Retry] | type[GiveUp] | None = None,
    timeout: float | timedelta = 30.0,
) -> Summary:
    """Pause and kill a real worker at each line of a handler, and check what the job leaves behind.

    The function first runs the job undisturbed. For each line that your code executed, and for the
    return of the handler and of each effect's function, it then runs two *schedules*. In one,
    worker A is paused there, its lease expires, worker B runs the job, and A resumes. In the other,
    A is killed there, and B runs the job.

    **The handler really runs, many times**, so use fakes for external services. A pass is not a
    proof: it covers one fault per schedule, between lines, for this payload.

    The workers are forked, so the function requires POSIX. Each schedule has a new working
    directory and a new lease database, which `LEASES_DB` names. The calling process switches to
    both, so its other threads must not depend on them meanwhile.

    Args:
        handler: A function or coroutine function that takes a `Held`.
        name: Name of the job.
        payload: The job's input.
        output: Path pattern of the output file, which must contain `{name}`, as in `work`.
        setup: Called in this process at the start of each schedule. It must create or reset
            everything that the handler changes.
        observe: Called in this process, and returns the state that matters, as plain data. The
            default maps the path of each file in the working directory to its text or bytes, except
            for SQLite databases.
        check: Called with the final state of each schedule, even if the job is unknown. It rejects
            the state by raising an exception or by returning `False`.
        expect: `Retry` or `GiveUp`, if the job should end in that exception. Such an ending then
            takes the place of "done" in every rule.
        timeout: Seconds after which a worker counts as hung. The replay rule waits for at most a
            tenth of that.

    Returns:
        A `Summary`. The function also issues a `UserWarning` if two undisturbed runs differ, if the
        job changes nothing, if a stale worker rewrites a file with the same content, or if a fault
        changes the job's result, its number of recorded steps, or the rows of a SQLite file that
        the default `observe` skips.

    Raises:
        Violation: The state changed after B had completed the job; or the job is done and the state
            differs from the undisturbed run; or `observe` or `check` failed; or the job ended
            neither done nor unknown.
        ValueError: Two successive calls of `observe` returned unequal values.
        NotImplementedError: The system is not POSIX.
    """
    __tracebackhide__ = True  # for pytest
    if os.name != "posix":
        raise NotImplementedError("explore requires fork() and SIGSTOP; on Windows, use run_job")
    check_function("handler", handler)
    for argument, function in ("setup", setup), ("observe", observe), ("check", check):
        if function is not None:
            check_function(argument, function)
            if iscoroutinefunction(function):
                raise TypeError(
                    f"{argument} must not be a coroutine function; use asyncio.run in it"
                )
    if not (expect is None or (isinstance(expect, type) and issubclass(expect, (Retry, GiveUp)))):
        raise TypeError(f"expect must be the class Retry or GiveUp, not {expect!r}")
    if not (timeout_seconds := to_seconds("timeout", timeout)):
        raise ValueError("timeout must be more than 0")
    subject = Subject(
        handler=_to_handler(handler),
        name=name,
        payload=payload,
        output=output,
        setup=setup or (lambda: None),
        observe=observe or read_files,
        check=check,
        expect=expect,
        timeout_seconds=timeout_seconds,
        user_code=UserCode(handler),
    )
    outcome = explore_subject(subject)
    if isinstance(outcome, str):
        raise Violation(outcome)
    for note in outcome.notes:
        if note in WARNINGS:  # few tests read the summary
            warnings.warn(note, stacklevel=2)
    return outcome
