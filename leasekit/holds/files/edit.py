"""`edit`: change a copy of a file, and publish it only if the file is still unchanged."""

import errno
import os
import shutil
from collections.abc import Callable
from contextlib import suppress
from datetime import timedelta
from pathlib import Path
from typing import IO, Final

from leasekit.backends.base import FILE_SCHEME
from leasekit.backends.handle import DatabaseArgument
from leasekit.backends.urls import DB_VARIABLE, locate
from leasekit.errors import Cancelled, Changed
from leasekit.holds.files import copies
from leasekit.holds.files.durability import sync_where_possible, syncing
from leasekit.holds.files.paths import describe_wal
from leasekit.holds.files.permissions import copy_permissions
from leasekit.holds.files.publish import StagedFile
from leasekit.holds.files.swap import (
    EMPTY_DIGEST,
    can_exchange,
    file_digest,
    has_writer,
    replace_if_unchanged,
    require_digest,
)
from leasekit.holds.held import Held
from leasekit.holds.hold import HoldContextManager
from leasekit.holds.lease_client import LeaseClient
from leasekit.holds.stop import StopRecord
from leasekit.util.durations import check_times, wait_seconds
from leases import raise_if_interrupt, suppress_errors

NO_EXCHANGE: Final = (
    "this file system cannot exchange files atomically, so edits could overwrite each other; "
    "pass --db (db= in Python) to make them take turns"
)


def edit(
    file: str | os.PathLike[str],
    *,
    ttl: float | timedelta = 30.0,
    wait: float | timedelta = 10.0,
    limit: float | timedelta | None = None,
    db: DatabaseArgument = None,
) -> EditContextManager:
    """Return a context manager for changing a file without overwriting concurrent changes.

        with edit("plan.md") as held:
            held.output.write_text(held.input.read_text() + "one more item")

    The block changes `held.output`, a copy of the file. When the block exits without an exception,
    the copy atomically replaces the file, provided that the file still has its original content.
    Otherwise the file is left alone and `Changed` is raised. This also detects changes by programs
    that take no lease; docs/operations/sqlite.md lists the limits of that detection. An
    identical change is a conflict too, because two increments from 0 to 1 must not both succeed. If
    the block leaves the copy unchanged, nothing is published.

    A database is optional. With one, the edit holds the file's lease, so it excludes other edits
    and `hold(output=...)` on the same file. Without one, edits can overlap, and the one that
    finishes later raises `Changed`. Unlike in `hold`, a takeover during the block is not an error:
    the file's content decides whether the edit is published.

    Changes that were not published, for example after an exception or a crash, stay in a hidden
    directory next to the file. Later edits report them as warnings on the `leasekit` logger. Copies
    beyond the newest ten are removed once they are 30 days old.

    Args:
        file: File to change. Its directory must exist. A missing file is treated as empty.
        ttl: Lease duration in seconds, at least 0.1. The lease is renewed automatically.
        wait: Seconds to wait for another holder or an unavailable database. `math.inf` waits
            forever.
        limit: Maximum run time of the block in seconds, or `None` for no limit. When it passes,
            `held.lost` is set; the block is not interrupted.
        db: Database path, URL or handle. Defaults to the `LEASES_DB` environment variable. If
            neither is set, no lease is taken.

    Yields:
        A `HeldCopy`, whose `output` is the copy to change and whose `input` is a read-only copy of
        the original content.

    Raises:
        Taken: On entering, if another worker still holds the file after `wait`.
        LeaseLost: On entering, if the file is taken over before the block starts. On leaving, if
            it was taken over and the file system has no atomic exchange.
        Changed: On leaving, if another process changed the file or has it open for writing.
        Cancelled: On leaving, if `cancel` was called with the file's path. Nothing is published.
        TimeoutError: On leaving, if the block ran longer than `limit`. Nothing is published.
        ValueError: From the call itself, if an argument is invalid or `file` cannot be replaced. On
            leaving, if the block modified `held.input`, the edit would empty a non-empty file, or
            `held.output` is no longer a regular file.
        FileNotFoundError: From the call itself, if the directory of `file` does not exist. On
            leaving, if the block deleted `held.output`.
        OSError: On entering or leaving, if the file cannot be copied or replaced, or its ownership
            and permissions cannot be preserved. On entering without a database, if the file system
            has no atomic exchange.
        RuntimeError: On entering, if this context manager is already in use. On leaving, in a child
            process that was forked inside the block.
        NotImplementedError: From the call itself, on Windows.
    """
    if os.name != "posix":
        raise NotImplementedError("edit requires a POSIX system")
    ttl, limit = check_times(ttl, limit)
    wait = wait_seconds(wait)
    backend = locate(db) if db is not None or os.environ.get(DB_VARIABLE) else None
    output = StagedEdit(file, backend)
    name = output.resource.removeprefix(FILE_SCHEME)
    return EditContextManager(backend, name, output, once=False, ttl=ttl, wait=wait, limit=limit)


