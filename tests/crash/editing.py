#!/usr/bin/env python3
"""Check that `leases edit` loses no data while four writers change the same file.

    python3 tests/crash/editing.py [--seconds 60] [--seed N] [--broken PART]

The writers are:

command   edits the file with `leases edit FILE -- COMMAND`
copy      edits a working copy with `--begin` and `--end`, or submits a copy left by `command`
person    reads the whole file, waits, and overwrites it, without using leases
log       appends lines without using leases

The first two sometimes use a database and are killed at random. Each change adds a unique word that
identifies the writer and the time. At the end, every word must be in the file or in a copy that a
message named, unless `person` overwrote it.

The exit status is 1 if a word is lost, an edit has an unexpected result, or any of these outcomes
never occurred: published, merged, refused, in conflict, killed.

`--broken` runs a negative control, which exits with status 1 unless it loses words. `swap` disables
the atomic exchange of two files, and `look` skips the check of the file that was replaced.
"""

from __future__ import annotations

import argparse
import os
import random
import re
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from signal import SIGKILL
from threading import Lock
from typing import Final

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from leasekit.cli.exits import ExitStatus
from leasekit.files.copies import begun_of
from leasekit.files.swap import exchange

BROKEN: Final = {
    "": "",
    "swap": "swap.SWAP = 99",
    "look": "real = swap.exchange; swap.exchange = lambda *both: real(*both) and False",
}
# Every run pauses between the last comparison and the exchange. Otherwise other writers hit that
# window so rarely that a broken variant can finish without a loss.
PROGRAM: Final = """
import sys, time; from leasekit import __main__; from leasekit.files import swap
undelayed, pauses = swap.exchange, iter([0.03])
def delayed(*both):
    time.sleep(next(pauses, 0))
    return undelayed(*both)
swap.exchange = delayed
{}
sys.exit(__main__.main())"""
COMMANDS: Final = (  # each prints the word once it is written
    'echo "$0" >> "$LEASE_OUTPUT" && echo "$0"',
    '{ sleep 0.1; echo "$0"; } >> "$LEASE_OUTPUT" && echo "$0"',
    # A copy of what `person` has half saved may lack the line.
    'sed -i "$1s/$/ $0/" "$LEASE_OUTPUT" && grep -o "$0" "$LEASE_OUTPUT" || true',
)
KINDS: Final = "published", "merged", "refused", "in conflict", "killed"
LINES: Final = 20  # at the beginning
LIMIT: Final = 60.0  # seconds that an edit may take
WORD: Final = re.compile(r"(?:old|command|copy|person|log)\d{7}")
BOTH: Final = re.compile(r"^<<<<<<< others\n(.*?)^=======\n(.*?)^>>>>>>> yours\n", re.M | re.S)


