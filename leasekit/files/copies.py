"""Manage the working copies of an edit, their base versions, and unpublished changes."""

from __future__ import annotations

import errno
import os
import shutil
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from hashlib import sha256
from pathlib import Path
from typing import IO, Final

from leasekit.files.publish import list_staging_dirs
from leasekit.files.swap import EMPTY, OPEN, content

if sys.platform != "win32":  # which has no `edit`, but the rest of the kit
    from fcntl import LOCK_EX, LOCK_NB, LOCK_SH, LOCK_UN, flock

SIGN: Final = ".gitignore"  # in a place, and locked while somebody works there
MOST, MONTH = 10, 30 * 86400  # of what was not published; more stay for so many seconds


def hide(folder: str | Path) -> IO[bytes]:
    """Make a folder that Git ignores. It is in use until `leave` is given what is returned.

    Whatever is started meanwhile may outlive this process, and keeps it in use.
    """
    os.makedirs(folder, 0o700, exist_ok=True)
    sign = open(os.path.join(folder, SIGN), "wb", buffering=0)  # noqa: SIM115  # until the end
    os.set_inheritable(sign.fileno(), True)
    with suppress(OSError):  # where there are no locks, nobody clears anything away
        flock(sign, LOCK_EX)
    sign.write(b"*\n")
    return sign


def leave(sign: IO[bytes]) -> None:
    """Let others clear a folder away, also while something goes on that was started there."""
    with suppress(OSError), sign:
        flock(sign, LOCK_UN)


@contextmanager
def in_use(copy: Path) -> Iterator[None]:
    """Keep others from clearing a copy away that was left, if it is one."""
    sign = copy.parent / SIGN
    with open(sign if sign.exists() else os.devnull, "rb") as used:
        flock(used, LOCK_SH)
        yield


def begun_of(copy: Path, file: str) -> Path:
    """Return where there is what a copy began as, if it was begun from this very file."""
    whose = sha256(os.fsencode(file)).hexdigest()[:8]
    return copy.with_name(f".{copy.name}.begun") / whose / os.path.basename(file)


def start(copy: Path, file: str) -> Path:
    """Make a copy of a file for nobody else to read, and another of what it begins as.

    Return the path of the second. Raise FileExistsError if there is a copy already.
    """
    begun = begun_of(copy, file)
    os.close(os.open(copy, os.O_CREAT | os.O_EXCL, 0o600))
    try:
        shutil.rmtree(begun.parents[1], ignore_errors=True)  # of a copy that was removed
        hide(begun.parents[1]).close()
        begun.parent.mkdir()
        with suppress(FileNotFoundError):  # none counts as empty
            shutil.copyfile(file, copy)
        shutil.copyfile(copy, begun)
        begun.chmod(0o400)
    except BaseException:
        shutil.rmtree(begun.parents[1], ignore_errors=True)
        copy.unlink()
        raise
    return begun


def mark_redundant(copy: Path, file: str) -> None:
    """Record that the file has had this copy's content, so `unpublished` never reports it."""
    begun = begun_of(copy, file)
    directory = begun.parent.with_name("published")  # counts as a second base version
    with suppress(OSError):  # at worst, later edits report the copy
        directory.mkdir()
        shutil.copyfile(copy, directory / begun.name)


def unpublished(place: str, file: str) -> dict[bytes, Path]:
    """Return what is in a place, and neither in the file nor what a copy began as.

    Raise BlockingIOError if somebody has some of it open to write.
    """
    paths = [path for path in Path(place).rglob("*") if path.name != SIGN]
    found = {path: content(path, alone=True) for path in sorted(paths, reverse=True)}
    if OPEN in found.values():
        raise BlockingIOError(errno.EAGAIN, "a copy is open for writing", place)
    begun = {path for path in paths if path.parents[1].suffix == ".begun"}
    known = {b"", EMPTY, content(file)}
    known |= {found[path] for path in begun if path.name == os.path.basename(file)}  # no merge's
    return {has: path for path, has in found.items() if has not in known and path not in begun}


def left_over(file: str, *, keep: Path | None = None) -> list[Path]:
    """Return what nobody has published, from the newest; clear away the rest.

    Equal ones stay once, and more than ten for a month. The copy `keep` is never removed.
    """
    left = dict[bytes, Path]()
    for place in sorted(list_staging_dirs(file, "edit"), reverse=True):
        with suppress(OSError):
            if SIGN not in (names := os.listdir(place)) and names:
                hide(place).close()  # an editor that did not wait has made it anew, to save there
            with open(os.path.join(place, SIGN), "r+b") as sign:  # as NFS wants it
                flock(sign, LOCK_EX | LOCK_NB)  # or somebody works there
                if not sign.read():  # it is being made
                    continue
                found = unpublished(place, file)
                is_old = len(left) >= MOST and os.path.getmtime(place) < time.time() - MONTH
                is_kept = keep is not None and keep.parent == Path(place)
                if not is_kept and (is_old or found.keys() <= left.keys()):
                    shutil.rmtree(place)
                else:
                    left |= found
    return [*left.values()]