class HeldCopy(Held):
    """The copies of a file that an `edit` block works with.

    Attributes:
        name: Real path of the file, preceded by the host name on PostgreSQL. `status` lists
            the edit under this name.
        epoch: Epoch of the edit's lease, or 0 without a database.
        lost: A `threading.Event` that is set when the edit is cancelled or `limit` has passed.
        output: The `pathlib.Path` of the copy to change. It starts with the file's content.
        input: The `pathlib.Path` of a read-only copy of the file's original content.
    """

    input: Path

    def __getstate__(self) -> dict[str, object]:
        """Return the attributes to pickle, for a process pool that uses dill.

        `_end_limit` is left out, because it refers indirectly to a database connection.
        """
        return {name: value for name, value in vars(self).items() if name != "_end_limit"}


class StagedEdit(StagedFile):
    """A staged file that starts as a copy of its target, and is published by compare-and-swap."""

    argument_name = "file"
    staging_kind = "edit"
    # True for `leases edit --end`. The user's own copy then has the changes too, so the staged copy
    # need not be kept after a failure.
    is_merge = False
    _is_replaced = False  # stays False if publishing finds nothing to change
    _lock_file: IO[bytes] | None = None  # protects the staging directory from pruning
    _reported_copy: Path | None = None  # already named in a Changed exception

    def stage(self, client: LeaseClient | None, *, check_work: Callable[[], None]) -> None:
        """Fence off the earlier holders of the file's lease, and copy the file."""
        self._is_replaced = False
        self._reported_copy = None
        super().stage(client, check_work=check_work)
        self._lock_file = copies.lock_directory(self.staging_dir)
        if not self.is_merge:  # --begin has made this check, before the user's work
            self.check_can_detect_writes()
        self.input = copies.create(self.path, self.file)
        self._base_digest = require_digest(self.input)

    def check_can_detect_writes(self) -> None:
        """Raise OSError if publishing could overwrite another process's write without noticing.

        The caller must have locked the staging directory, in which this method tries an exchange.
        """
        with suppress(FileNotFoundError), open(self.file, "rb") as file:
            has_writer(file)  # raises PermissionError if this process cannot detect writers
        if not (self._has_database or can_exchange(self.staging_dir)):
            raise OSError(errno.ENOTSUP, NO_EXCHANGE, self.file)

    def _check_turn(self) -> None:
        """Raise an exception unless this edit still holds the file's lease.

        This precedes the plain rename on a file system without an atomic exchange. Only the lease
        then keeps two edits from overwriting each other.
        """
        if not self.client:
            raise OSError(errno.ENOTSUP, NO_EXCHANGE, self.file)
        self.confirm_lease()

    def create_fence_dir(self) -> None:
        """Do nothing: the file's content decides whether an edit is published."""

    def replace(self) -> None:
        """Replace the file with the copy. Raise Changed if another process has changed it."""
        if problem := describe_wal(self.path, self.file):
            raise ValueError(f"{self.file!r} was not replaced: {problem}")
        edited_digest = require_digest(self.path)
        base_digest = self._base_digest
        advice = "read $LEASE_INPUT or {input}, and write $LEASE_OUTPUT or {output}"
        if require_digest(self.input) != base_digest:
            if edited_digest == base_digest:
                # Swap the copies, so that --end can publish the change.
                original = self.path.rename(f"{self.path}.new")
                self.input.rename(self.path)
                original.rename(self.input)
            raise ValueError(f"the read-only input copy of {self.file!r} was modified; {advice}")
        if edited_digest == EMPTY_DIGEST and base_digest != EMPTY_DIGEST:
            raise ValueError(f"refusing to replace {self.file!r} with an empty file; {advice}")
        # Only --end merges identical changes into one.
        if edited_digest == base_digest or (
            self.is_merge and edited_digest == file_digest(self.file)
        ):
            return
        # Publish a duplicate: no other process has it open, and the copy survives any failure.
        new = shutil.copyfile(self.path, f"{self.path}.new")
        with syncing(new):
            copy_permissions(new, self.file)
        with syncing(self._directory):
            refusal = replace_if_unchanged(new, self.file, base_digest, self._check_turn)
        if refusal:
            changed = Changed(self.file, self.path, self.input, refusal)
            if not self.is_merge:
                self._reported_copy = self.path
                if edited_digest == file_digest(self.file):
                    changed.identical = True
                    copies.mark_redundant(self.path, self.file)
            raise changed
        self._is_replaced = True

    def published_name(self) -> str:
        """Return the file's name if this edit has replaced it, and otherwise an empty string."""
        return super().published_name() if self._is_replaced else ""

    def set_aside(self) -> str:
        """Do nothing: `clean_up` keeps and names every unpublished copy."""
        return ""

    def raise_if_fenced(self) -> None:
        """Do nothing: a newer holder never removes an edit's staging directory."""

    def clean_up(self) -> None:
        """Release the file's lease, and remove all copies that have no unpublished changes."""
        copy = self.path if self._lock_file and not self.published else None
        if self._lock_file:
            if self.is_merge:
                self.path.unlink(missing_ok=True)
            copies.unlock_directory(self._lock_file)
            copies.remove_if_empty(self.staging_dir)
            self.staging_dir = ""  # pruning decides whether to remove it
        super().clean_up()
        if self.client:
            self.client.release()  # early, because comparing the remaining copies can be slow
        if copy:
            # Sync this copy first, because pruning may remove an older, identical copy.
            self._sync_if_changed(copy)
        self._report_unpublished()

    def _sync_if_changed(self, copy: Path) -> None:
        """Sync an unpublished copy and its base, so that --end can merge them after a power cut."""
        with suppress_errors(OSError):  # the edit has already failed, and that error matters more
            if copy.is_file() and file_digest(copy) != file_digest(self.file):
                copies.sync(copy, self.file)
                sync_where_possible(copy.with_name(copies.LOCK_FILE_NAME), self._directory)

    def _report_unpublished(self) -> None:
        """Prune the copies left by all edits of this file, and warn about those that remain."""
        paths = copies.prune_unpublished(self.file, keep=self._reported_copy)
        quoted_paths = [repr(str(path)) for path in paths if path != self._reported_copy]
        if quoted_paths:
            self.warn(
                f"unpublished changes are kept in {', '.join(quoted_paths[: copies.KEEP_NEWEST])}"
            )


