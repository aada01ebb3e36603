"""Checkpoint the WAL that an application has filled while the library had nothing to write.

`leases.py` avoids SQLite's WAL-reset bug by holding the write lock during its checkpoints. An idle
worker must not take that lock, because an application's transaction that reads first cannot wait
for it. An open read transaction avoids the bug too: either it keeps the WAL from restarting, or the
WAL was already copied when it began, and then it keeps the checkpoint from writing.

Another thread drops that reader's lock if it copies the files; see "File locks" in `leases.py`. A
second lock on the reader's slot survives that. It keeps the WAL from restarting, and stops every
checkpoint at the same frame, so that two which overlap write the same version of each page.
"""

import sqlite3
import struct
import time
from contextlib import closing
from typing import Final, NamedTuple

from leasekit.backends.sqlite.disk_space import lacks_room
from leases import FULL_FSYNC, SessionDatabase

CHECK_SECONDS: Final = 1.0
MAX_BACKOFF_SECONDS: Final = 60.0  # a checkpoint can write most of the WAL before it fails
MAX_FRAMES: Final = 2000  # twice the threshold of a connection that checkpoints by itself
MAX_PASSES: Final = 10  # the WAL restarts only after a pass during which nothing was committed

# In the -shm file; see https://sqlite.org/walformat.html. Slot 0 is for readers that skip the WAL.
INDEX_FORMAT: Final = struct.Struct("=14x H I I 8x 8s 56x I 4x 4I")  # see `_read_index`
MAX_PAGE_BYTES: Final = 65536  # stored as 1
READ_LOCKS: Final = (124, 1), (125, 1), (126, 1), (127, 1)  # the byte ranges of slots 1 to 4
UNUSED_MARK: Final = 0xFFFFFFFF


class _WalIndex(NamedTuple):
    database_bytes: int  # once the WAL is copied
    frames: int
    salts: bytes  # change when the WAL restarts
    copied_frames: int
    read_marks: dict[tuple[int, int], int]  # from a slot's lock to the last frame that it can see

    def needs_checkpoint(self) -> bool:
        return self.frames > MAX_FRAMES and self.copied_frames < self.frames


class IdleCheckpoint:
    """Keeps the WAL of one connection's database small, without taking the write lock."""

    def __init__(self, database: SessionDatabase) -> None:
        self._database = database
        self._check_at = 0.0
        self._backoff_seconds = 0.0
        self._large_wal = b""  # its salts, if the previous check found one

    def run_if_due(self) -> None:
        """Checkpoint a large WAL. After each database error, wait twice as long to try again."""
        if time.monotonic() < self._check_at:
            return
        try:
            wait_seconds = 0.0 if self._check() else CHECK_SECONDS
        except sqlite3.Error:
            doubled = 2 * (self._backoff_seconds or CHECK_SECONDS)
            wait_seconds = self._backoff_seconds = min(doubled, MAX_BACKOFF_SECONDS)
        self._check_at = time.monotonic() + wait_seconds

    def close(self) -> None:
        """Clear a lock that an interrupt has left, which would keep the WAL from restarting."""
        for lock in READ_LOCKS:
            self._database.release_shm_lock(lock)

    def _check(self) -> bool:
        """Checkpoint if necessary. Return whether the very next poll should check again."""
        index = self._read_index()
        if not index.needs_checkpoint():
            self._large_wal, self._backoff_seconds = b"", 0.0
            return False
        was_large = index.salts == self._large_wal
        self._large_wal = index.salts
        # Wait for a second check, because an application may be about to run its own checkpoint
        # after a large import, and SQLite refuses that during another one.
        if not (was_large and self._has_room(index)):
            return False
        if self._database.has_other_writer():  # which may be archiving the files
            return True
        self._checkpoint()
        # A transaction that began before everything was copied does not restart the WAL.
        return not self._read_index().needs_checkpoint()

    def _has_room(self, index: _WalIndex) -> bool:
        """Return whether the copy may fit. One that fails would leave the disk full."""
        return not lacks_room(self._database.path, index.database_bytes)

    def _read_index(self) -> _WalIndex:
        """Return the state of the WAL. It seems empty with a rollback journal, and on Windows."""
        header = self._database.read_shm(INDEX_FORMAT.size)
        if len(header) < INDEX_FORMAT.size:
            return _WalIndex(0, 0, b"", 0, {})
        page_bytes, frames, pages, salts, copied_frames, *marks = INDEX_FORMAT.unpack(header)
        database_bytes = pages * (MAX_PAGE_BYTES if page_bytes == 1 else page_bytes)
        slots = zip(READ_LOCKS, marks, strict=True)
        read_marks = {lock: mark for lock, mark in slots if mark != UNUSED_MARK}
        return _WalIndex(database_bytes, frames, salts, copied_frames, read_marks)

    def _checkpoint(self) -> None:
        connect = self._database.connect_again
        self._database.check_file()  # or connecting could create a file
        with closing(connect()) as reader, closing(connect()) as checkpointer:
            self._database.check_file()  # or the WAL could be copied into another database
            checkpointer.execute(FULL_FSYNC)
            for _ in range(MAX_PASSES):
                copied_before = self._read_index().copied_frames
                reader.execute("BEGIN")
                reader.execute("PRAGMA schema_version").fetchall()  # any read takes a slot
                self._copy_frames(checkpointer)
                reader.execute("COMMIT")
                index = self._read_index()
                has_progressed = index.copied_frames != copied_before
                if not (index.needs_checkpoint() and has_progressed and self._has_room(index)):
                    return

    def _copy_frames(self, checkpointer: sqlite3.Connection) -> None:
        """Checkpoint under a second lock on the newest reader's slot."""
        marks = self._read_index().read_marks
        if not marks:
            return
        lock = max(marks, key=marks.__getitem__)

        def copy() -> None:
            # Until the slot is locked, another checkpoint can mark it as unused.
            if lock in self._read_index().read_marks:
                checkpointer.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()

        self._database.call_with_shm_lock(lock, copy)
