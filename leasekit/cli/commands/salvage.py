"""`leases salvage`: copy the readable rows of a corrupt SQLite database to a new file.

VACUUM and the backup API preserve some kinds of corruption, and the `.recover` command of the
sqlite3 shell does not work in every build. This command reinserts each row instead, which
rebuilds the indexes and enforces the constraints.
"""

from __future__ import annotations

import os
import sqlite3
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from functools import cache, partial
from typing import Any, Final

from leasekit.backends.base import OLD_QUEUE_TABLE, QUEUE_TABLE
from leasekit.backends.sqlite import connect, database_files
from leasekit.backends.storage_risks import describe_mount
from leasekit.backends.urls import locate, locate_existing
from leasekit.cli.display.messages import print_message
from leasekit.cli.display.shell import format_command
from leasekit.cli.exits import CommandError, ExitStatus, usage_errors
from leasekit.cli.options import Options, create_parser
from leasekit.cli.recovery.hidden_damage import has_erased_text, has_misplaced_version
from leasekit.cli.recovery.integrity import MAX_EXAMPLES, is_corruption, shorten
from leasekit.cli.recovery.sqlite_pages import GET_ROOT_PAGE, PageReader
from leasekit.events.sql import EVENT_TABLE
from leasekit.jobs.schema import (
    EFFECT_TABLE,
    GENERATION_TABLE,
    GET_VERSION,
    VERSION_TABLE,
    check_version,
)
from leasekit.jobs.sql import EFFECT_VERSION, LIST_DONE_WITHOUT_JOB, MARK_LOST_RESULTS, ROW_VERSION
from leasekit.output.permissions import copy_permissions
from leases import FULL_FSYNC

DESCRIPTION: Final = """\
Copy the readable rows of a corrupt SQLite database to a new FILE. The original
is not modified. Stop the workers first, and run `leases reconcile` on FILE
before they use it. `leases check` prints all the recovery steps."""
EPILOG: Final = """\
exit status:
    0  FILE was written; unreadable and invalid rows are missing from it
    2  invalid arguments, or FILE is the database itself
  125  the database is missing, empty or not SQLite, or its schema is
       unreadable, or FILE exists or cannot be written

example:
  leases salvage --db jobs.db new.db"""

SCHEMA: Final = "SELECT type, name, sql FROM sqlite_master WHERE name NOT GLOB 'sqlite_*'"
OBJECT_KINDS: Final = "table", "index", "view", "trigger"
# A corrupt table can contain several versions of a row. For each of our tables: its key, and an
# expression that is greatest for the latest version.
ROW_VERSIONS: Final = {
    "lease": ("resource", "({0}.epoch, {0}.result IS NOT NULL)"),
    "sink": ("resource", "({0}.fence, {0}.epoch, {0}.seq)"),
    QUEUE_TABLE: ("name", ROW_VERSION),
    OLD_QUEUE_TABLE: ("name", ROW_VERSION),
    EFFECT_TABLE: ("name, step", EFFECT_VERSION),
}
# Our other tables in which a row is useless once its name is erased.
NAMED_TABLES: Final = EVENT_TABLE, GENERATION_TABLE, "leases_fence", "leases_salvaged"
# SQLite's messages for the failures that a file's content does not cause. A garbled schema can have
# almost any other one, and `sqlite_errorcode` requires Python 3.11.
STORAGE_ERRORS: Final = (
    "access permission denied",
    "attempt to write a readonly database",
    "database is locked",
    "database or disk is full",
    "disk I/O error",
    "large file support is disabled",
    "locking protocol",
    "string or blob too big",
    "unable to open",
)
ERASED_RESULT: Final = "the result was erased by damage to the database"
INVALID_TEXT: Final = object()


class SalvageOptions(Options):
    """The arguments of `leases salvage`."""

    file: str