def main() -> int:
    """Let them write for a while, and tell what has become of it."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=60, help="test duration (default: 60)")
    parser.add_argument("--seed", type=int, default=1, help="random seed (default: 1)")
    parser.add_argument(
        "--broken",
        choices=[*BROKEN][1:],
        default="",
        help="disable a safeguard, as a negative control",
    )
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="editing-") as folder:
        desk = Desk(Path(folder).resolve(), options.seed, BROKEN[options.broken])
        desk.work(options.seconds)
        lost = desk.lost()
    for kind in KINDS:
        print(f"{kind:11} {desk.ends[kind]:6,}")
    print(f"looked for {len(desk.written):,} words: {len(lost):,} lost,", end=" ")
    print(f"{len(desk.destroyed):,} overwritten by the `person` writer (allowed)")
    for word in lost:
        print(f"LOST: the word that `{word[:-7]}` wrote at {int(word[-7:]) / 1000:.3f} s")
    for wrong in desk.wrongs:
        print(f"FAILED: {wrong}")
    if options.broken:
        return 0 if lost else 1
    return 1 if lost or desk.wrongs or not all(desk.ends[kind] for kind in KINDS) else 0


class Desk:
    """A file, its writers, and what is known of their words."""

    def __init__(self, folder: Path, seed: int, broken: str) -> None:
        self.folder, self.file, self.printed = folder, folder / "plan.txt", folder / "printed"
        self.program, self.dice, self.deadly = PROGRAM.format(broken), random.Random(seed), 0.1
        self.written = {f"old{number:07}" for number in range(LINES)}
        self.destroyed, self.named, self.left = set[str](), set[Path](), set[Path]()
        self.ends, self.wrongs = Counter[str](), list[str]()
        # `person` and `log` alone take turns, to know who has destroyed what.
        self.careless = Lock()
        self.file.write_text("".join(f"{word}\n" for word in sorted(self.written)))
        self.begun = time.monotonic()

    def work(self, seconds: float) -> None:
        """Let all write for so long, and then take up what was left behind."""

        def repeat(write: Callable[[], None]) -> None:
            while time.monotonic() < self.begun + seconds:
                write()
                time.sleep(self.dice.uniform(0, 0.3))

        with ThreadPoolExecutor() as pool:
            writers = self.command, self.copy, self.person, self.log
            for writer in [pool.submit(repeat, write) for write in writers]:
                writer.result()
        time.sleep(1)  # the command of an edit that was killed works on
        self.deadly = 0
        self.command()  # which is told what is left
        while self.left:
            self.copy()

    def lost(self) -> list[str]:
        """Return the words that are nowhere."""
        self.written |= words(self.printed)
        there = set[str]().union(*map(words, [self.file, *self.named]))
        return sorted(self.written - there - self.destroyed)

    def command(self) -> None:
        """Change a line, or append one; if that is refused, the word must be where it is said."""
        word, line = self.word("command"), str(self.dice.randint(1, LINES))
        status, paths = self.edit("--", "sh", "-c", self.dice.choice(COMMANDS), word, line)
        if status == ExitStatus.LOST and not any(word in words(path) for path in paths):
            self.wrongs.append(f"the refused edit {word} was not saved in {[*map(str, paths)]}")
        self.ends[{0: "published", ExitStatus.LOST: "refused"}.get(status, "")] += 1
        self.left |= {path for path in paths if begun_of(path, str(self.file)).exists()}

    def copy(self) -> None:
        """Begin a copy and change it, or take up one that was left; end it until it is in."""
        if self.left:
            copy = self.left.pop()
        else:
            word = self.word("copy")
            copy = self.folder / word
            if self.edit("--begin", str(copy))[0]:
                return
            copy.write_text(self.add(word, copy.read_text()))
            self.written.add(word)
            time.sleep(self.dice.uniform(0, 0.1))
        while copy.exists():
            others = words(self.file) - words(begun_of(copy, str(self.file)))
            status, _ = self.edit("--end", str(copy), *["--union"] * self.dice.choice((0, 0, 1)))
            if not status:
                self.ends["merged" if others else "published"] += 1
            elif BOTH.search(text := read(copy)):
                self.ends["in conflict"] += 1
                copy.write_text(BOTH.sub(mended, text))

    def person(self) -> None:
        """Read all, think, and save all, into the file or by a new one; note what that destroys."""
        word, text = self.word("person"), self.file.read_text()
        time.sleep(self.dice.uniform(0, 0.03))
        text = self.add(word, text)
        with self.careless:
            if self.dice.random() < 0.5:
                (new := self.folder / "new").write_text(text)
                exchange(str(new), str(self.file))  # a rename that keeps what was there
                old = new.read_text()
            else:
                with open(self.file, "r+") as file:
                    old = file.read()
                    file.seek(0)
                    file.truncate()
                    file.write(text)
        self.destroyed |= {*WORD.findall(old)} - {*WORD.findall(text)}
        self.written.add(word)

    def log(self) -> None:
        """Append a line."""
        word = self.word("log")
        with self.careless, open(self.file, "a") as file:
            print(word, file=file)
        self.written.add(word)

    def word(self, who: str) -> str:
        """Return a new word."""
        return f"{who}{round((time.monotonic() - self.begun) * 1000):07}"

    def add(self, word: str, text: str) -> str:
        """Add a word to some line, or a line."""
        lines = text.splitlines()
        if lines and self.dice.random() < 0.5:
            lines[self.dice.randrange(len(lines))] += f" {word}"
        else:
            lines.append(word)
        return "\n".join([*lines, ""])

    def edit(self, *options: str) -> tuple[int, list[Path]]:
        """Run `leases edit`, or kill it in the midst; return its status, and what it has named."""
        environment = dict(os.environ)
        environment.pop("LEASES_DB", None)
        if self.dice.random() < 0.2:
            environment["LEASES_DB"] = str(self.folder / "db")
        dies = self.dice.random() < self.deadly
        command = [sys.executable, "-c", self.program, "edit", str(self.file), "--ttl=1", *options]
        with open(self.printed, "a") as printed:
            try:
                ended = subprocess.run(
                    command,
                    cwd=Path(__file__).parents[2],
                    env=environment,
                    stdout=printed,
                    stderr=subprocess.PIPE,
                    timeout=self.dice.uniform(0.05, 0.3) if dies else LIMIT,
                )
                status, told = ended.returncode, ended.stderr.decode()
            except subprocess.TimeoutExpired as late:  # and killed
                if not dies:
                    raise
                status, told = -SIGKILL, (late.stderr or b"").decode()
                self.ends["killed"] += 1
        # A copy that is left is cleared away as soon as all of it is in the file.
        if status not in (0, ExitStatus.LOST, -SIGKILL, ExitStatus.USAGE):
            self.wrongs.append(
                f"leases edit {' '.join(options)} exited with status {status}: {told}"
            )
        paths = [Path(path) for path in re.findall(r"'(/[^']*)'", told)]
        self.named |= {*paths}
        return status, paths


def mended(found: re.Match[str]) -> str:
    """Return what others have written in some lines, and what else there is in ours."""
    others, ours = found.groups()
    more = {*WORD.findall(ours)} - {*WORD.findall(others)}
    return others + " ".join(sorted(more)) + "\n" * bool(more)


def words(path: Path) -> set[str]:
    """Return the words of a file."""
    return {*WORD.findall(read(path))}


def read(path: Path) -> str:
    """Return the text of a file; one that is gone by now has none."""
    with suppress(FileNotFoundError):
        return path.read_text()
    return ""


if __name__ == "__main__":
    sys.exit(main())
