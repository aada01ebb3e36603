"""Publish a file atomically, and prevent stale workers from publishing it.

`rename` is unconditional, and a lock around it is not a fence, because the lock can expire while
its holder is paused. Each holder therefore writes in its own staging directory next to the target,
and publishes by renaming the file out of that directory. A new holder removes the staging
directories of earlier holders, so a stale worker's rename fails because its source is gone.
"""

from __future__ import annotations

import errno
import os
import re
import shutil
import stat
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from leasekit.backends.base import FILE_SCHEME, Backend
from leasekit.backends.sqlite import database_files
from leasekit.files.permissions import copy_permissions
from leasekit.lease.keeper import LeaseKeeper
from leases import LeaseLost, check_name, is_mounted

LONGEST: Final = 230  # bytes of a file's name: beside it stands one of at most 255
GONE: Final = "-"  # ends the name of a place that was taken away, and no other's
TOKEN: Final = re.compile(f"[a-z0-9_]+{GONE}?")  # ends the name of each place
# Reserved characters, a trailing dot or space (which Windows drops), and device names.
INVALID_ON_WINDOWS: Final = (
    r'(?i)[\x00-\x1f<>:"|?*]|[. ]$|^(CON|CONIN\$|CONOUT\$|PRN|AUX|NUL|(COM|LPT)[1-9¹²³]) *(\.|$)'
)
# Windows refuses to replace an open file. On POSIX, a PermissionError is not transient.
RENAME_RETRIES: Final = 20 if os.name == "nt" else 0
RENAME_RETRY_SECONDS: Final = 0.1


class StagedFile:
    """A file that one holder is about to replace.

    A link to it stays a link, and another hard link keeps the old content. Where a file system
    takes A.md for a.md, as macOS does, only one of the two names is to be used.
    """

    called, kind = "output", "leases"  # by its user, and in the name of its place
    kept: LeaseKeeper | None = None  # the file's own lease
    retry_guards: tuple[Callable[[], None], ...] = ()  # each raises if the work must not publish
    _preserved_place = ""  # a staging directory with the only copy of finished work

    def __init__(
        self, output: str | os.PathLike[str], database: Backend | None, *, token: str = ""
    ) -> None:
        self.file, self._name = _resolve(output, self.called), os.path.basename(output)
        self._folder = os.path.dirname(self.file)
        self.place, self._token = "", token
        self._others, self.published = list[str](), False
        # One name, however the path was written.
        path = Path(self.file).as_posix().removeprefix("/")
        self.resource = f"{FILE_SCHEME}{database.machine if database else ''}/{path}"
        check_name(self.called, self.resource)
        if database and self.file in database_files(database.address):
            raise ValueError(f"{self.called} must not be the database itself: {self.file!r}")

    def begin(self, take: Callable[[str], LeaseKeeper]) -> Path:
        """Become the newest holder, and return the path to write to; `take` leases the file."""
        self._take = take
        try:
            for step in STEPS:
                step(self)
        except FileNotFoundError:
            self.check()
            raise
        return self.path

    @property
    def path(self) -> Path:
        """Where the new content is written: under the name by which the file was given."""
        return Path(self.place, self._name)

    def claim(self) -> None:
        """Lease the file."""
        self.kept = self._take(self.resource)
        self.kept.start()

    def make(self) -> None:
        """Make a place that was never anybody else's."""
        self.place = staging_path(self.file, self._token or new_token(), self.kind)
        self._token, self.published = "", False
        os.mkdir(self.place, 0o700)
        copy_permissions(
            self.place, self.file
        )  # tried now, so that what can't be kept shows before the work

    def look(self) -> None:
        """List the places of others, whose lease is over."""
        if self.kept and self.kept.lease.epoch:  # without one, they may be at work
            self._others = [place for place in list_staging_dirs(self.file) if place != self.place]

    def confirm(self) -> None:
        """Make sure that nobody newer has come, whose place could be in the list."""
        if self.kept:
            self.kept.confirm()

    def clear(self) -> None:
        """Take their places away, each in one step, and then what is in them."""
        for place in self._others:
            take_away(place)

    def publish(self) -> None:
        """Replace the file, once and for good on return; raise LeaseLost if the place is gone."""
        if self.published:
            return
        try:
            if not stat.S_ISREG(os.lstat(self.path).st_mode):
                raise ValueError(f"the output is not a regular file: {str(self.path)!r}")
            self.replace()
        except FileNotFoundError:
            self.check()
            told = "nothing was written to held.output"
            raise FileNotFoundError(errno.ENOENT, told, str(self.path)) from None
        self.published = True
        # Now, since nobody comes to clean up behind a run that is done and dies before its end.
        shutil.rmtree(self.place, ignore_errors=True)

    def replace(self) -> None:
        """Replace the file with the output; on failure, keep the output and name it."""
        try:
            with syncing(self.path):
                copy_permissions(self.path, self.file)
            with syncing(self._folder):
                self._rename()
        except OSError as error:
            if not os.path.exists(self.path):  # fenced off, or only the directory sync failed
                raise
            # The path comes first because a job's stored reason is truncated.
            message = f"{self._keep_output()}; could not publish: {error.strerror or error}"
            winerror = getattr(error, "winerror", None)
            raise type(error)(error.errno, message, self.file, winerror) from error

    def _rename(self) -> None:
        """Rename the output over the file, retrying only while the leases are still held."""
        for retries_left in range(RENAME_RETRIES, -1, -1):
            try:
                os.replace(self.path, self.file)
                return
            except PermissionError as error:
                if not retries_left:
                    raise
                time.sleep(RENAME_RETRY_SECONDS)
                try:
                    for guard in (*self.retry_guards, self.confirm):
                        guard()
                except LeaseLost:
                    raise
                except Exception as reason:  # the time limit or a database error: keep the work
                    raise error from reason

    def _keep_output(self) -> str:
        """Save the output where no later holder removes it; return a message with its path."""
        saved = Path(staging_path(self.file, new_token(), "kept"), self._name)
        try:
            saved.parent.mkdir(0o700)
            try:
                os.link(self.path, saved)
            except OSError:
                shutil.copyfile(self.path, saved)
        except OSError:
            shutil.rmtree(saved.parent, ignore_errors=True)
            self.check()
            self._preserved_place = self.place
            return f"output kept at {str(self.path)!r} only until the next attempt"
        return f"output kept at {str(saved)!r}"

    def check(self) -> None:
        """Raise LeaseLost if somebody newer has taken the place away before it was of use."""
        if self.kept and not self.published and not os.path.isdir(self.place):
            _check_folder(self._folder)
            raise self.kept.loss()

    def end(self) -> None:
        """Leave nothing beside the file, and give it back."""
        try:
            if self.place != self._preserved_place:
                shutil.rmtree(self.place, ignore_errors=True)
        finally:
            if self.kept:
                self.kept.release()


