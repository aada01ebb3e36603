"""`leases backup`: copy a SQLite database, even while it is in use."""

from __future__ import annotations

import os
import sqlite3
import stat
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path
from typing import Final

from leasekit.backends.sqlite import SIDECAR_SUFFIXES, database_files
from leasekit.backends.urls import existing, locate
from leasekit.cli.exits import CommandError, ExitStatus, arguments
from leasekit.cli.integrity import check_file
from leasekit.cli.options import Options, parser
from leasekit.errors import Taken
from leasekit.lease.hold import hold
from leases import LeaseLost

DESCRIPTION: Final = """\
Copy a SQLite database to FILE. Workers can keep running. Both the database and
the copy are checked for damage before FILE is replaced atomically.

For PostgreSQL, use pg_dump. To restore a backup, see
docs/operations/backup-and-restore.md."""
EPILOG: Final = """\
exit status:
    0  the backup was written
    2  invalid arguments, or FILE is the database itself
   75  another worker, such as another backup, holds the lease on FILE
   76  the lease on FILE was lost; this backup was discarded
  125  the database is missing, damaged, locked or not SQLite, or FILE cannot
       be replaced

example:
  leases backup copy.db"""


class BackupOptions(Options):
    """The arguments of `leases backup`."""

    file: str


def backup(words: Sequence[str]) -> int:
    """Do `leases backup`, and return its exit status."""
    made = parser("backup", "[--db PATH] FILE", DESCRIPTION, EPILOG)
    made.add_argument(
        "file",
        metavar="FILE",
        help="backup file; if it exists, it must be empty or a SQLite database that is not in use",
    )
    options = made.parse_args(words, BackupOptions())
    with arguments():
        database = locate(options.db)
    if database.is_server:
        told = f"backup supports only SQLite; use pg_dump for {database.address!r}"
        raise CommandError(ExitStatus.FAILED, told)
    existing(options.db)
    _check_target(options.file, database.address)
    # Taking the lease writes to the database, which could spread corruption or make a truncated
    # file look like a new database. So check the source first, as well as the copy afterwards.
    _require_undamaged(database.address, repr(database.address))
    # A backup that was stopped last night must not replace today's: its file is leased, too.
    with arguments():
        holding = hold(f"backup to {options.file}", output=options.file, db=database.address)
    try:
        with holding as held:
            _copy(database.address, held.output)
    except Taken as taken:
        raise CommandError(ExitStatus.TAKEN, str(taken)) from None
    except LeaseLost:
        told = f"lost the lease on {options.file!r}; this backup was discarded"
        raise CommandError(ExitStatus.LOST, told) from None
    return 0


def _check_target(file: str, database: str) -> None:
    """Refuse to replace what is no backup: the database itself, another in use, a document."""
    real = os.path.realpath(file)
    if real in database_files(database) or (
        os.path.exists(real) and os.path.samefile(real, database)
    ):
        raise CommandError(ExitStatus.USAGE, f"{file!r} is the database itself")
    for ending in SIDECAR_SUFFIXES:
        if os.path.lexists(real + ending):
            told = f"refusing to overwrite {file!r}: it has a {ending} file and may be in use"
            raise CommandError(ExitStatus.FAILED, told)
    if os.path.isfile(real) and os.path.getsize(real):
        with open(real, "rb") as old:
            if old.read(16) != b"SQLite format 3\0":
                raise CommandError(
                    ExitStatus.FAILED, f"refusing to overwrite {file!r}: not a SQLite database"
                )


def _copy(database: str, file: Path) -> None:
    """Copy a database as it is at one moment, and make sure that the copy is sound."""
    file.touch()
    file.chmod(stat.S_IMODE(os.stat(database).st_mode))  # as secret as the database is
    with closing(sqlite3.connect(database)) as source, closing(sqlite3.connect(file)) as copy:
        source.backup(copy)
    _require_undamaged(str(file), f"the copy of {database!r}")


def _require_undamaged(path: str, description: str) -> None:
    if damage := check_file(path).damage:
        message = f"no backup was written: {description} is damaged ({damage[0].summary})"
        raise CommandError(
            ExitStatus.FAILED, f"{message}; run `leases check` for the recovery steps"
        )
