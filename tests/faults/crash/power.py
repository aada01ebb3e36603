"""Simulate the states of a directory after a power failure, from an strace log of one process.

The model makes these assumptions:

- A write becomes durable when its file is synced. Creating, renaming or removing a file becomes
  durable when the directory is synced.
- Until then, each 512-byte sector and each directory change survives or is lost independently, so
  a later write can survive when an earlier one does not.
- Unsynced space at the end of a file that has grown may contain garbage.
- Sector writes are atomic and do not damage adjacent data (see https://sqlite.org/psow.html).
- Memory-mapped writes to the `-shm` file are not traced, so that file may contain anything.
"""

import random
import re
from collections.abc import Callable, Iterator
from enum import Enum, auto
from functools import partial
from typing import Final, NamedTuple

SECTOR_BYTES: Final = 512
SURVIVAL_PROBABILITIES: Final = (0.1, 0.5, 0.9)
# The system calls to trace. Some are not modeled: they are traced so that the parser can reject a
# log in which they affect the directory.
SYSCALLS: Final = (
    *("open", "openat", "creat", "close", "lseek", "dup", "dup2", "dup3"),
    *("write", "pwrite64", "writev", "pwritev", "pwritev2", "sendfile", "copy_file_range"),
    *("ftruncate", "truncate", "fallocate", "fsync", "fdatasync", "sync_file_range"),
    *("unlink", "unlinkat", "rename", "renameat", "renameat2", "link", "linkat", "sendto"),
)
STRING_OPTIONS: Final = ("-xx", "-s", "1000000")  # make strace print whole strings, in hexadecimal
SYSCALL_LINE: Final = re.compile(r"^\d+ +(\w+)\((.*)\) += (-?\d+|\?)", re.DOTALL)
EXIT_OR_SIGNAL_LINE: Final = re.compile(r"^\d+ +(\+\+\+|---)")
HEX_STRING: Final = re.compile(r'"((?:\\x[0-9a-f]{2})*)"')


