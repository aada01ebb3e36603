"""Find the staging directories in a large folder without listing it for every job.

To fence off earlier holders, `StagedFile.list_earlier_dirs` must find every staging directory whose
`mkdir` returned before that call. Linux queues an inotify event before `mkdir` or `rename` returns,
so one listing plus all later events gives that set. `StagingIndex` keeps it, and other holders need
not cooperate. Whenever an event may have been missed, the index is discarded and the folder is
listed.

Only a queue worker keeps an index. It still lists the folder for each job in these cases:

- The folder has fewer than MIN_ENTRIES entries.
- The system is not Linux, or inotify is unavailable or has reached its per-user limits.
- The file system is not one of LOCAL_FILE_SYSTEMS.
- The folder has more than MAX_NAMES staging directories.
- The worker alternates among more than MAX_FOLDERS large folders.
"""

import os
import struct
import sys
from collections.abc import Iterator
from io import FileIO
from typing import Final

from leasekit.util.libc import call_libc, file_system_type
from leases import opened, raise_if_interrupt

STAGING_KIND: Final = "leases"
MIN_ENTRIES: Final = 500  # a smaller folder is cheap to list
MAX_FOLDERS: Final = 64
MAX_NAMES: Final = 2000  # directories per folder; each holder has two
MAX_READS: Final = 64  # per lookup, so that a busy folder cannot delay it indefinitely
READ_BYTES: Final = 64 * 1024
# statfs(2) types on which every change passes through this kernel. On NFS, FUSE and the like,
# inotify does not report changes made by other machines.
LOCAL_FILE_SYSTEMS: Final = {
    0xEF53: "ext2, ext3, ext4",
    0x58465342: "xfs",
    0x9123683E: "btrfs",
    0x01021994: "tmpfs",
    0xF2F52010: "f2fs",
    0x2FC12FC1: "zfs",
    0x794C7630: "overlayfs",  # the kernel does not support changing the layers of a mounted overlay
}

# See inotify(7).
EVENT_HEADER: Final = struct.Struct("iIII")  # watch descriptor, mask, cookie, length of the name
IN_ADDED: Final = 0x100 | 0x80  # IN_CREATE | IN_MOVED_TO
IN_REMOVED: Final = 0x200 | 0x40  # IN_DELETE | IN_MOVED_FROM
IN_LOST: Final = 0x2000 | 0x4000 | 0x8000  # IN_UNMOUNT | IN_Q_OVERFLOW | IN_IGNORED
IN_ISDIR: Final = 0x40000000

FolderId = tuple[int, int]  # device and inode number


class _IndexUnusableError(Exception):
    """The index cannot be kept complete."""


class StagingIndex:
    """The names of the staging directories in large folders. It is not thread-safe."""

    def __init__(self) -> None:
        self._inotify: FileIO | None = None
        self._large: set[FolderId] = set()  # large folders; the next lookup of each watches it
        self._watches: dict[FolderId, int] = {}
        self._names: dict[int, set[str]] = {}  # by watch descriptor
        self._pid = os.getpid()
        self._is_updating = False

    def list_names(self, staging_dir: str) -> list[str]:
        """Return the staging directory names in the folder of the newly created `staging_dir`."""
        folder, own_name = os.path.split(staging_dir)
        # A forked child would consume its parent's events, and an interrupted update has lost some.
        if self._pid != os.getpid() or self._is_updating:
            self.close()
        folder_id = _identify(folder)
        if folder_id in self._large:
            try:
                self._update(folder, folder_id)
                if folder_id in self._watches:
                    indexed = self._names[self._watches[folder_id]]
                    if own_name not in indexed:
                        raise _IndexUnusableError("the caller's directory was not reported")
                    return list(indexed)
            except (_IndexUnusableError, OSError) as error:
                raise_if_interrupt(error)
                self.close()
        names, entry_count = _scan(folder)
        if entry_count >= MIN_ENTRIES and len(names) <= MAX_NAMES:
            if folder_id not in self._large and len(self._large) >= MAX_FOLDERS:
                self.close()
            self._large.add(folder_id)
        return list(names)

    def close(self) -> None:
        """Discard the index and release its descriptor. A later lookup starts again."""
        self._is_updating = True
        if self._inotify:
            self._inotify.close()
        self._inotify = None
        self._large.clear()
        self._watches.clear()
        self._names.clear()
        self._pid = os.getpid()
        self._is_updating = False

    def _update(self, folder: str, folder_id: FolderId) -> None:
        """Watch the folder if possible, and apply all queued events in order."""
        self._is_updating = True
        if folder_id not in self._watches:
            self._watch(folder)
        for watch, mask, name in _read_events(self._inotify) if self._inotify else ():
            if mask & IN_LOST:  # includes a removed folder, whose inode number can be reused
                raise _IndexUnusableError("events were lost")
            if mask & IN_ISDIR and is_staging_name(name):
                names = self._names[watch]
                if mask & IN_ADDED:
                    names.add(name)
                else:
                    names.discard(name)
                if len(names) > MAX_NAMES:
                    raise _IndexUnusableError("too many staging directories")
        self._is_updating = False

    def _watch(self, folder: str) -> None:
        """Watch the folder and then list it, unless its file system is not known to be local."""
        if sys.platform == "linux":
            with opened(folder, os.O_RDONLY | os.O_DIRECTORY) as descriptor:
                # This path names the same inode throughout, even if the folder is replaced.
                pinned = f"/proc/self/fd/{descriptor}"
                if file_system_type(pinned) not in LOCAL_FILE_SYSTEMS:
                    return
                if not self._inotify:
                    self._inotify = FileIO(call_libc("inotify_init1", os.O_CLOEXEC | os.O_NONBLOCK))
                inotify, mask = self._inotify.fileno(), IN_ADDED | IN_REMOVED
                watch = call_libc("inotify_add_watch", inotify, pinned.encode(), mask)
                self._names[watch], _ = _scan(pinned)
                self._watches[_identify(pinned)] = watch


def _identify(folder: str) -> FolderId:
    status = os.stat(folder)
    return status.st_dev, status.st_ino


def is_staging_name(name: str) -> bool:
    """Return whether a directory with this name can be a staging directory."""
    return name.startswith(".") and f".{STAGING_KIND}-" in name


def _scan(folder: str) -> tuple[set[str], int]:
    """List the folder. Return its staging directory names and its number of entries."""
    names = set()
    entry_count = 0
    with os.scandir(folder) as entries:
        for entry in entries:
            entry_count += 1
            name = entry.name
            # The first test saves a function call for almost every entry.
            if name[0] == "." and is_staging_name(name) and entry.is_dir(follow_symlinks=False):
                names.add(name)
    return names, entry_count


def _read_events(inotify: FileIO) -> Iterator[tuple[int, int, str]]:
    """Yield the watch descriptor, mask and name of each event until the queue is empty."""
    for _ in range(MAX_READS):
        data = inotify.read(READ_BYTES)
        if not data:
            return
        offset = 0
        while offset < len(data):
            watch, mask, _, length = EVENT_HEADER.unpack_from(data, offset)
            offset += EVENT_HEADER.size + length
            yield watch, mask, os.fsdecode(data[offset - length : offset].rstrip(b"\0"))
    raise _IndexUnusableError("too many events")
