"""Publish a file atomically, and prevent stale workers from publishing it.

`rename` is unconditional, and a lock around it is not a fence, because the lock can expire while
its holder is paused. Each holder therefore publishes by renaming the file out of a directory of its
own, next to the target. A new holder removes the directories of earlier holders, so a stale
worker's rename fails because its source is gone.

The work writes in a *staging directory*. That alone is no fence, because stale work can create the
directory again after its successor has removed it:

    held.output.parent.mkdir(exist_ok=True)
    held.output.write_text(report)

The file therefore passes through a second directory, the *fence directory*, which only this module
creates. The two have names of the same form, so that one listing finds both. A name must never be
reused, so it contains the time and random bits.

Before the work starts, a holder does the following:

1. Claim the file's lease.
2. Create its two directories.
3. List those of other holders.
4. Confirm that it still holds the lease, which proves that no listed directory is a newer holder's.
5. Atomically move each listed directory away, and delete it.
"""

import errno
import os
import re
import shutil
import stat
import sys
import time
import weakref
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from leasekit.backends.base import FILE_SCHEME, Backend
from leasekit.backends.retry import DATABASE_ERRORS, retry_briefly
from leasekit.backends.sqlite.backend import database_files
from leasekit.errors import mark_final
from leasekit.holds.files.durability import syncing
from leasekit.holds.files.listing import STAGING_KIND, StagingIndex
from leasekit.holds.files.paths import check_directory, describe_wal, resolve_target
from leasekit.holds.files.permissions import copy_permissions
from leasekit.holds.lease_client import LeaseClient
from leasekit.records.events.logger import get_logger
from leasekit.util.text import abbreviate
from leases import O_PATH, LeaseLost, check_name, raise_if_interrupt, suppress_errors

# A staging directory is named .FILE.KIND-TOKEN, with a suffix while it is being removed.
REMOVED_SUFFIX: Final = "-"
TOKEN_PATTERN: Final = re.compile(f"[a-z0-9_]+{REMOVED_SUFFIX}?")
TOKEN_LENGTH: Final = 15  # a longer token would lower MAX_FILE_NAME_BYTES
TOKEN_DIGITS: Final = "0123456789abcdefghijklmnopqrstuvwxyz"
TOKEN_RANDOM_BITS: Final = 35  # the remaining digits hold the time until the year 2183
FENCE_SUFFIX: Final = "_"  # replaces the last digit of the token
# Windows refuses to replace an open file. On POSIX, a PermissionError is not transient.
RENAME_RETRIES: Final = 20 if os.name == "nt" else 0
RENAME_RETRY_SECONDS: Final = 0.1
# Files that NFS, FUSE and macOS create by themselves. They may be left beside the output.
SYSTEM_FILE: Final = r"\.(nfs|fuse_hidden)[0-9a-fA-F]+|\._.*|\.DS_Store"


