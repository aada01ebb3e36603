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

from __future__ import annotations

import random
import re
from collections.abc import Callable, Iterator
from typing import Final, NamedTuple

SECTOR: Final = 512
KEPT, LOST, LITTER = "kept", "lost", "litter"
# What a log must show to be read; a call of another kind on the folder's files is an error.
CALLS: Final = (
    *("open", "openat", "creat", "close", "lseek", "dup", "dup2", "dup3"),
    *("write", "pwrite64", "writev", "pwritev", "pwritev2", "sendfile", "copy_file_range"),
    *("ftruncate", "truncate", "fallocate", "fsync", "fdatasync", "sync_file_range"),
    *("unlink", "unlinkat", "rename", "renameat", "renameat2", "link", "linkat", "sendto"),
)
LINE: Final = re.compile(r"^\d+ +(\w+)\((.*)\) += (-?\d+|\?)", re.DOTALL)
TEXT: Final = re.compile(r'"((?:\\x[0-9a-f]{2})*)"(\.\.\.)?')


class Write(NamedTuple):
    """Bytes that were given to a file."""

    file: int
    offset: int
    data: bytes

    def pieces(self) -> Iterator[tuple[int, bytes]]:
        """Cut it where sectors meet."""
        start = self.offset
        end = start + len(self.data)
        while start < end:
            stop = min(end, (start // SECTOR + 1) * SECTOR)
            yield start, self.data[start - self.offset : stop - self.offset]
            start = stop


class Truncate(NamedTuple):
    """A file's new size."""

    file: int
    size: int


class Name(NamedTuple):
    """A name given to a file, and the one it had before."""

    name: str
    file: int
    before: str = ""


class Unlink(NamedTuple):
    """A name taken away."""

    name: str


class Sync(NamedTuple):
    """A file, or None for the folder, all of which is kept from here on."""

    file: int | None


class Answer(NamedTuple):
    """What the process told its parent."""

    told: str


Effect = Write | Truncate | Name | Unlink | Sync | Answer
Fate = Callable[[int, int], str]  # of a piece of an effect that is not kept yet


class LogError(Exception):
    """A log of strace that holds what is not understood here."""


def read_log(log: str, folder: str, files: tuple[str, ...] = ()) -> list[Effect]:
    """Read what `strace -f -xx` wrote of one process: its effects on the files of a folder.

    `files` stand there at the beginning, numbered from 0.
    """
    names = {name: number for number, name in enumerate(files)}
    sizes = dict.fromkeys(range(len(files)), 0)
    opened: dict[int, int | None] = {}  # by descriptor; None is the folder
    places: dict[int, int] = {}
    effects: list[Effect] = []
    for line in log.splitlines():
        found = LINE.match(line)
        if not found:
            if re.match(r"^\d+ +(\+\+\+|---)", line):
                continue
            raise LogError(f"unsupported strace line: {line[:200]}")
        call, arguments, result = found[1], found[2], found[3]
        if result in ("-1", "?"):
            continue
        texts = [bytes.fromhex(text.replace("\\x", "")) for text, cut in TEXT.findall(arguments)]
        if '"...' in arguments:
            raise LogError(f"truncated strace line: {line[:200]}")
        inside = [_inside(text, folder) for text in texts]
        head = arguments.split(",")[0].strip()
        descriptor = int(head) if head.isdigit() else -1
        if call == "sendto":
            effects.append(Answer(texts[0].decode()))
        elif call == "close":
            opened.pop(descriptor, None)
        elif call in ("open", "openat"):
            name = inside[0]
            if name == "":
                opened[int(result)] = None
            elif name is not None and not name.endswith("-shm"):
                if name not in names:
                    names[name] = max([-1, *sizes]) + 1
                    sizes[names[name]] = 0
                    effects.append(Name(name, names[name]))
                if "O_TRUNC" in arguments:
                    effects.append(Truncate(names[name], 0))
                opened[int(result)] = names[name]
                places[int(result)] = 0
        elif call.startswith("unlink"):
            name = inside[0]
            if name in names:
                effects.append(Unlink(name))
                del names[name]
        elif call.startswith("rename"):
            old, new = inside
            if old in names and new is not None:
                names[new] = names.pop(old)
                effects.append(Name(new, names[new], old))
        elif descriptor in opened:
            file = opened[descriptor]
            if call in ("fsync", "fdatasync"):
                effects.append(Sync(file))
            elif file is not None and call == "lseek":
                places[descriptor] = int(result)
            elif file is not None and call == "ftruncate":
                effects.append(Truncate(file, int(arguments.split(",")[1])))
            elif file is not None and call in ("write", "pwrite64"):
                offset = places[descriptor]
                if call == "pwrite64":
                    offset = int(arguments.rsplit(",", 1)[1])
                else:
                    places[descriptor] += int(result)
                effects.append(Write(file, offset, texts[0][: int(result)]))
            else:
                raise LogError(f"unsupported strace line: {line[:200]}")
        elif any(name is not None for name in inside):
            raise LogError(f"unsupported strace line: {line[:200]}")
    return effects


def told(text: str) -> str:
    """Write a text as strace does it with -xx."""
    return "".join(f"\\x{byte:02x}" for byte in text.encode())


def _inside(path: bytes, folder: str) -> str | None:
    """Give a path's name in the folder, "" for the folder itself, None for one elsewhere."""
    here = folder.encode()
    if path == here:
        return ""
    return path[len(here) + 1 :].decode() if path.startswith(here + b"/") else None


class Recording:
    """A process's effects on a folder, and the states that a cut can leave of them.

    `before` holds the files that stood there, by name, in the order in which they are numbered.
    """

    def __init__(self, effects: list[Effect], before: dict[str, bytes] | None = None) -> None:
        self.effects, self.before = effects, before or {}
        self._kept_from = [self._kept(number) for number in range(len(effects))]

    def _kept(self, number: int) -> int:
        """Find the first moment from which on an effect survives every cut."""
        effect = self.effects[number]
        if isinstance(effect, (Sync, Answer)):
            return 0
        sync = Sync(None if isinstance(effect, (Name, Unlink)) else effect.file)
        later = range(number, len(self.effects))
        return next((one + 1 for one in later if self.effects[one] == sync), len(self.effects) + 1)

    def pending(self, cut: int) -> list[int]:
        """Number the effects before a cut that need not have survived it."""
        return [number for number in range(cut) if self._kept_from[number] > cut]

    def answers(self, cut: int) -> list[str]:
        """Give what the process had told before a cut."""
        return [one.told for one in self.effects[:cut] if isinstance(one, Answer)]

    def state(self, cut: int, fate: Fate, litter: random.Random) -> dict[str, bytes]:
        """Build the files that a cut leaves, if this is what became of what was not kept yet."""
        content = {number: bytearray(text) for number, text in enumerate(self.before.values())}
        found = {name: number for number, name in enumerate(self.before)}
        for number, effect in enumerate(self.effects[:cut]):
            sure = self._kept_from[number] <= cut
            if isinstance(effect, Write):
                file = content.setdefault(effect.file, bytearray())
                pieces = [(effect.offset, effect.data)] if sure else effect.pieces()
                for piece, (offset, data) in enumerate(pieces):
                    end = KEPT if sure else fate(number, piece)
                    if end == KEPT:
                        _put(file, offset, data)
                    elif end == LITTER and offset >= len(file):
                        _put(file, offset, litter.randbytes(len(data)))
            elif isinstance(effect, (Sync, Answer)) or not (sure or fate(number, 0) == KEPT):
                continue
            elif isinstance(effect, Truncate):
                file = content.setdefault(effect.file, bytearray())
                _put(file, effect.size, b"")
                del file[effect.size :]
            elif isinstance(effect, Name):
                if effect.before and found.get(effect.before) == effect.file:
                    del found[effect.before]
                found[effect.name] = effect.file
            else:
                found.pop(effect.name, None)
        return {name: bytes(content.get(file, b"")) for name, file in found.items()}

    def states(self, cut: int, dice: random.Random, rounds: int) -> Iterator[dict[str, bytes]]:
        """Give the states that a cut can have left: the plain ones, and `rounds` by the dice."""
        seen = set[tuple[tuple[str, bytes], ...]]()
        for fate in self._fates(cut, dice, rounds):
            state = self.state(cut, fate, dice)
            key = tuple(sorted(state.items()))
            if key not in seen:
                seen.add(key)
                yield state

    def _fates(self, cut: int, dice: random.Random, rounds: int) -> Iterator[Fate]:
        pending = self.pending(cut)
        yield lambda *_: KEPT
        if not pending:
            return
        yield lambda *_: LOST
        for one in pending:  # a generator's functions are asked before the next one is made
            yield lambda number, _: LOST if number == one else KEPT  # noqa: B023
            yield lambda number, _: KEPT if number == one else LOST  # noqa: B023
        last = self.effects[pending[-1]]
        for torn in range(1, len([*last.pieces()])) if isinstance(last, Write) else ():
            yield lambda number, piece: LOST if number == pending[-1] and piece >= torn else KEPT  # noqa: B023
        for _ in range(rounds):
            chance = dice.choice((0.1, 0.5, 0.9))
            yield lambda *_: KEPT if dice.random() < chance else dice.choice((LOST, LITTER))  # noqa: B023


def _put(file: bytearray, offset: int, data: bytes) -> None:
    file.extend(bytes(max(0, offset - len(file))))
    file[offset : offset + len(data)] = data
