"""`leases reconcile`: raise the epochs after a restore, to fence off earlier workers."""

from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from functools import partial
from typing import Final, cast

import leases
from leasekit.backends.base import (
    BUSY_TIMEOUT_SECONDS,
    FILE_SCHEME,
    Backend,
    Row,
    Session,
    worker_id,
)
from leasekit.backends.retry import DATABASE_ERRORS, retry_briefly
from leasekit.backends.urls import locate_existing
from leasekit.cli.display.messages import describe_error, print_message
from leasekit.cli.exits import CommandError, ExitStatus, usage_errors
from leasekit.cli.options import Options, create_parser
from leasekit.cli.recovery.integrity import NoLeaseTables, check_file, lost_attempts, select_jobs
from leasekit.records.events.logger import log_event
from leasekit.records.events.model import NO_EPOCH, WHOLE_DATABASE, NewEvent
from leasekit.records.events.recorder import record_separately
from leasekit.records.jobs import report_sql
from leasekit.records.leases.statements import RAISE_FLOOR
from leasekit.records.steps import sql as step_sql
from leasekit.util.shell import format_command
from leases import Leases, Sink

DESCRIPTION: Final = """\
Fence off all earlier workers after a restore or a lost write. This ends the
lease of every name that is not done, and raises its epoch and fence to the
Unix time in milliseconds, so that lost epochs are not granted again. New names
of holds and jobs start there too. It does not recover lost data.
An effect whose intent was lost can be repeated, so it lists unfinished jobs.

Stop the workers first, and make a new backup afterwards. See
docs/operations/backup-and-restore.md."""
EPILOG: Final = """\
exit status:
    0  the database was reconciled; the output lists names that need attention
    2  invalid arguments
  125  the database is missing, corrupt, locked or unreachable"""

LIST_UNRELEASED: Final = """
SELECT resource, epoch, owner FROM lease WHERE deadline > 0 AND result IS NULL ORDER BY resource
"""
REPAIRED_MESSAGES: Final = {
    "lease": "{!r}: lease epoch {} was below the fence; both are now {}",
    "fence": "{!r}: fence {} was below the lease epoch; both are now {}",
}
UNRESOLVED_MESSAGES: Final = {
    "value": "{!r}: recorded as done, but its value is missing from the sink; verify the work",
    "exhausted": "{!r}: not reconciled: the epoch would overflow; use a new name",
}
LOST_INTENTS: Final = """\
If the database lost recent writes, it may have lost the intents of effects,
which can then be performed a second time. Before a job or `run --once` that
uses effects runs again, check with its receivers, and cancel it if necessary.
This includes work that was added after the backup."""
NEXT_STEPS: Final = "Earlier workers are fenced off. Make a new backup, then restart the workers."


class ReconcileOptions(Options):
    """The arguments of `leases reconcile`."""

    margin: int | None


class _Retrying:
    """Applies `retry_briefly` to each call of a table."""

    def __init__(self, table: Leases | Sink) -> None:
        self._table = table

    def __getattr__(self, name: str) -> Callable[..., object]:
        method = getattr(self._table, name)
        return lambda *args, **kwargs: retry_briefly(partial(method, *args, **kwargs))


def reconcile(argv: Sequence[str]) -> int:
    """Run `leases reconcile` and return its exit status."""
    parser = create_parser(
        "reconcile", "[--db PATH] [-v] [--margin N]", DESCRIPTION, EPILOG, has_events=True
    )
    parser.add_argument(
        "--margin",
        type=int,
        metavar="N",
        help="skip N epochs instead, and let new names start at 1; N must exceed the number that "
        "any one name has used since the backup, including the margins of earlier runs",
    )
    options = parser.parse_args(argv, ReconcileOptions())
    with usage_errors():
        backend = locate_existing(options.db)
        if options.margin is not None:
            leases.check_int("margin", options.margin, 1)
    if not backend.is_server:
        _refuse_corrupt_file(backend.address)
    session = retry_briefly(lambda: backend.session(BUSY_TIMEOUT_SECONDS))
    with closing(session), usage_errors():
        table, sink = session.leases, session.sink
        if backend.is_server:  # continue after a restart, instead of starting again
            table, sink = cast(Leases, _Retrying(table)), cast(Sink, _Retrying(sink))
        (revoked,) = retry_briefly(lambda: session.read((LIST_UNRELEASED, {}))).results
        # The library does not read the queue.
        for name, epoch in retry_briefly(lambda: lost_attempts(backend)):
            table.advance(name, epoch)
        # The tables cannot retry an iteration over their rows. Starting again is safe then, because
        # all rows are read before the first write. A failing write uses up this timeout too.
        findings = retry_briefly(lambda: leases.reconcile(table, sink, margin=options.margin))
        if options.margin is None:
            retry_briefly(partial(_raise_floor, session))
        _record(session, revoked, options.margin)
    messages = UNRESOLVED_MESSAGES if options.quiet else UNRESOLVED_MESSAGES | REPAIRED_MESSAGES
    for name, kind, found, expected in findings:
        if kind in messages:
            print(messages[kind].format(name, found, expected))
    _warn_of_lost_intents(backend, quiet=options.quiet)
    if not options.quiet:
        print(NEXT_STEPS)
    return 0


def _raise_floor(session: Session) -> None:
    with session.transaction() as transaction:
        transaction.execute(RAISE_FLOOR, {})


def _record(session: Session, revoked: list[Row], margin: int | None) -> None:
    """Record the events afterwards, because `leases.reconcile` commits on its own."""
    operator = worker_id()
    detail = f"raised the epochs by {margin}" if margin else "raised the epochs to the current time"
    events = [NewEvent(WHOLE_DATABASE, NO_EPOCH, operator, "reconciled", detail)]
    events += (
        NewEvent(name, epoch, operator, "reconciled", f"revoked the lease of {owner}")
        for name, epoch, owner in revoked
        if not name.startswith(FILE_SCHEME)
    )
    for event in events:
        log_event(event)
    try:
        retry_briefly(lambda: record_separately(session, events))
    except DATABASE_ERRORS as error:
        print_message(f"warning: the history was not updated: {describe_error(error)}")


def _warn_of_lost_intents(backend: Backend, *, quiet: bool) -> None:
    """List the unfinished work. An empty effect table proves nothing, but satisfies --quiet."""

    def select(template: str) -> list[Row]:
        return retry_briefly(partial(select_jobs, backend, template))

    has_effects = select(step_sql.HAS_EFFECT_TABLE) and select(step_sql.HAS_EFFECTS)
    if quiet and not has_effects:
        return
    rows = select(report_sql.LIST_UNFINISHED_JOBS)
    if has_effects:
        rows += select(report_sql.LIST_UNFINISHED_WITH_EFFECTS)
    print(LOST_INTENTS)
    for (name,) in sorted(set(rows)):
        print(f"{name!r}: unfinished; its effects may be repeated")


def _refuse_corrupt_file(path: str) -> None:
    """Fail on a corrupt file, in which reads can miss rows and writes can spread the damage."""
    with suppress(NoLeaseTables):
        if check_file(path).corruption:
            message = f"refusing to reconcile {path!r}: the file is corrupt"
            command = format_command("check", db=path)
            raise CommandError(
                ExitStatus.FAILED, f"{message}; for the recovery steps, run: {command}"
            )