class StagedFile:
    """An output file that one holder stages, publishes and cleans up, in that order.

    A symbolic link to the file stays a link, and other hard links keep the old content. On a
    case-insensitive file system, all workers must spell the name alike.

    Attributes:
        file: Real path of the target.
        resource: Name of the target's lease, which does not depend on how the path was written.
        client: The client of that lease, or None for an edit without a database.
        index: If set, it finds earlier holders without listing a large folder every time.
        staging_dir: The private directory in which the work writes.
        published: Whether the target has been replaced.
        warn: Reports a problem that does not fail the work.
    """

    argument_name = "output"  # in error messages
    staging_kind = STAGING_KIND
    warn: Callable[[str], object] = staticmethod(lambda text: get_logger().warning("%s", text))

    def __init__(
        self, output: str | os.PathLike[str], backend: Backend | None, *, token: str = ""
    ) -> None:
        self.file = resolve_target(output, self.argument_name)
        host = backend.local_host if backend else ""
        self.resource = f"{FILE_SCHEME}{host}/{Path(self.file).as_posix().removeprefix('/')}"
        check_name(self.argument_name, self.resource)
        if backend and self.file in database_files(backend.address):
            raise ValueError(f"{self.argument_name} must not be the database itself: {self.file!r}")
        self.client: LeaseClient | None = None
        self.index: StagingIndex | None = None
        self.staging_dir = ""
        self.published = False
        self._has_database = backend is not None
        self._name = os.path.basename(output)
        self._directory = os.path.dirname(self.file)
        self._token = token  # chosen in advance by the queue, which stores the staging path
        self._check_work: Callable[[], None] = lambda: None
        self._fence_dir = ""
        self._fence_descriptor: int | None = None
        self._close_fence: Callable[[], object] = lambda: None
        self._source = Path()  # `path`, until publishing has moved the output to `_fence_dir`
        self._file_version: tuple[int, int] | None = None  # of the target, before the work began
        self._earlier_dirs: list[str] = []
        self._preserved_dir = ""  # the directory with the only copy of finished work

    @property
    def path(self) -> Path:
        """The path that the work writes to. It has the file name that the caller gave."""
        return Path(self.staging_dir, self._name)

    def published_name(self) -> str:
        """Return the file's name if this holder has replaced it, and otherwise an empty string."""
        return self._name if self.published else ""

    def stage(self, client: LeaseClient | None, *, check_work: Callable[[], None]) -> None:
        """Create the staging directory, and fence off all earlier holders of the file.

        `check_work` must raise an exception if the work may no longer publish.
        """
        self.client = client
        self._check_work = check_work
        try:
            for step in STAGING_STEPS:
                step(self)
        except FileNotFoundError:
            if client:
                retry_briefly(self.raise_if_fenced, client.busy_timeout_seconds)
            raise

    def create_staging_dir(self) -> None:
        """Create the holder's directories, whose names have never been used."""
        self.staging_dir = staging_path(self.file, self._token or new_token(), self.staging_kind)
        self._token = ""
        self.published = False
        self._source = self.path
        self._file_version = _read_version(self.file)
        self.create_fence_dir()
        os.mkdir(self.staging_dir, 0o700)
        # If the ownership cannot be preserved, fail now rather than after the work.
        copy_permissions(self.staging_dir, self.file)

    def create_fence_dir(self) -> None:
        """Create the directory through which the output is published."""
        self._fence_dir = fence_path(self.staging_dir)
        os.mkdir(self._fence_dir, 0o700)
        if sys.platform == "linux":
            self._fence_descriptor = os.open(self._fence_dir, O_PATH)
            finalizer = weakref.finalize(self, os.close, self._fence_descriptor)
            finalizer.atexit = False  # an exit handler can still leave the hold
            self._close_fence = finalizer

    def list_earlier_dirs(self) -> None:
        """List the directories of other holders."""
        if not self.client:  # without a lease, their owners may still be entitled to publish
            return
        if self.index:
            prefix = os.path.basename(staging_path(self.file, ""))
            directories = [
                os.path.join(self._directory, name)
                for name in self.index.list_names(self.staging_dir)
                if name.startswith(prefix) and TOKEN_PATTERN.fullmatch(name, len(prefix))
            ]
        else:
            directories = list_staging_dirs(self.file)
        own = self.staging_dir, self._fence_dir
        self._earlier_dirs = [path for path in directories if path not in own]

    def confirm_lease(self) -> None:
        """Verify that no listed directory can belong to a newer holder."""
        if self.client:
            retry_briefly(self.client.confirm, self.client.busy_timeout_seconds)

    def remove_earlier_dirs(self) -> None:
        """Remove the listed directories."""
        for directory in self._earlier_dirs:
            remove_staging_dir(directory)

    def publish(self) -> None:
        """Replace the target durably, at most once. Raise LeaseLost if fenced off."""
        if self.published:
            return
        try:
            if self._fence_dir and not _exists(self._fence_dir):
                self._refuse_cleaned_output()
            if not stat.S_ISREG(os.lstat(self._source).st_mode):
                raise ValueError(f"the output is not a regular file: {str(self.path)!r}")
            self.replace()
        except FileNotFoundError:
            self.raise_if_fenced()
            message = "nothing was written to held.output"
            raise FileNotFoundError(errno.ENOENT, message, str(self.path)) from None
        self.published = True
        # Do not leave this to `clean_up`: once the work is done, no later holder would remove the
        # directory after a crash.
        self._remove_own_dirs()

    def _refuse_cleaned_output(self) -> NoReturn:
        """Raise the error for a fence directory that has disappeared.

        If a newer holder or `cancel` may have removed it, the error is LeaseLost. Otherwise another
        program, such as `git clean`, has removed it, and perhaps a part of the output too.
        """
        if self._was_fenced_off() or {*list_staging_dirs(self.file)} - {self.staging_dir}:
            self._raise_loss()
        self._refuse(
            OSError,
            "its staging directory was removed during the work, as by `git clean`, so a part may "
            "be missing; exclude '.*.leases-*' from the cleanup",
        )

    def _refuse_other_files(self) -> None:
        """Raise ValueError if the target has a non-empty WAL, or the output has files beside it.

        A rename replaces only one file, so it would separate that file from the rest of its data.
        """
        if problem := describe_wal(self.file):
            self._refuse(ValueError, problem)
        names = sorted({*os.listdir(self.staging_dir)} - {self._name})
        if siblings := [repr(name) for name in names if not re.fullmatch(SYSTEM_FILE, name)]:
            self._refuse(
                ValueError,
                f"the work left {abbreviate(siblings)} beside it; close the output, and delete "
                "scratch files or write them elsewhere",
            )

    def _refuse(self, kind: type[Exception], problem: str) -> NoReturn:
        self.confirm_lease()  # a stale worker must not replace what its successor has set aside
        self._check_work()
        raise mark_final(kind(f"{self.set_aside()}{self.file!r} was not replaced: {problem}"))

    def set_aside(self) -> str:
        """Move the staging directory to `.NAME.kept-refused`, to keep an output that was refused.

        Return the start of an error message that says where the output is, or "" if the work wrote
        nothing. The previous refused output is deleted, or a recurring mistake would fill the disk.
        """
        kept = staging_path(self.file, "refused", "kept")
        try:
            if not os.listdir(self.staging_dir):
                return ""
            remove_staging_dir(kept)
            os.rename(self.staging_dir, kept)
        except FileNotFoundError:
            return ""
        except OSError as error:
            raise_if_interrupt(error)
            self._preserved_dir = self.staging_dir
            return f"output kept in {self.staging_dir!r} only until the next attempt; "
        return f"output kept in {kept!r}; "

    def replace(self) -> None:
        """Replace the file with the output. On failure, keep the output and report its path."""
        if self._source == self.path:  # not yet in the fence directory
            self._refuse_other_files()
        try:
            with syncing(self._source):
                copy_permissions(self._source, self.file)
            with syncing(self._directory):
                self._rename()
        except OSError as error:
            raise_if_interrupt(error)
            if not os.path.exists(self._source):  # fenced off, or only the directory sync failed
                raise
            # The path comes first because a job's stored reason is truncated.
            message = f"{self._keep_output()}; could not publish: {error.strerror or error}"
            winerror = getattr(error, "winerror", None)
            raise type(error)(error.errno, message, self.file, winerror) from error

    def _was_fenced_off(self) -> bool:
        """Return whether a newer holder or `cancel` has removed the fence directory.

        Both use `remove_staging_dir`, which first adds REMOVED_SUFFIX to the name, whereas a
        cleanup such as `git clean` only deletes. On Linux, /proc shows the last name of a deleted
        directory that is still open. Elsewhere, return whether the target has changed since the
        work began.
        """
        if self._fence_descriptor is not None:
            with suppress_errors(OSError):
                last_name = os.readlink(f"/proc/self/fd/{self._fence_descriptor}")
                return last_name.removesuffix(" (deleted)").endswith(REMOVED_SUFFIX)
        return _read_version(self.file) not in (None, self._file_version)

    def _rename(self) -> None:
        """Rename the output over the file, retrying only while the leases are still held."""
        fenced = Path(self._fence_dir, self._name)
        for retries_left in range(RENAME_RETRIES, -1, -1):
            try:
                if self._source != fenced:
                    os.rename(self._source, fenced)
                    self._source = fenced
                os.replace(fenced, self.file)
                return
            except FileNotFoundError:
                if not _exists(self._fence_dir):
                    self._raise_loss()
                raise
            except PermissionError as error:
                if not retries_left:
                    raise
                time.sleep(RENAME_RETRY_SECONDS)
                try:
                    self._check_work()
                    if self.client:
                        self.client.confirm()
                except LeaseLost:
                    raise
                except Exception as reason:  # the time limit or a database error: keep the work
                    raise_if_interrupt(reason)
                    raise error from reason

    def _keep_output(self) -> str:
        """Save the output where no later holder removes it; return a message with its path."""
        saved = Path(staging_path(self.file, new_token(), "kept"), self._name)
        try:
            saved.parent.mkdir(0o700)
            try:
                os.link(self._source, saved)
            except OSError as error:
                raise_if_interrupt(error)
                shutil.copyfile(self._source, saved)
        except OSError as error:
            raise_if_interrupt(error)
            shutil.rmtree(saved.parent, ignore_errors=True)
            self.raise_if_fenced()
            self._preserved_dir = os.path.dirname(self._source)
            return f"output kept at {str(self._source)!r} only until the next attempt"
        return f"output kept at {str(saved)!r}"

    def raise_if_fenced(self) -> None:
        """Raise LeaseLost if a newer holder or `cancel` has removed the output's directory."""
        if not (self.published or _exists(self._source.parent)):
            self._raise_loss()

    def _raise_loss(self) -> NoReturn:
        """Raise LeaseLost or, if the target's directory is gone too, FileNotFoundError."""
        check_directory(self._directory)
        raise self.client.describe_loss() if self.client else LeaseLost(self.resource, 0, 0)

    def clean_up(self) -> None:
        """Remove the holder's directories."""
        try:
            with suppress_errors(OSError, *DATABASE_ERRORS):
                self._warn_if_successor_left_no_file()
        finally:
            self._remove_own_dirs()

    def _warn_if_successor_left_no_file(self) -> None:
        """Warn if this holder was superseded, its successor has finished, and the file is missing.

        Stale work may have deleted the file that the successor published:

            with hold("report", output="report.md") as held:
                ...  # a long pause, during which another worker takes over and publishes
                os.remove("report.md")

        No fence prevents that, and only the stale worker is still running to notice it.
        """
        if self.client is None or self._fence_descriptor is None:  # also after `_remove_own_dirs`
            return
        if not self._was_fenced_off() or _exists(self.file):
            return
        if _exists(self._directory) and {*list_staging_dirs(self.file)} - {self.staging_dir}:
            return  # the successor is still working
        # `cancel` also removes the directories, but only a takeover raises the file's epoch.
        if self.client.describe_loss().current > self.client.lease.epoch:
            self.warn(
                f"{self.file!r} does not exist, although another worker took it over; if that "
                "worker published the file and this work then deleted it, its output is lost"
            )

    def _remove_own_dirs(self) -> None:
        self._fence_descriptor = None
        self._close_fence()
        for directory in self._fence_dir, self.staging_dir:
            if directory != self._preserved_dir:
                shutil.rmtree(directory, ignore_errors=True)


