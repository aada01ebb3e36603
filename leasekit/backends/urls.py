"""Select the database from the `db` argument or the LEASES_DB environment variable."""

import errno
import os
import re
from typing import Final
lazy import urllib.parse

from leasekit.backends.base import Backend
from leasekit.backends.handle import Database, DatabaseArgument
from leasekit.backends.retry import retry_briefly
from leasekit.backends.sqlite.backend import SQLiteBackend
from leasekit.util.redaction import redact_url
from leases import (
    PASSWORD_PATTERN,
    LeasesError,
    check_new_file_name,
    expand_home,
    is_connection_string,
)

DB_VARIABLE: Final = "LEASES_DB"
POSTGRES_URL: Final = r"postgres(ql)?(:|\+\w+://)"
SQLITE_URL: Final = r"sqlite(\+pysqlite|\+aiosqlite)?://"
MEMORY_URI: Final = r"file:(:memory:(\?|$)|.*[?&](mode=memory|vfs=memdb)(&|$))"
IN_MEMORY: Final = "must name a file: workers cannot share an in-memory database"
# These configure SQLAlchemy's own connections, and do not affect which file is opened.
IGNORED_SQLITE_OPTIONS: Final = frozenset(
    ("cached_statements", "check_same_thread", "detect_types", "isolation_level", "timeout")
)


def locate(db: DatabaseArgument = None) -> Backend:
    """Return the backend for `db`, or for $LEASES_DB if `db` is None.

    Raise ValueError if neither is set. There is no default, because workers that resolved it to
    different databases would not exclude each other.
    """
    if isinstance(db, Database):
        return db._backend
    source = DB_VARIABLE if db is None else "db"
    if db is None:
        db = os.environ.get(DB_VARIABLE, "")
        if not db:
            raise ValueError(
                f"no database specified: use --db (db= in Python) or set {DB_VARIABLE}"
            )
    if not isinstance(db, str | bytes) and not hasattr(db, "__fspath__"):
        raise TypeError(
            f"db must be a path, a URL or a handle from leasekit.connect, not {type(db).__name__}; "
            "to add a job on a connection of your own, use leasekit.sql.add"
        )
    address = os.fspath(db)
    if not isinstance(address, str):
        raise TypeError(f"db must be a str or a path of str, not {type(address).__name__}")
    if not address:
        raise ValueError("db must not be empty")
    if re.match(POSTGRES_URL, address):
        try:
            from leasekit.backends.postgres.backend import PostgresBackend
        except ImportError:
            raise LeasesError(
                "a postgresql:// database requires psycopg: pip install 'psycopg[binary]>=3.3.6'"
            ) from None

        return PostgresBackend(address)
    # No message quotes the value: in a malformed one, a password could be anywhere.
    if re.match(SQLITE_URL, address):
        path = _sqlite_path(source, address)
    else:
        _check_path(source, address)
        # The variable must mean the same file in every working directory.
        path = os.path.expanduser(address) if source == DB_VARIABLE else expand_home(address)
    if path == ":memory:":
        raise ValueError(f"{source} {IN_MEMORY}")
    if source == DB_VARIABLE and not os.path.isabs(path):
        examples = "/data/jobs.db, ~/jobs.db or sqlite:////data/jobs.db"
        has_syntax = path.startswith(('"', "'", "\ufeff"))
        advice = "; remove the quotes or the byte order mark from its value" if has_syntax else ""
        raise ValueError(f"{DB_VARIABLE} must be an absolute path, such as {examples}{advice}")
    check_new_file_name(path)
    return SQLiteBackend(os.path.abspath(path))


def check_command_line(db: str) -> None:
    """Raise ValueError if a `--db` value contains a password, which `ps` would show."""
    if "://" in db:
        has_password = redact_url(db) != db
    else:
        has_password = is_connection_string(db) and bool(re.search(f"{PASSWORD_PATTERN}|:.+@", db))
    if has_password and not os.path.isfile(db):  # `locate` explains how to open such a file
        raise ValueError(
            "a password on the command line is visible to other users: put the URL in "
            f"{DB_VARIABLE}, or use postgresql://USER@HOST/DATABASE with PGPASSWORD or ~/.pgpass"
        )


def _check_path(source: str, path: str) -> None:
    """Raise ValueError if a path is really a URL or connection string."""
    if "://" in path or is_connection_string(path):
        if re.match(MEMORY_URI, path):
            raise ValueError(f"{source} {IN_MEMORY}")
        message = (
            f"{source} looks like an unsupported URL or connection string: use "
            "postgresql://USER@HOST:5432/DATABASE, sqlite:///PATH or a file path"
        )
        if os.path.isfile(path):
            message += "; to open the existing local file of that name, use its absolute path"
        raise ValueError(message)


def _sqlite_path(source: str, url: str) -> str:
    """Return the path in a SQLite URL, as SQLAlchemy 2.1 reads it."""
    location, _, query = url.partition("://")[2].partition("?")
    host, _, encoded = location.partition("/")
    if host:
        forms = "sqlite:///relative.db or sqlite:////absolute/path.db"
        raise ValueError(f"{source}: a SQLite URL has no host; use {forms}")
    if urllib.parse.parse_qs(query).keys() - IGNORED_SQLITE_OPTIONS:
        if re.match(MEMORY_URI, f"{encoded}?{query}"):
            raise ValueError(f"{source} {IN_MEMORY}")
        raise ValueError(f"{source}: unsupported option in the SQLite URL; use sqlite:///PATH")
    path = urllib.parse.unquote(encoded)
    _check_path(source, path)
    if path != encoded and os.path.exists(encoded):  # the file that SQLAlchemy 2.0 opens
        raise ValueError(f"{source}: the % in the SQLite URL is ambiguous; use a file path")
    return path or ":memory:"


def locate_pooled(db: DatabaseArgument = None) -> Backend:
    """Like `locate`, but use the open connections of a `Database`. This suits short calls."""
    return db._pool if isinstance(db, Database) else locate(db)


def locate_existing(db: DatabaseArgument = None) -> Backend:
    """Like `locate_pooled`, but raise FileNotFoundError if the database does not exist.

    Otherwise a mistyped path would look like an empty database.
    """
    backend = locate_pooled(db)
    retry_briefly(lambda: require_existing(backend))
    return backend


def require_existing(backend: Backend) -> None:
    """Raise FileNotFoundError if the database does not exist."""
    if not backend.exists():
        missing = "database has no lease tables" if backend.is_server else "no such database"
        raise FileNotFoundError(errno.ENOENT, missing, backend.address)
