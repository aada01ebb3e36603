"""Validate the path of an output file."""

import errno
import os
import re
import stat
from contextlib import suppress
from typing import Final

from leases import is_mounted

MAX_FILE_NAME_BYTES: Final = 230  # the staging directory's longer name must fit in 255
# Reserved characters, a trailing dot or space (which Windows drops), and device names.
INVALID_ON_WINDOWS: Final = (
    r'(?i)[\x00-\x1f<>:"|?*]|[. ]$|^(CON|CONIN\$|CONOUT\$|PRN|AUX|NUL|(COM|LPT)[1-9¹²³]) *(\.|$)'
)

WAL_MAGIC: Final = b"\x37\x7f\x06\x82", b"\x37\x7f\x06\x83"  # the start of a SQLite WAL

# Matches the start of a URL. One slash is enough, because `pathlib` turns "s3://" into "s3:/". The
# scheme needs two characters, because a single letter is a Windows drive.
URL_SCHEME: Final = r"([A-Za-z][A-Za-z0-9+.-]+):[/\\]"


def to_local_path(output: str | os.PathLike[str], argument: str) -> str:
    """Return a path as text, and refuse a URL. Errors refer to it as `argument`."""
    # Use `str` here, because `os.fspath` can make a cloud library's path object download the file.
    url = re.match(URL_SCHEME, str(output))
    if url and not os.path.isdir(url[0]):
        raise ValueError(
            f"{argument} must be a file on this machine, not a URL ({url[1]}://...); "
            "for a bucket or a git branch, see docs/guides/files.md"
        )
    path = os.fspath(output)
    if not isinstance(path, str):
        raise TypeError(f"{argument} must be a str or a path of str, not {type(path).__name__}")
    return path


def resolve_target(output: str | os.PathLike[str], argument: str) -> str:
    """Return the real path of a file that can be replaced. Errors refer to it as `argument`."""
    path = to_local_path(output, argument)
    if not os.path.basename(path):
        raise ValueError(f"{argument} must name a file: {path!r}")
    check_windows_path(path)
    with suppress(FileNotFoundError):
        # Use the path as given, because the target of /dev/stdout may have no real path.
        if not stat.S_ISREG(os.stat(path).st_mode):
            raise ValueError(f"{argument} must be a regular file: {path!r}")
    real = os.path.realpath(path)
    check_directory(os.path.dirname(real))
    if len(os.fsencode(os.path.basename(real))) > MAX_FILE_NAME_BYTES:
        raise ValueError(
            f"{argument} must have a name of at most {MAX_FILE_NAME_BYTES} bytes: {path!r}"
        )
    if is_mounted(real):
        problem = "is a mount point and cannot be replaced; mount its directory instead"
        raise ValueError(f"{argument} {problem}: {path!r}")
    return real


def check_windows_path(path: str) -> None:
    """On Windows, raise ValueError if a component of `path` is not a valid file name."""
    if os.name == "nt":
        for part in re.split(r"[\\/]", os.path.splitdrive(path)[1]):
            if part not in (".", "..") and re.search(INVALID_ON_WINDOWS, part):
                raise ValueError(f"{part!r} is not a valid file name on Windows: {path!r}")


def check_directory(directory: str) -> None:
    """Raise FileNotFoundError unless `directory` exists."""
    if not os.path.isdir(directory):
        raise FileNotFoundError(errno.ENOENT, "no such directory", directory)


def describe_wal(*paths: str | os.PathLike[str]) -> str:
    """Return an error message if one of the files has a non-empty SQLite WAL, and otherwise "".

    The WAL can contain commits that the database file lacks, so that file must not be published or
    replaced by itself.
    """
    for path in paths:
        if _is_wal(wal := f"{path}-wal"):
            return (
                f"SQLite keeps a part of the database in {wal!r}; close all its connections, "
                "or run PRAGMA wal_checkpoint(TRUNCATE)"
            )
    return ""


def _is_wal(path: str) -> bool:
    """Return whether a file starts with a WAL's header. An unrelated file can be named `*-wal` too.

    Closing a file drops all of this process's POSIX locks on it. That is harmless here, because
    SQLite takes no lock on a WAL file.
    """
    with suppress(FileNotFoundError):
        if os.path.isfile(path):
            with open(path, "rb") as file:
                return file.read(4) in WAL_MAGIC
    return False