# The order is the fence; tests/files/test_publish_interleavings.py searches all that three holders can do to each
# other. Confirming the lease after the others were listed proves that nobody newer is among them.
# And who comes later finds the place, since it was made before.
STEPS: Final = (
    StagedFile.claim,
    StagedFile.make,
    StagedFile.look,
    StagedFile.confirm,
    StagedFile.clear,
)


def new_token() -> str:
    """Return what tells one place from all others, and comes after all that were made before."""
    return f"{time.time_ns() >> 20:011x}{os.urandom(2).hex()}"


def staging_path(file: str, token: str, kind: str = StagedFile.kind) -> str:
    """Return the path of a place beside a file."""
    folder, base = os.path.split(file)
    return os.path.join(folder, f".{base}.{kind}-{token}")


def list_staging_dirs(file: str, kind: str = StagedFile.kind) -> list[str]:
    """Return the places that are beside a file."""
    folder, prefix = os.path.split(staging_path(file, "", kind))
    with os.scandir(folder) as entries:
        return [
            entry.path
            for entry in entries
            if entry.name.startswith(prefix) and TOKEN.fullmatch(entry.name, len(prefix))
            if entry.is_dir(follow_symlinks=False)
        ]


def take_away(place: str) -> None:
    """Take a place away in one step, so that whoever writes there can't publish any more."""
    gone = place.removesuffix(GONE) + GONE  # beside it: a colleague's can be moved there
    with suppress(FileNotFoundError):
        os.rename(place, gone)
    shutil.rmtree(gone, ignore_errors=True)


def check_windows_path(path: str) -> None:
    """On Windows, raise ValueError if a component of `path` is not a valid file name."""
    if os.name == "nt":
        for part in re.split(r"[\\/]", os.path.splitdrive(path)[1]):
            if part not in (".", "..") and re.search(INVALID_ON_WINDOWS, part):
                raise ValueError(f"{part!r} is not a valid file name on Windows: {path!r}")


def _resolve(output: str | os.PathLike[str], called: str) -> str:
    """Return the real path of a file that is to be written; raise an error if it can't be one."""
    path = os.fspath(output)
    if not isinstance(path, str):
        raise TypeError(f"{called} must be a str or a path of str, not {type(path).__name__}")
    if not os.path.basename(path):
        raise ValueError(f"{called} must name a file: {path!r}")
    check_windows_path(path)
    with suppress(FileNotFoundError):
        # Asked by the path as it was given: what /dev/stdout leads to may have no other.
        if not stat.S_ISREG(os.stat(path).st_mode):
            raise ValueError(f"{called} must be a regular file: {path!r}")
    real = os.path.realpath(path)
    _check_folder(os.path.dirname(real))
    if len(os.fsencode(os.path.basename(real))) > LONGEST:
        raise ValueError(f"{called} must have a name of at most {LONGEST} bytes: {path!r}")
    if is_mounted(real):
        told = "is a mount point and cannot be replaced; mount its directory instead"
        raise ValueError(f"{called} {told}: {path!r}")
    return real


def _check_folder(folder: str) -> None:
    if not os.path.isdir(folder):
        raise FileNotFoundError(errno.ENOENT, "no such directory", folder)


@contextmanager
def syncing(path: str | Path) -> Iterator[None]:
    """Sync a file or folder after the block, which may make it unreadable."""
    if os.name == "nt" and os.path.isdir(path):  # there it can't be opened
        yield
        return
    file = os.open(path, os.O_RDWR if os.name == "nt" else os.O_RDONLY)
    try:
        yield
        os.fsync(file)
        _flush_drive_cache(file)
    finally:
        os.close(file)


def _flush_drive_cache(descriptor: int) -> None:
    """On macOS, where fsync stops at the drive's cache, flush it if the file system can."""
    if sys.platform == "darwin":
        from fcntl import F_FULLFSYNC, fcntl

        try:
            fcntl(descriptor, F_FULLFSYNC)
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL):
                raise
