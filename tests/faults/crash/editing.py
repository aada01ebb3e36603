#!/usr/bin/env python3
"""Check that `leases edit` loses no data while four writers change the same file.

    python3 tests/faults/crash/editing.py [--seconds 60] [--seed N] [--broken PART]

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

import argparse
import os
import random
import re
import string
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from signal import SIGKILL
from threading import Lock
from typing import Final

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from leasekit.cli.exits import ExitStatus
from leasekit.holds.files.copies import base_path
from leasekit.holds.files.swap import exchange

PROJECT: Final = Path(__file__).resolve().parents[3]

# Every run pauses between the last comparison and the exchange. Otherwise other writers hit that
# window so rarely that a broken variant can finish without a loss.
EDIT_PROGRAM: Final = """
import os
import sys
import time

from leasekit.__main__ import main
from leasekit.holds.files import edit
from leasekit.holds.files import swap

broken = sys.argv.pop(1)
real_exchange, real_digest = swap.exchange, swap.file_digest
delay_seconds = 0.03
digests = []

def remembered_digest(*arguments, **options):
    if not (broken and delay_seconds == 0):  # a control does not look at the replaced file
        digests.append(real_digest(*arguments, **options))
    return digests[-1]

def delayed_exchange(*paths):
    global delay_seconds
    time.sleep(delay_seconds)
    delay_seconds = 0  # do not delay the second exchange, which undoes the first
    if broken == "swap":
        os.replace(*paths)
        return True
    return real_exchange(*paths)

swap.exchange, swap.file_digest = delayed_exchange, remembered_digest
edit.can_exchange = lambda directory: True  # its own exchange would use up the delay
sys.exit(main())
"""
# Each command adds the word $0 and prints it once it is written. $1 is a line number.
SHELL_COMMANDS: Final = (
    'echo "$0" >> "$LEASE_OUTPUT" && echo "$0"',
    '{ sleep 0.1; echo "$0"; } >> "$LEASE_OUTPUT" && echo "$0"',
    # The line may be missing if the file was copied while `person` was saving it.
    'sed -i "$1s/$/ $0/" "$LEASE_OUTPUT" && grep -o "$0" "$LEASE_OUTPUT" || true',
)
REQUIRED_OUTCOMES: Final = ("published", "merged", "refused", "in conflict", "killed")
# `--end` can report a usage error, because a leftover copy is removed as soon as the file contains
# all of its changes.
EXPECTED_STATUSES: Final = (0, ExitStatus.LOST, ExitStatus.USAGE, -SIGKILL)
INITIAL_LINES: Final = 20
EDIT_TIMEOUT_SECONDS: Final = 60.0
KILL_PROBABILITY: Final = 0.1
DATABASE_PROBABILITY: Final = 0.2
WORD: Final = re.compile(r"(?:old|command|copy|person|log)\d{7}")  # the writer, and the time in ms
QUOTED_PATH: Final = re.compile(r"'(/[^']*)'")
CONFLICT: Final = re.compile(
    r"^<<<<<<< others\n(.*?)^=======\n(.*?)^>>>>>>> yours\n", re.MULTILINE | re.DOTALL
)


def main() -> int:
    """Run the writers, print the outcomes, and return the exit status."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument("--seconds", type=float, default=60, help="test duration (default: 60)")
    parser.add_argument("--seed", type=int, default=1, help="random seed (default: 1)")
    parser.add_argument(
        "--broken",
        choices=["swap", "look"],
        default="",
        help="disable a safeguard, as a negative control",
    )
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="editing-") as directory:
        writers = ConcurrentWriters(Path(directory).resolve(), options.seed, options.broken)
        writers.run(options.seconds)
        lost = writers.lost_words()
    for outcome in REQUIRED_OUTCOMES:
        print(f"{outcome:11} {writers.outcomes[outcome]:6,}")
    print(
        f"looked for {len(writers.written):,} words: {len(lost):,} lost, "
        f"{len(writers.overwritten):,} overwritten by the `person` writer (allowed)"
    )
    for word in lost:
        writer = word.rstrip(string.digits)
        elapsed_ms = int(word.removeprefix(writer))
        print(f"LOST: the word that `{writer}` wrote at {elapsed_ms / 1000:.3f} s")
    for failure in writers.failures:
        print(f"FAILED: {failure}")
    if options.broken:
        return 0 if lost else 1
    saw_all_outcomes = all(writers.outcomes[outcome] for outcome in REQUIRED_OUTCOMES)
    return 1 if lost or writers.failures or not saw_all_outcomes else 0


