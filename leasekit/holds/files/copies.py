"""Manage the working copies of an edit, their base versions, and unpublished changes.

A copy is at the path given to `--begin`, or in a staging directory named `.FILE.edit-TOKEN`. Its
base version, the content that it started from, is stored next to it:

    COPY
    .COPY.begun/.gitignore
    .COPY.begun/HASH/FILE        the base version; HASH identifies the path of FILE
    .COPY.begun/HASH/FILE.old    after a conflict, the original base version
    .COPY.begun/published/FILE   see `mark_redundant`
"""

import errno
import os
import shutil
import stat
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from typing import IO, Final

from leasekit.holds.files.durability import sync_where_possible
from leasekit.holds.files.publish import list_staging_dirs
from leasekit.holds.files.swap import (
    EMPTY_DIGEST,
    NOT_A_FILE,
    OPEN_FOR_WRITING,
    UNREADABLE,
    file_digest,
)
from leases import opened, scoped, suppress_errors

if sys.platform != "win32":  # Windows has no `edit`, but must be able to import this module
    from fcntl import LOCK_EX, LOCK_NB, LOCK_SH, LOCK_UN, flock

LOCK_FILE_NAME: Final = ".gitignore"  # also hides the directory from Git
BASE_SUFFIX: Final = ".begun"
KEEP_NEWEST: Final = 10  # unpublished copies that are kept regardless of their age
RETENTION_SECONDS: Final = 30 * 24 * 60 * 60  # for the other unpublished copies
# An empty directory is removed at this age. A newer one may belong to an edit that is starting.
EMPTY_SECONDS: Final = 24 * 60 * 60


def lock_directory(directory: str | Path) -> IO[bytes]:
    """Create a directory that Git ignores, lock it against pruning, and return the lock file.

    Child processes inherit the lock, so an editor that outlives this process keeps its directory.
    """
    os.makedirs(directory, 0o700, exist_ok=True)
    lock_path = os.path.join(directory, LOCK_FILE_NAME)
    lock_file = open(lock_path, "wb", buffering=0)  # noqa: SIM115  # the caller closes it
    os.set_inheritable(lock_file.fileno(), True)
    with suppress_errors(OSError):  # without lock support, nothing is ever pruned either
        flock(lock_file, LOCK_EX)
    lock_file.write(b"*\n")
    return lock_file


def unlock_directory(lock_file: IO[bytes]) -> None:
    """Allow the directory to be pruned, even if a child process still has the lock file open."""
    with suppress_errors(OSError), lock_file:
        flock(lock_file, LOCK_UN)


@scoped
def in_use(copy: Path) -> Iterator[None]:
    """Protect a copy from pruning during the block, if it is in a staging directory."""
    lock_path = copy.parent / LOCK_FILE_NAME
    with open(lock_path if lock_path.exists() else os.devnull, "rb") as lock_file:
        flock(lock_file, LOCK_SH)
        yield


def base_directory(copy: Path) -> Path:
    """Return the hidden directory that contains a copy's base versions."""
    return copy.with_name(f".{copy.name}{BASE_SUFFIX}")


def base_path(copy: Path, file: str) -> Path:
    """Return the path of a copy's base version, which exists only if it was made from `file`."""
    path_hash = sha256(os.fsencode(file)).hexdigest()[:8]
    return base_directory(copy) / path_hash / os.path.basename(file)


def create(copy: Path, file: str, *, durable: bool = False) -> Path:
    """Create a private copy of `file` and its base version, and return the path of the base.

    Raise FileExistsError if `copy` exists.
    """
    base = base_path(copy, file)
    with opened(copy, os.O_CREAT | os.O_EXCL):
        pass
    try:
        shutil.rmtree(base_directory(copy), ignore_errors=True)  # left by a deleted copy
        lock_directory(base_directory(copy)).close()
        base.parent.mkdir()
        with suppress(FileNotFoundError):  # a missing file counts as empty
            shutil.copyfile(file, copy)
        shutil.copyfile(copy, base)
        base.chmod(0o400)
        if durable:
            sync(copy, file)
    except BaseException:
        shutil.rmtree(base_directory(copy), ignore_errors=True)
        copy.unlink()
        raise
    return base