def salvage(argv: Sequence[str]) -> int:
    """Run `leases salvage` and return its exit status."""
    parser = create_parser("salvage", "[--db PATH] FILE", DESCRIPTION, EPILOG)
    parser.add_argument("file", metavar="FILE", help="the new database; must not exist")
    options = parser.parse_args(argv, SalvageOptions())
    with usage_errors():
        if locate(options.db).is_server:
            raise CommandError(ExitStatus.FAILED, "only a SQLite database can be salvaged")
    database = locate_existing(options.db).address
    file = os.path.abspath(options.file)
    if os.path.realpath(file) in database_files(database):
        raise CommandError(ExitStatus.USAGE, f"{options.file!r} is the database itself")
    if not os.path.getsize(database):
        raise CommandError(ExitStatus.FAILED, f"{database!r} is empty; restore a backup")
    os.close(os.open(file, os.O_CREAT | os.O_EXCL | os.O_WRONLY, 0o600))
    try:
        with ExitStack() as cleanup:
            source = cleanup.enter_context(connect(database, "mode=ro"))
            target = cleanup.enter_context(closing(sqlite3.connect(file)))
            read_pages = cache(partial(_open_pages, source, os.path.dirname(file), cleanup))
            _copy_database(source, target, read_pages, options)
        copy_permissions(file, database)
    except BaseException as error:
        os.unlink(file)
        if _is_schema_error(error):
            message = f"the schema of {database!r} is unreadable; restore a backup"
            raise CommandError(ExitStatus.FAILED, message) from None
        raise
    if risk := describe_mount(file):
        print_message(risk)
    command = format_command("reconcile", db=file)
    options.note(f"before workers use {options.file!r}, run: {command}")
    return 0


def _is_schema_error(error: BaseException) -> bool:
    """Return whether a statement that was made from the schema has failed. Bad rows are skipped."""
    if isinstance(error, sqlite3.Error):
        return not _is_storage_error(error)
    return isinstance(error, (ValueError, sqlite3.Warning))  # for invalid UTF-8, a NUL or a `;`


def _is_storage_error(error: sqlite3.Error) -> bool:
    return str(error).startswith(STORAGE_ERRORS)


def _copy_database(
    source: sqlite3.Connection,
    target: sqlite3.Connection,
    read_pages: Callable[[], PageReader],
    options: Options,
) -> None:
    target.execute(FULL_FSYNC)
    source.execute("PRAGMA writable_schema = ON")  # also makes SQLite accept a truncated file
    source.execute("BEGIN")
    schema = _read_schema(source)
    is_version_lost = has_misplaced_version(source, read_pages)
    if not is_version_lost:
        _refuse_newer_queue(source)
    for pragma in "encoding", "user_version", "application_id":
        (value,) = source.execute(f"PRAGMA {pragma}").fetchone()
        target.execute(f"PRAGMA {pragma} = '{value}'")
    (journal_mode,) = source.execute("PRAGMA journal_mode").fetchone()
    source.text_factory = _decode
    target.execute("BEGIN")
    tables = _create_objects(target, schema, "table")
    _create_objects(target, schema, "index")
    if target.execute("SELECT 1 FROM sqlite_master WHERE name = 'sqlite_sequence'").fetchall():
        tables.insert(0, "sqlite_sequence")  # AUTOINCREMENT must not reuse the keys of lost rows
    if is_version_lost and VERSION_TABLE in tables:
        tables.remove(VERSION_TABLE)
        print_message(f"table {VERSION_TABLE!r} has the rows of another table; none was copied")
    for table in tables:
        count = _copy_table(source, target, table, read_pages)
        options.note(f"table {table!r}: {count:,} rows copied")
    if {"lease", QUEUE_TABLE} <= {*tables} and target.execute(LIST_DONE_WITHOUT_JOB).fetchone():
        for statement in MARK_LOST_RESULTS:
            target.execute(statement)
    _create_objects(target, schema, "view")
    _create_objects(target, schema, "trigger")  # last, so that copying fires none
    target.commit()
    # Last, so that no WAL is opened. Apple's SQLite would leave it behind, with another mode.
    target.execute(f"PRAGMA journal_mode = '{journal_mode}'").fetchall()