# These steps follow the claim of the file's lease, and their order is the fence. Confirming the
# lease after the listing proves that every listed directory is older. Any newer holder claims after
# that confirmation, so it finds this holder's directory, which was created before.
# tests/holds/files/test_publish_interleavings.py checks every interleaving of three holders.
STAGING_STEPS: Final = (
    StagedFile.create_staging_dir,
    StagedFile.list_earlier_dirs,
    StagedFile.confirm_lease,
    StagedFile.remove_earlier_dirs,
)


def new_token() -> str:
    """Return a unique token. Tokens sort by their creation time, to about a millisecond."""
    random_bits = int.from_bytes(os.urandom(8), "big") % 2**TOKEN_RANDOM_BITS
    number = (time.time_ns() >> 20) << TOKEN_RANDOM_BITS | random_bits
    token = ""
    for _ in range(TOKEN_LENGTH):
        number, digit = divmod(number, len(TOKEN_DIGITS))
        token = TOKEN_DIGITS[digit] + token
    return token


def staging_path(file: str, token: str, kind: str = StagedFile.staging_kind) -> str:
    """Return the path of a staging directory for `file`."""
    directory, name = os.path.split(file)
    return os.path.join(directory, f".{name}.{kind}-{token}")


def fence_path(staging_dir: str) -> str:
    """Return the path of the fence directory that belongs to a staging directory."""
    return staging_dir[:-1] + FENCE_SUFFIX


def list_staging_dirs(file: str, kind: str = StagedFile.staging_kind) -> list[str]:
    """Return the existing staging and fence directories of `file`."""
    directory, prefix = os.path.split(staging_path(file, "", kind))
    with os.scandir(directory) as entries:
        return [
            entry.path
            for entry in entries
            if entry.name.startswith(prefix)
            and TOKEN_PATTERN.fullmatch(entry.name, len(prefix))
            and entry.is_dir(follow_symlinks=False)
        ]


def remove_staging_dir(directory: str) -> None:
    """Rename a directory, which atomically fences off its owner, and then delete it."""
    # Another user's directory can be renamed only within its parent.
    renamed = directory.removesuffix(REMOVED_SUFFIX) + REMOVED_SUFFIX
    with suppress(FileNotFoundError):
        os.rename(directory, renamed)
    shutil.rmtree(renamed, ignore_errors=True)


def _exists(path: str | Path) -> bool:
    return _read_version(path) is not None


def _read_version(path: str | Path) -> tuple[int, int] | None:
    """Return a file's inode and modification time, or None if it is missing. Raise other errors."""
    try:
        status = os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return None
    return status.st_ino, status.st_mtime_ns