class EditStopRecord(StopRecord):
    """Why an edit must stop. It ignores a lost lease, because the edit can still be published."""

    def cancel(self, reason: Exception) -> None:
        """Stop the edit only for an explicit cancellation or the time limit."""
        if isinstance(reason, (Cancelled, TimeoutError)):
            super().cancel(reason)


class EditContextManager(HoldContextManager):
    """The context manager that `edit` returns. Entering it yields a `HeldCopy`."""

    alarm = EditStopRecord
    output: StagedEdit

    def __enter__(self) -> HeldCopy:
        return self.enter(self.wait)

    def enter(self, wait_seconds: float) -> HeldCopy:
        """Acquire the leases, if there is a database, and copy the file."""
        plain = super().enter(wait_seconds)
        held = HeldCopy(*plain)
        held._end_limit = plain._end_limit
        held.input = self.output.input
        return held

    def confirm(self) -> None:
        """Verify that the edit may continue. A takeover by another worker is not an error.

        Raises:
            Cancelled: `cancel` revoked the lease.
            TimeoutError: The block has run longer than `limit`.
        """
        try:
            super().confirm()
        except Exception as reason:
            raise_if_interrupt(reason)
            self._stop.cancel(reason)
        self._stop.raise_if_cancelled()

    def finish(self) -> None:
        """Publish the edited copy. Leaving the block calls this; `edit` lists the exceptions."""
        self.confirm()
        self.output.publish()
