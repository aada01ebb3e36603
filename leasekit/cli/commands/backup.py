"""`leases backup`: copy a SQLite database, even while it is in use."""

import os
import sqlite3
import stat
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from leasekit.backends.sqlite.backend import (
    SIDECAR_SUFFIXES,
    connect_reader,
    database_files,
    is_database,
)
from leasekit.backends.urls import locate, locate_existing
from leasekit.cli.exits import CommandError, ExitStatus, usage_errors
from leasekit.cli.options import Options, create_parser
from leasekit.cli.recovery.integrity import check_file
from leasekit.errors import Taken
from leasekit.holds.files.publish import StagedFile
from leasekit.holds.hold import hold
from leasekit.util.shell import format_command
from leases import LeaseLost, describe_shared_mount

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


def backup(argv: Sequence[str]) -> int:
    """Run `leases backup` and return its exit status."""
    parser = create_parser("backup", "[--db PATH] FILE", DESCRIPTION, EPILOG)
    parser.add_argument(
        "file",
        metavar="FILE",
        help="backup file; if it exists, it must be empty or a SQLite database that is not in use",
    )
    options = parser.parse_args(argv, BackupOptions())
    with usage_errors():
        backend = locate(options.db)
    if backend.is_server:
        message = f"backup supports only SQLite; use pg_dump for {backend.address!r}"
        raise CommandError(ExitStatus.FAILED, message)
    locate_existing(options.db)
    _check_target(options.file, backend.address)
    # Taking the lease writes to the database, which could spread corruption or make a truncated
    # file look like a new database. So check the source first, as well as the copy afterwards.
    _require_undamaged(backend.address, backend.address)
    is_shared = describe_shared_mount(os.path.realpath(backend.address))
    stage = _stage_without_lease if is_shared else _stage
    try:
        with stage(options.file, backend.address) as output:
            _copy(backend.address, output)
            with suppress(FileNotFoundError):  # the copy gets the permissions of an existing file
                _restrict_permissions(options.file, backend.address)
    except Taken as taken:
        raise CommandError(ExitStatus.TAKEN, str(taken)) from None
    except LeaseLost:
        message = f"lost the lease on {options.file!r}; this backup was discarded"
        raise CommandError(ExitStatus.LOST, message) from None
    return 0


@contextmanager
def _stage(file: str, database: str) -> Iterator[Path]:
    """Lease the file, so that a suspended backup cannot later overwrite a newer one."""
    with usage_errors():
        manager = hold(f"backup to {file}", output=file, db=database)
    with manager as held:
        yield held.output


@contextmanager
def _stage_without_lease(file: str, _database: str) -> Iterator[Path]:
    """Write nothing to a database that another mount may be using."""
    with usage_errors():
        output = StagedFile(file, None)
    try:
        output.stage(None, check_work=lambda: None)
        yield output.path
        output.publish()
    finally:
        output.clean_up()


def _check_target(file: str, database: str) -> None:
    """Refuse to overwrite the database itself, a database in use, or any other kind of file."""
    real_path = os.path.realpath(file)
    if real_path in database_files(database) or (
        os.path.exists(real_path) and os.path.samefile(real_path, database)
    ):
        raise CommandError(ExitStatus.USAGE, f"{file!r} is the database itself")
    for suffix in SIDECAR_SUFFIXES:
        if os.path.lexists(real_path + suffix):
            message = f"refusing to overwrite {file!r}: it has a {suffix} file and may be in use"
            raise CommandError(ExitStatus.FAILED, message)
    if os.path.isfile(real_path) and os.path.getsize(real_path) and not is_database(real_path):
        message = f"refusing to overwrite {file!r}: not a SQLite database"
        raise CommandError(ExitStatus.FAILED, message)


def _copy(database: str, file: Path) -> None:
    """Copy a consistent snapshot of a database, and check the copy for damage."""
    file.touch()
    file.chmod(stat.S_IMODE(os.stat(database).st_mode) & ~stat.S_IRWXO)
    _restrict_permissions(file, database)
    with connect_reader(database, "mode=rw") as source, closing(sqlite3.connect(file)) as copy:
        source.backup(copy)
    _require_undamaged(str(file), database)


def _restrict_permissions(file: str | Path, database: str) -> None:
    """Remove any access that the group and other users have to `file`, but not to the database."""
    target, source = os.stat(file), os.stat(database)
    others = source.st_mode & stat.S_IRWXO
    group = source.st_mode & stat.S_IRWXG if target.st_gid == source.st_gid else others << 3
    if excess := target.st_mode & (stat.S_IRWXG | stat.S_IRWXO) & ~(group | others):
        os.chmod(file, stat.S_IMODE(target.st_mode) & ~excess)


def _require_undamaged(path: str, database: str) -> None:
    if damage := check_file(path).damage:
        description = repr(database) if path == database else f"the copy of {database!r}"
        message = f"no backup was written: {description} is damaged ({damage[0].summary})"
        command = format_command("check", db=database)
        raise CommandError(ExitStatus.FAILED, f"{message}; for the recovery steps, run: {command}")
