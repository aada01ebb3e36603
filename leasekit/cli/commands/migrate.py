"""`leases migrate`: bring the queue's tables to this release's version."""

from collections.abc import Sequence
from functools import partial
from typing import Final

from leasekit.backends.base import Session
from leasekit.backends.retry import retry_briefly
from leasekit.backends.urls import locate
from leasekit.cli.exits import CommandError, ExitStatus, usage_errors
from leasekit.cli.options import Options, create_parser
from leasekit.errors import ServerBusy
from leasekit.records import migrations
from leasekit.records.events.recorder import recorder_for
from leasekit.records.schema import VERSION

DESCRIPTION: Final = """\
Migrate the queue's tables to this release's version, or create them if they are
missing. First stop the workers and producers, and make a backup: earlier
releases cannot use the queue afterwards. The migration is one transaction, so
an interruption changes nothing. On PostgreSQL, run it as the tables' owner."""
BUSY_ADVICE: Final = (
    "nothing was changed: end any open transaction that has used the queue, or wait for another "
    "migration, and try again"
)
EPILOG: Final = """\
exit status:
    0  the queue has this release's version
    2  invalid arguments
  125  nothing was changed: a job or a running step has an unexpired lease, a
       later release has migrated the queue, or a database error occurred"""


def migrate(argv: Sequence[str]) -> int:
    """Run `leases migrate` and return its exit status."""
    parser = create_parser("migrate", "[--db PATH]", DESCRIPTION, EPILOG)
    options = parser.parse_args(argv, Options())
    with usage_errors():
        backend = locate(options.db)
    version = backend.call(_migrate)
    if version == migrations.NO_QUEUE:
        options.note(f"created the queue, with schema version {VERSION}")
    elif version == VERSION:
        options.note(f"the queue already has schema version {VERSION}")
    else:
        options.note(f"migrated the queue from schema version {version} to {VERSION}")
    return 0


def _migrate(session: Session) -> int:
    try:
        version = retry_briefly(partial(migrations.migrate, session))
    except ServerBusy as error:
        raise CommandError(ExitStatus.FAILED, f"{error}; {BUSY_ADVICE}") from None
    retry_briefly(partial(recorder_for, session))  # creates the history's tables, for a GRANT
    return version