class Write(NamedTuple):
    """A write to a file."""

    inode: int
    offset: int
    data: bytes

    def sectors(self) -> Iterator[tuple[int, bytes]]:
        """Split the write at sector boundaries, and yield the offset and data of each part."""
        start = self.offset
        end = start + len(self.data)
        while start < end:
            stop = min(end, (start // SECTOR_BYTES + 1) * SECTOR_BYTES)
            yield start, self.data[start - self.offset : stop - self.offset]
            start = stop


class Truncate(NamedTuple):
    """A change to the size of a file."""

    inode: int
    size: int


class Link(NamedTuple):
    """A new directory entry: the file was created, or renamed from `old_name`."""

    name: str
    inode: int
    old_name: str = ""


class Unlink(NamedTuple):
    """The removal of a directory entry."""

    name: str


class Sync(NamedTuple):
    """A sync of a file, or of the directory if `inode` is None."""

    inode: int | None


class Message(NamedTuple):
    """A message from the process to its parent."""

    text: str


Effect = Write | Truncate | Link | Unlink | Sync | Message
DiskState = dict[str, bytes]  # file contents, by name


class Fate(Enum):
    """What a power failure does to an unsynced change."""

    KEPT = auto()
    LOST = auto()
    GARBAGE = auto()


# Takes the index of an unsynced effect, and the index of a sector within that effect.
LossPattern = Callable[[int, int], Fate]


class LogError(Exception):
    """An strace log contains a line that the model cannot represent."""


def parse_log(log: str, directory: str, initial_names: tuple[str, ...] = ()) -> list[Effect]:
    """Return the effects of one process on `directory`, from the output of `strace -f -xx`.

    The files in `initial_names` exist at the start, and their inodes are numbered from 0.
    """
    parser = _LogParser(directory, initial_names)
    for line in log.splitlines():
        if '"...' in line:
            raise LogError(f"truncated strace line: {line[:200]}")
        if not parser.parse_line(line):
            raise LogError(f"unsupported strace line: {line[:200]}")
    return parser.effects


def hex_escape(text: str) -> str:
    """Encode a string as `strace -xx` prints it."""
    return "".join(f"\\x{byte:02x}" for byte in text.encode())


class _LogParser:
    """Tracks file names and descriptors in order to translate system calls into effects."""

    def __init__(self, directory: str, initial_names: tuple[str, ...]) -> None:
        self.effects: list[Effect] = []
        self._directory = directory.encode()
        self._inodes = {name: inode for inode, name in enumerate(initial_names)}
        self._next_inode = len(initial_names)
        self._open_inodes: dict[int, int | None] = {}  # by descriptor; None is the directory
        self._offsets: dict[int, int] = {}  # by descriptor

    def parse_line(self, line: str) -> bool:
        """Record the effects of a line, and return whether the line is supported."""
        match = SYSCALL_LINE.match(line)
        if not match:
            return EXIT_OR_SIGNAL_LINE.match(line) is not None
        syscall, arguments, result = match.groups()
        if result in ("-1", "?"):  # the call failed or never returned
            return True
        strings = [bytes.fromhex(text.replace("\\x", "")) for text in HEX_STRING.findall(arguments)]
        names = [self._relative_name(string) for string in strings]
        first_argument = arguments.split(",")[0].strip()
        descriptor = int(first_argument) if first_argument.isdigit() else -1
        if syscall == "sendto":
            self.effects.append(Message(strings[0].decode()))
        elif syscall == "close":
            self._open_inodes.pop(descriptor, None)
        elif syscall in ("open", "openat"):
            self._open(names[0], int(result), truncate="O_TRUNC" in arguments)
        elif syscall.startswith("unlink"):
            self._unlink(names[0])
        elif syscall.startswith("rename"):
            self._rename(*names)
        elif descriptor in self._open_inodes:
            return self._parse_file_call(syscall, descriptor, arguments, strings, int(result))
        else:
            return all(name is None for name in names)
        return True

    def _open(self, name: str | None, descriptor: int, *, truncate: bool) -> None:
        if name is None or name.endswith("-shm"):
            return
        if name == "":
            self._open_inodes[descriptor] = None
            return
        if name not in self._inodes:
            self._inodes[name] = self._next_inode
            self._next_inode += 1
            self.effects.append(Link(name, self._inodes[name]))
        if truncate:
            self.effects.append(Truncate(self._inodes[name], 0))
        self._open_inodes[descriptor] = self._inodes[name]
        self._offsets[descriptor] = 0

    def _unlink(self, name: str | None) -> None:
        if name in self._inodes:
            self.effects.append(Unlink(name))
            del self._inodes[name]

    def _rename(self, old_name: str | None, new_name: str | None) -> None:
        if old_name in self._inodes and new_name is not None:
            self._inodes[new_name] = self._inodes.pop(old_name)
            self.effects.append(Link(new_name, self._inodes[new_name], old_name))

    def _parse_file_call(
        self, syscall: str, descriptor: int, arguments: str, strings: list[bytes], result: int
    ) -> bool:
        """Record a call on an open descriptor, and return whether the call is supported."""
        inode = self._open_inodes[descriptor]
        last_argument = arguments.split(",")[-1]
        if syscall in ("fsync", "fdatasync"):
            self.effects.append(Sync(inode))
        elif inode is None:
            return False
        elif syscall == "lseek":
            self._offsets[descriptor] = result
        elif syscall == "ftruncate":
            self.effects.append(Truncate(inode, int(last_argument)))
        elif syscall == "pwrite64":
            self.effects.append(Write(inode, int(last_argument), strings[0][:result]))
        elif syscall == "write":
            self.effects.append(Write(inode, self._offsets[descriptor], strings[0][:result]))
            self._offsets[descriptor] += result
        else:
            return False
        return True

    def _relative_name(self, path: bytes) -> str | None:
        """Return `path` relative to the directory: "" for the directory, None if outside it."""
        if path == self._directory:
            return ""
        prefix = self._directory + b"/"
        return path.removeprefix(prefix).decode() if path.startswith(prefix) else None


class DiskHistory:
    """The effects of a process on a directory, from which crash states can be generated.

    `initial_state` lists the files that existed at the start, in inode order. A `cut` is the time
    of a power failure, expressed as the number of effects that precede it.
    """

    def __init__(self, effects: list[Effect], initial_state: DiskState | None = None) -> None:
        self.effects = effects
        self._initial_state = initial_state or {}
        self._durable_from = [self._first_durable_cut(index) for index in range(len(effects))]

    def messages(self, cut: int) -> list[str]:
        """Return the messages that the process sent before `cut`."""
        return [effect.text for effect in self.effects[:cut] if isinstance(effect, Message)]

    def states(self, cut: int, rng: random.Random, random_patterns: int) -> Iterator[DiskState]:
        """Yield distinct possible states after `cut`: systematic cases first, then random ones."""
        seen = set()
        for pattern in self._loss_patterns(cut, rng, random_patterns):
            state = self._build_state(cut, pattern, rng)
            key = frozenset(state.items())
            if key not in seen:
                seen.add(key)
                yield state

    def _first_durable_cut(self, index: int) -> int:
        """Return the earliest cut that an effect is certain to survive."""
        effect = self.effects[index]
        if isinstance(effect, (Sync, Message)):
            return 0
        sync = Sync(None if isinstance(effect, (Link, Unlink)) else effect.inode)
        try:
            return self.effects.index(sync, index) + 1
        except ValueError:  # never synced
            return len(self.effects) + 1

    def _build_state(self, cut: int, pattern: LossPattern, rng: random.Random) -> DiskState:
        """Replay the effects before `cut`, applying `pattern` to the unsynced ones."""
        contents = dict(enumerate(map(bytearray, self._initial_state.values())))
        inodes = {name: inode for inode, name in enumerate(self._initial_state)}
        for index, effect in enumerate(self.effects[:cut]):
            if isinstance(effect, (Sync, Message)):
                continue
            durable = self._durable_from[index] <= cut
            if isinstance(effect, Write):
                content = contents.setdefault(effect.inode, bytearray())
                if durable:
                    _write_at(content, effect.offset, effect.data)
                    continue
                for sector, (offset, data) in enumerate(effect.sectors()):
                    fate = pattern(index, sector)
                    if fate is Fate.KEPT:
                        _write_at(content, offset, data)
                    elif fate is Fate.GARBAGE and offset >= len(content):
                        _write_at(content, offset, rng.randbytes(len(data)))
            elif not durable and pattern(index, 0) is not Fate.KEPT:
                continue
            elif isinstance(effect, Truncate):
                content = contents.setdefault(effect.inode, bytearray())
                _pad(content, effect.size)
                del content[effect.size :]
            elif isinstance(effect, Link):
                if effect.old_name and inodes.get(effect.old_name) == effect.inode:
                    del inodes[effect.old_name]
                inodes[effect.name] = effect.inode
            else:
                inodes.pop(effect.name, None)
        return {name: bytes(contents.get(inode, b"")) for name, inode in inodes.items()}

    def _loss_patterns(
        self, cut: int, rng: random.Random, random_patterns: int
    ) -> Iterator[LossPattern]:
        unsynced = [index for index in range(cut) if self._durable_from[index] > cut]
        yield lambda index, sector: Fate.KEPT
        if not unsynced:
            return
        yield lambda index, sector: Fate.LOST
        for target in unsynced:
            yield partial(_lose_only, target)
            yield partial(_keep_only, target)
        last_effect = self.effects[unsynced[-1]]
        if isinstance(last_effect, Write):
            for sectors_kept in range(1, len(list(last_effect.sectors()))):
                yield partial(_tear, unsynced[-1], sectors_kept)
        for _ in range(random_patterns):
            yield partial(_keep_randomly, rng, rng.choice(SURVIVAL_PROBABILITIES))


def _lose_only(target: int, index: int, sector: int) -> Fate:
    return Fate.LOST if index == target else Fate.KEPT


def _keep_only(target: int, index: int, sector: int) -> Fate:
    return Fate.KEPT if index == target else Fate.LOST


def _tear(target: int, sectors_kept: int, index: int, sector: int) -> Fate:
    return Fate.LOST if index == target and sector >= sectors_kept else Fate.KEPT


def _keep_randomly(rng: random.Random, probability: float, index: int, sector: int) -> Fate:
    return Fate.KEPT if rng.random() < probability else rng.choice((Fate.LOST, Fate.GARBAGE))


def _pad(content: bytearray, size: int) -> None:
    content.extend(bytes(max(0, size - len(content))))


def _write_at(content: bytearray, offset: int, data: bytes) -> None:
    _pad(content, offset)
    content[offset : offset + len(data)] = data