class ConcurrentWriters:
    """Four writers of one file, and a record of the words that they wrote."""

    def __init__(self, directory: Path, seed: int, broken: str) -> None:
        self.directory = directory
        self.file = directory / "plan.txt"
        self.stdout_path = directory / "stdout"  # collects the words that SHELL_COMMANDS print
        self.broken = broken
        self.rng = random.Random(seed)
        self.kill_probability = KILL_PROBABILITY
        self.written = {f"old{number:07}" for number in range(INITIAL_LINES)}
        self.overwritten: set[str] = set()
        self.reported_paths: set[Path] = set()
        self.leftover_copies: set[Path] = set()
        self.outcomes = Counter[str]()
        self.failures: list[str] = []
        # Serializes `person` and `log`, so that `person` knows exactly which words it overwrote.
        self.direct_write_lock = Lock()
        self.file.write_text("".join(f"{word}\n" for word in sorted(self.written)))
        self.started = time.monotonic()

    def run(self, seconds: float) -> None:
        """Run the writers for `seconds`, and then submit all leftover copies."""

        def repeat(write: Callable[[], None]) -> None:
            while time.monotonic() < self.started + seconds:
                write()
                time.sleep(self.rng.uniform(0, 0.3))

        with ThreadPoolExecutor() as pool:
            writers = (self.edit_with_command, self.edit_copy, self.overwrite, self.append)
            futures = [pool.submit(repeat, write) for write in writers]
            for future in futures:
                future.result()
        time.sleep(1)  # the shell command of a killed edit may still be running
        self.kill_probability = 0
        self.edit_with_command()  # its messages name the remaining copies
        while self.leftover_copies:
            self.edit_copy()
        self.written |= read_words(self.stdout_path)

    def lost_words(self) -> list[str]:
        """Return the words that should be in the file or in a reported copy, but are not."""
        missing = self.written - self.overwritten
        for path in (self.file, *self.reported_paths):
            missing -= read_words(path)
        return sorted(missing)

    def edit_with_command(self) -> None:
        """Act as `command`. If the edit is refused, a reported copy must contain the word."""
        word = self.new_word("command")
        line_number = self.rng.randint(1, INITIAL_LINES)
        script = self.rng.choice(SHELL_COMMANDS)
        status, paths = self.run_edit("--", "sh", "-c", script, word, str(line_number))
        if status == 0:
            self.outcomes["published"] += 1
        elif status == ExitStatus.LOST:
            self.outcomes["refused"] += 1
            if not any(word in read_words(path) for path in paths):
                names = [str(path) for path in paths]
                self.failures.append(f"the refused edit {word} was not saved in {names}")
        self.leftover_copies |= {path for path in paths if self.merge_base(path).exists()}

    def edit_copy(self) -> None:
        """Act as `copy`: submit a leftover or new working copy until it is accepted."""
        if self.leftover_copies:
            copy = self.leftover_copies.pop()
        else:
            word = self.new_word("copy")
            copy = self.directory / word
            status, _ = self.run_edit("--begin", str(copy))
            if status != 0:
                return
            copy.write_text(self.insert_word(word, copy.read_text()))
            self.written.add(word)
            time.sleep(self.rng.uniform(0, 0.1))
        while copy.exists():
            concurrent_words = read_words(self.file) - read_words(self.merge_base(copy))
            options = ["--end", str(copy)]
            if self.rng.random() < 1 / 3:
                options.append("--union")
            status, _ = self.run_edit(*options)
            if status == 0:
                self.outcomes["merged" if concurrent_words else "published"] += 1
            elif CONFLICT.search(text := read_if_exists(copy)):
                self.outcomes["in conflict"] += 1
                copy.write_text(CONFLICT.sub(resolve_conflict, text))

    def overwrite(self) -> None:
        """Act as `person`: save a stale version by renaming or in place, and record the damage."""
        word = self.new_word("person")
        text = self.file.read_text()
        time.sleep(self.rng.uniform(0, 0.03))
        text = self.insert_word(word, text)
        with self.direct_write_lock:
            if self.rng.random() < 0.5:
                temporary = self.directory / "new"
                temporary.write_text(text)
                exchange(str(temporary), str(self.file))  # like a rename, but keeps the old file
                replaced_text = temporary.read_text()
            else:
                with open(self.file, "r+") as file:
                    replaced_text = file.read()
                    file.seek(0)
                    file.truncate()
                    file.write(text)
        self.overwritten |= find_words(replaced_text) - find_words(text)
        self.written.add(word)

    def append(self) -> None:
        """Act as `log`: append a line."""
        word = self.new_word("log")
        with self.direct_write_lock, open(self.file, "a") as file:
            print(word, file=file)
        self.written.add(word)

    def merge_base(self, copy: Path) -> Path:
        """Return the path that stores the original content of a working copy."""
        return base_path(copy, str(self.file))

    def new_word(self, writer: str) -> str:
        elapsed_ms = round((time.monotonic() - self.started) * 1000)
        return f"{writer}{elapsed_ms:07}"

    def insert_word(self, word: str, text: str) -> str:
        """Return `text` with `word` appended to a random line, or on a new line."""
        lines = text.splitlines()
        if lines and self.rng.random() < 0.5:
            lines[self.rng.randrange(len(lines))] += f" {word}"
        else:
            lines.append(word)
        return "\n".join(lines) + "\n"

    def run_edit(self, *options: str) -> tuple[int, list[Path]]:
        """Run `leases edit`, and maybe kill it. Return its status and the paths that it printed."""
        environment = dict(os.environ)
        environment.pop("LEASES_DB", None)
        if self.rng.random() < DATABASE_PROBABILITY:
            environment["LEASES_DB"] = str(self.directory / "db")
        should_kill = self.rng.random() < self.kill_probability
        arguments = ["edit", str(self.file), "--ttl=1", *options]
        with open(self.stdout_path, "a") as stdout:
            try:
                process = subprocess.run(
                    [sys.executable, "-c", EDIT_PROGRAM, self.broken, *arguments],
                    cwd=PROJECT,
                    env=environment,
                    stdout=stdout,
                    stderr=subprocess.PIPE,
                    timeout=self.rng.uniform(0.05, 0.3) if should_kill else EDIT_TIMEOUT_SECONDS,
                )
                status = process.returncode
                stderr = process.stderr.decode()
            except subprocess.TimeoutExpired as error:  # run() has killed the process
                if not should_kill:
                    raise
                status = -SIGKILL
                stderr = (error.stderr or b"").decode()
                self.outcomes["killed"] += 1
        if status not in EXPECTED_STATUSES:
            self.failures.append(
                f"leases edit {' '.join(options)} exited with status {status}: {stderr}"
            )
        paths = [Path(path) for path in QUOTED_PATH.findall(stderr)]
        self.reported_paths |= set(paths)
        return status, paths


def resolve_conflict(conflict: re.Match[str]) -> str:
    """Keep the other side of a conflict, and append the words that only our side has."""
    theirs, ours = conflict.groups()
    if extra_words := find_words(ours) - find_words(theirs):
        return theirs + " ".join(sorted(extra_words)) + "\n"
    return theirs


def find_words(text: str) -> set[str]:
    return set(WORD.findall(text))


def read_words(path: Path) -> set[str]:
    return find_words(read_if_exists(path))


def read_if_exists(path: Path) -> str:
    try:
        return path.read_text()
    except FileNotFoundError:
        return ""


if __name__ == "__main__":
    sys.exit(main())