def sync(copy: Path, file: str) -> None:
    """Make a copy and its base version survive a power cut, because a later merge trusts both."""
    base = base_path(copy, file)
    sync_where_possible(base, base.parent, base_directory(copy), copy, copy.parent)


def remove_if_empty(directory: str) -> None:
    """Remove a directory if it is empty, and ignore any error.

    On NFS, a deleted file stays in its directory until it is closed. `rmtree` therefore cannot
    remove a directory while the lock file is open, and this call finishes the removal afterwards.
    """
    with suppress_errors(OSError):
        os.rmdir(directory)


def mark_redundant(copy: Path, file: str) -> None:
    """Keep later edits from reporting a copy as unpublished, because `file` has had its content."""
    base = base_path(copy, file)
    directory = base.parent.with_name("published")  # counts as a second base version
    with suppress_errors(OSError):  # at worst, later edits report the copy
        directory.mkdir()
        shutil.copyfile(copy, directory / base.name)


def _find_unpublished(directory: str, file: str) -> dict[bytes, Path]:
    """Return the copies in `directory` that have unpublished changes, keyed by their digests.

    Such a copy is not empty, and differs from both `file` and the base versions. A copy that cannot
    be read has the key UNREADABLE. Raise BlockingIOError if a copy is open for writing, and OSError
    if the directory cannot be listed.
    """
    paths = [path for path in _list_tree(Path(directory)) if path.name != LOCK_FILE_NAME]
    digests = {path: file_digest(path, check_writers=True) for path in sorted(paths, reverse=True)}
    if OPEN_FOR_WRITING in digests.values():
        raise BlockingIOError(errno.EAGAIN, "a copy is open for writing", directory)
    base_files = {path for path in paths if path.parents[1].suffix == BASE_SUFFIX}
    known = {NOT_A_FILE, EMPTY_DIGEST, file_digest(file)}
    # Only base versions count as known, not the other files that a merge keeps next to them.
    known |= {digests[path] for path in base_files if path.name == os.path.basename(file)}
    known.discard(UNREADABLE)
    return {
        digest: path
        for path, digest in digests.items()
        if digest not in known and path not in base_files
    }


def _list_tree(directory: Path) -> Iterator[Path]:
    """Yield every path under `directory`. Unlike `rglob`, raise OSError if a listing fails."""
    for path in directory.iterdir():
        yield path
        if stat.S_ISDIR(path.lstat().st_mode):
            yield from _list_tree(path)


def prune_unpublished(file: str, *, keep: Path | None = None) -> list[Path]:
    """Remove obsolete staging directories, and return the unpublished copies, newest first.

    Of identical copies, only the newest is kept. Copies beyond the KEEP_NEWEST newest are removed
    after RETENTION_SECONDS. Directories that are in use are skipped. The copy `keep` is never
    removed, and neither is a copy that cannot be read.
    """
    kept = dict[bytes, Path]()
    for directory in sorted(list_staging_dirs(file, "edit"), reverse=True):
        with suppress_errors(OSError):
            names = os.listdir(directory)
            if not names:
                if _is_older(directory, EMPTY_SECONDS):
                    os.rmdir(directory)
                continue
            if LOCK_FILE_NAME not in names:
                # A detached editor has recreated the directory to save its buffer.
                lock_directory(directory).close()
            # On NFS, an exclusive lock requires write access.
            with open(os.path.join(directory, LOCK_FILE_NAME), "r+b") as lock_file:
                flock(lock_file, LOCK_EX | LOCK_NB)  # fails if the directory is in use
                if not lock_file.read():  # its creator has not locked it yet
                    continue
                versions = _find_unpublished(directory, file)
                if unreadable := versions.pop(UNREADABLE, None):
                    versions[bytes(unreadable)] = unreadable  # by path: the content is unknown
                is_old = len(kept) >= KEEP_NEWEST and _is_older(directory, RETENTION_SECONDS)
                is_kept = unreadable or (keep is not None and keep.parent == Path(directory))
                if not is_kept and (is_old or versions.keys() <= kept.keys()):
                    shutil.rmtree(directory, ignore_errors=True)
                else:
                    kept |= versions
            remove_if_empty(directory)
    return [*kept.values()]


def _is_older(directory: str, seconds: float) -> bool:
    return os.path.getmtime(directory) < time.time() - seconds
