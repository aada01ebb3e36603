"""`leases check`: look for damage without modifying the database."""

import os
from collections.abc import Sequence
from typing import Final

from leasekit.backends.urls import locate_existing
from leasekit.cli.display.messages import configure_output
from leasekit.cli.exits import ExitStatus, usage_errors
from leasekit.cli.options import Options, create_parser
from leasekit.cli.recovery.integrity import CheckFinding, check_database
from leasekit.util.shell import format_command, quote
from leasekit.util.text import escape_unprintable
from leases import describe_shared_mount

EPILOG: Final = """\
exit status:
    0  no damage found
    1  damage found; the recovery steps are printed
    2  invalid arguments
  125  not checked: the database is missing, empty, locked or unreachable

A lost write can leave no trace. If any of versions 0.3.0 through 0.7.0 wrote to
a SQLite database, stop the workers and run `leases reconcile` once, even if the
check passes."""
HARD_LINK: Final = (
    "the database has another hard link: if a process also opens it by that name, it can be "
    "corrupted and grant an epoch twice"
)
REBUILD_STEPS: Final = """
To recover:
  1. Stop all workers, including suspended ones.
  2. Copy the readable rows to a new file; unreadable rows are lost:
       cd {directory}
       leases salvage --db {file} new.db
     Or use the backup at the path $BACKUP; everything recorded after it is lost:
       leases check --db "$BACKUP" && cp -p "$BACKUP" new.db
  3. If that succeeded, move the damaged files aside and install the new one:
       old=$(mktemp -d damaged.XXXXXX) && mv {file} "$old"
       mv {file}-wal {file}-shm {file}-journal "$old" 2>/dev/null
       mv new.db {file}
  4. Raise the epochs above any that were lost, and check again:
       leases reconcile --db {file} && leases check --db {file}
  5. Make a new backup, add any missing jobs, and restart the workers.
Work whose completion was lost can run again. See docs/operations/backup-and-restore.md."""
RECONCILE_STEPS: Final = """
To recover:
  1. Stop all workers, including suspended ones.
  2. Raise the epochs, and check again:
       {reconcile} && {check}
  3. Make a new backup and restart the workers.
Work whose completion was lost can run again. See docs/operations/backup-and-restore.md."""


def check(argv: Sequence[str]) -> int:
    """Run `leases check` and return its exit status."""
    description = "Check the database for damage. Read-only; workers can keep running."
    options = create_parser("check", "[--db PATH]", description, EPILOG).parse_args(argv, Options())
    with usage_errors():
        backend = locate_existing(options.db)
    if not backend.is_server:
        if risk := describe_shared_mount(os.path.realpath(backend.address)):
            options.note(f"note: {risk}")
        if os.stat(backend.address).st_nlink > 1:
            options.note(f"note: {HARD_LINK}")
    report = check_database(backend)
    configure_output(errors="backslashreplace")
    _print_problems("damaged", report.damage)
    if not options.quiet:
        _print_problems("note", report.notes)
    if report.damage:
        if report.corruption:
            directory, file = os.path.split(os.path.realpath(backend.address))
            print(REBUILD_STEPS.format(directory=quote(directory), file=quote(f"./{file}")))
        else:
            commands = {
                each: format_command(each, db=options.db) for each in ("reconcile", "check")
            }
            print(RECONCILE_STEPS.format_map(commands))
        return ExitStatus.CHECK_FAILED
    if not options.quiet:
        print("ok: no damage found")
    return 0


def _print_problems(label: str, problems: Sequence[CheckFinding]) -> None:
    for problem in problems:
        print(f"{label}: {problem.summary}")
        for example in problem.examples:
            print(f"  {escape_unprintable(example)}")