def _read_schema(source: sqlite3.Connection) -> list[tuple[str, str, str]]:
    """Return each object's kind, name and SQL as text, although damage can change their types."""
    schema = [(str(kind), str(name), str(sql)) for kind, name, sql in source.execute(SCHEMA)]
    for kind, name, _ in schema:
        if kind not in OBJECT_KINDS:
            print_message(f"{shorten(name)!r} was not copied: its entry in the schema is damaged")
    return schema


def _refuse_newer_queue(source: sqlite3.Connection) -> None:
    """Raise SchemaTooNew for a later release's queue, whose rows may need other treatment."""
    try:
        (version,) = source.execute(GET_VERSION).fetchone()
    except sqlite3.DatabaseError:  # the version is absent, or damaged like the rest of the file
        return
    if isinstance(version, int):
        check_version(version)


def _create_objects(
    target: sqlite3.Connection, schema: list[tuple[str, str, str]], kind: str
) -> list[str]:
    """Create the schema objects of one kind, and return the names of those created."""
    created = []
    for name, sql in ((name, sql) for object_kind, name, sql in schema if object_kind == kind):
        if sql.startswith("CREATE VIRTUAL"):
            print_message(f"{kind} {name!r} was not copied: virtual tables are not supported")
            continue
        try:
            target.execute(sql)
            created.append(name)
        except sqlite3.OperationalError as error:
            # It may depend on a function or collation that only the application registers.
            if name in ROW_VERSIONS or not str(error).startswith("no such "):
                raise
            print_message(f"{kind} {name!r} was not copied: {error}")
    return created


def _copy_table(
    source: sqlite3.Connection,
    target: sqlite3.Connection,
    table: str,
    read_pages: Callable[[], PageReader],
) -> int:
    """Copy the valid, readable rows of a table, and return the number of rows in the copy."""
    names = [name for (name,) in target.execute("SELECT name FROM pragma_table_info(?)", (table,))]
    if table == OLD_QUEUE_TABLE and "name" not in names:
        return 0  # the empty table that a migration leaves under this name
    if table in (QUEUE_TABLE, OLD_QUEUE_TABLE):
        names = names[1:]  # renumber: after a lost write, two jobs can have the same number
    columns = ", ".join(map(_quote, names))
    placeholders = ", ".join("?" * len(names))
    insert = f"INSERT OR ABORT INTO {_quote(table)} ({columns}) VALUES ({placeholders})"
    if table in ROW_VERSIONS:
        key, version = ROW_VERSIONS[table]
        assignments = ", ".join(f"{name} = excluded.{name}" for name in map(_quote, names))
        insert += f" ON CONFLICT ({key}) DO UPDATE SET {assignments}"
        insert += f" WHERE {version.format('excluded')} > {version.format(table)}"
    skipped = 0
    erased_names = list[str]()
    for row in _readable_rows(source, table, names, read_pages):
        if not _is_valid(table, names, row):
            skipped += 1
            continue
        # Such a row is kept, because an effect without its row would be repeated.
        is_erased = table in ROW_VERSIONS and has_erased_text(row)
        if is_erased:
            row = _without_erased_result(dict(zip(names, row, strict=True)))
        if not _try_insert(target, insert, row):
            skipped += 1
        elif is_erased:
            erased_names.append(row[0])
    if skipped:
        print_message(f"table {table!r}: {skipped:,} invalid rows skipped")
    if erased_names:
        _report_erased(table, erased_names)
    return int(target.execute(f"SELECT count(*) FROM {_quote(table)}").fetchone()[0])


def _try_insert(target: sqlite3.Connection, insert: str, row: tuple[Any, ...]) -> bool:
    """Insert a row. Return False if a constraint or an index's expression rejects it."""
    try:
        target.execute(insert, row)
    except (sqlite3.IntegrityError, sqlite3.OperationalError) as error:
        if _is_storage_error(error):
            raise
        target.executemany(insert, [])  # fails too if the cause is a garbled schema
        return False
    return True


def _is_valid(table: str, columns: list[str], row: tuple[Any, ...]) -> bool:
    """Return whether a row's text can be decoded and, in our tables, its name is intact."""
    if INVALID_TEXT in row:
        return False
    if table in NAMED_TABLES and "name" in columns:
        return not has_erased_text([row[columns.index("name")]])
    return table not in ROW_VERSIONS or _is_name(row[0])


def _without_erased_result(row: dict[str, Any]) -> tuple[Any, ...]:
    """Mark the erased result of a job or a step as missing, so that the usual remedies apply."""
    if "result_error" in row and has_erased_text([row.get("result")]):
        row = {**row, "result": None, "result_error": ERASED_RESULT}
    return tuple(row.values())


def _report_erased(table: str, names: list[str]) -> None:
    distinct = list(dict.fromkeys(names))
    listed = ", ".join(repr(shorten(name)) for name in distinct[:MAX_EXAMPLES])
    others = f" and {len(distinct) - MAX_EXAMPLES:,} more" if len(distinct) > MAX_EXAMPLES else ""
    print_message(
        f"table {table!r}: a value of {listed}{others} is partly erased, but its row was kept; "
        "see docs/operations/backup-and-restore.md"
    )


def _readable_rows(
    source: sqlite3.Connection, table: str, names: list[str], read_pages: Callable[[], PageReader]
) -> Iterator[tuple[Any, ...]]:
    """Yield the rows before the first damaged page, and then those on the other intact pages."""
    rowid = _rowid_column(source, table)
    select = f"SELECT {rowid or 'NULL'}, {', '.join(map(_quote, names))} FROM {_quote(table)}"
    copied = set()
    try:
        for key, *values in source.execute(f"{select} NOT INDEXED"):
            copied.add(key)
            yield tuple(values)
        return
    except sqlite3.DatabaseError as error:
        if not is_corruption(error):
            raise
    print_message(f"table {table!r} is partly unreadable; an unknown number of rows is lost")
    (root_page,) = source.execute(GET_ROOT_PAGE, (table,)).fetchone()
    if table == "lease":  # it has no rowids, and a row that is copied twice changes nothing
        yield from (row for row in read_pages().list_records(root_page) if len(row) == len(names))
    elif rowid:
        for key in read_pages().list_rowids(root_page):
            if key in copied:
                continue
            copied.add(key)
            rows = _select_if_intact(source, f"{select} WHERE {rowid} = ?", key)
            if not rows and table == EFFECT_TABLE:  # only a step with `repeat` may lose its row
                with_erased_result = select.replace(_quote("result"), "char(0)")
                query = f"{with_erased_result} WHERE {rowid} = ? AND NOT may_repeat"
                rows = _select_if_intact(source, query, key)
            yield from (tuple(values) for _key, *values in rows)


def _select_if_intact(source: sqlite3.Connection, query: str, rowid: int) -> list[Any]:
    """Return a query's rows, or none if a long value continues on a damaged page."""
    try:
        return source.execute(query, (rowid,)).fetchall()
    except sqlite3.DatabaseError as error:
        if not is_corruption(error):
            raise
        return []


def _rowid_column(source: sqlite3.Connection, table: str) -> str | None:
    """Return how to select a table's rowid, or None if it has none."""
    try:
        source.execute(f"SELECT _rowid_ FROM {_quote(table)} LIMIT 0")
    except sqlite3.OperationalError as error:
        if not str(error).startswith("no such column"):
            raise
        return None
    return "_rowid_"


def _open_pages(source: sqlite3.Connection, directory: str, cleanup: ExitStack) -> PageReader:
    """Copy the database's pages, including those in its WAL, to a temporary file and open that."""
    scratch = cleanup.enter_context(tempfile.TemporaryDirectory(dir=directory))
    path = os.path.join(scratch, "pages.db")
    with closing(sqlite3.connect(path)) as copy:
        source.backup(copy)
    return PageReader(cleanup.enter_context(open(path, "rb")))


def _decode(data: bytes) -> object:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return INVALID_TEXT


def _is_name(value: object) -> bool:
    return isinstance(value, str) and value != "" and "\0" not in value


def _quote(identifier: str) -> str:
    return '"' + identifier.replace('"', '""') + '"'
