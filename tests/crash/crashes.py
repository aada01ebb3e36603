#!/usr/bin/env python3
"""Check that leases.py keeps acknowledged changes through crashes, I/O errors and power failures.

    python3 tests/crash/crashes.py [--quick] [--seed N] [kills] [errors] [cuts]

The script runs crash_worker.py with three workloads: database operations in WAL mode (the library's
default), the same operations with a rollback journal (DELETE), and saving results.json. It requires
Linux and `strace`. If tracing is unavailable, it prints the reason and exits with status 0.

kills   Kill the worker at each system call that opens, writes, syncs, truncates, renames, unlinks
        or locks a file.
errors  Make each of those calls, except locks, fail with ENOSPC, EIO or EINTR, once or three times
        in a row. The worker retries on the same object or, in a separate run, is killed.
cuts    Simulate a power failure after each file change; power.py describes the model.

The tables must then contain exactly the acknowledged changes. After a kill or a power failure, they
may also contain the whole of the interrupted operation. A power failure may undo an unsynced
renewal.

Each part has a negative control that must lose data: an in-memory journal for kills, no journal for
errors, and `synchronous = NORMAL` or an unsynced save for cuts. The exit status is 1 if a check
fails or a control loses nothing.

The following SQLite behaviors are counted and allowed, but only for the operation that failed:

- If syncing the WAL fails, the operation raises. No open connection sees its change, and the next
  commit overwrites it. However, if all processes are killed first, recovery finds a complete
  transaction in the WAL and applies it.
- With a rollback journal, SQLite commits by deleting the journal and then syncs the directory. If
  that sync fails, the operation raises even though it has committed.
- If SQLite cannot open a file for writing, it opens it read-only. Writes then raise until the
  object is reopened, so the worker reopens it after this kind of `openat` failure.

Limitations:

- Errors from the caller's own SQL in a transaction block are not required to name the path.
- SQLite ignores some failures to sync a directory or checkpoint the WAL, retries after EINTR, and
  reports some locking errors as a busy database. A power failure after an ignored error can lose
  the directory entry of a new file.
- The disk is assumed to honor syncs and to write sectors atomically. A second power failure during
  recovery and corruption of file system metadata are not simulated.
- Writes to shared memory (`-shm`) use no system calls, so they are never interrupted.
"""

from __future__ import annotations

import argparse
import json
import os
import random
import re
import shutil
import signal
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import leases
from experiment.adapters.stores import memory
from leases import WRITE_AHEAD, FencedSink, LeaseTable
from run_experiment import save
from tests.crash import power
from tests.crash.crash_worker import JOURNAL, NEW, OLD, OWN, PROGRAMMES, RENEWAL, Rows, owed

HERE: Final = Path(__file__).resolve().parent
LIMIT: Final = 60.0  # seconds, for each wait
STEADY: Final = ("-qq", "-e", "signal=none")
CHANGING: Final = (
    *("write", "pwrite64", "fsync", "fdatasync", "ftruncate", "fallocate"),
    *("rename", "renameat", "renameat2", "unlink", "unlinkat"),
)
LOCKING: Final = ("fcntl",)
OPENING: Final = ("openat",)
ERRORS: Final = ("ENOSPC", "EIO", "EINTR")
ROW: Final = 3  # how often in a row, in the second half of the errors
TRIES: Final = 20
QUICK_KILLS, QUICK_ERRORS = 30, 4  # points of each plan
KINDS: Final = {"calls": "Error", "save": "ExperimentError"}  # sqlite3's
SHM: Final = 32_768


class Point(NamedTuple):
    """The nth call of a name since the process began, and the file that it was made on."""

    call: str
    nth: int
    file: str


class Plan(NamedTuple):
    """What is run: a programme, in a journal mode, with a degree of syncing."""

    programme: str
    journal: str = OWN
    synchronous: str = OWN

    def __str__(self) -> str:
        names = {"save": "results.json", "calls": "WAL" if self.journal == OWN else self.journal}
        return names[self.programme]


PLANS: Final = (Plan("calls"), Plan("calls", "DELETE"), Plan("save"))


class Complaint(Exception):
    """Something that was owed and is not there."""


def main() -> int:
    """Run what was asked for, and tell what was wrong."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawTextHelpFormatter
    )
    parser.add_argument(
        "parts", nargs="*", metavar="PART", help="kills, errors or cuts (default: all)"
    )
    parser.add_argument(
        "--quick", action="store_true", help="test a random sample (about a minute)"
    )
    parser.add_argument("--seed", type=int, default=1, help="random seed (default: 1)")
    options = parser.parse_args()
    parts = {"kills": kills, "errors": errors, "cuts": cuts}
    if wrong := {*options.parts} - {*parts}:
        parser.error(f"unknown part: {', '.join(sorted(wrong))} (choose from {', '.join(parts)})")
    chosen = options.parts or [*parts]
    if missing := untraceable():
        print(f"skipped {', '.join(chosen)}: {missing}")
        return 0
    wrongs = 0
    for name in chosen:
        dice = random.Random(options.seed)
        for plan in PLANS:
            started = time.monotonic()
            told, complaints = "not run", Counter[str]()
            with blaming(complaints, "baseline run without faults"):
                told, complaints = parts[name](plan, dice, options.quick)
            print(f"{name:6}  {plan!s:12}  {told}, {time.monotonic() - started:.0f} s", flush=True)
            for complaint, often in complaints.most_common(20):
                print(f"  FAILED ({often} times): {complaint}")
            wrongs += complaints.total()
    print("no acknowledged change was lost" if not wrongs else f"{wrongs} checks failed")
    return 1 if wrongs else 0


def untraceable() -> str:
    """Say why nothing can be traced here, if so."""
    if not sys.platform.startswith("linux"):
        return "Linux is required"
    if shutil.which("strace") is None:
        return "strace is not installed"
    tried = subprocess.run(
        ["strace", "-f", "-o", os.devnull, "true"], capture_output=True, text=True, timeout=LIMIT
    )
    return f"strace cannot trace processes: {tried.stderr.strip()}" if tried.returncode else ""


# ---- Kills


def kills(plan: Plan, dice: random.Random, quick: bool) -> tuple[str, Counter[str]]:
    """Kill the worker at each point; as a control, also where a journal is kept in memory only."""
    points = chosen_points(plan, (*CHANGING, *OPENING, *LOCKING), dice, QUICK_KILLS * quick)
    complaints = killed(plan, points)
    told = f"killed at {len(points)} points"
    if plan.journal == "DELETE":
        less = plan._replace(journal="MEMORY")
        points = chosen_points(less, ("pwrite64",), dice, 0)[::4]
        lost = killed(less, points)
        told += f"; negative control lost data at {lost.total()} of {len(points)} points"
        if not lost:
            complaints["the negative control (no journal on disk) lost no data"] += 1
    return told, complaints


def killed(plan: Plan, points: list[Point]) -> Counter[str]:
    """Kill one worker at each of these points, and judge what it leaves."""
    complaints = Counter[str]()
    for point in points:
        with blaming(complaints, f"killed at {point.call} on {point.file}"), fresh(plan) as folder:
            judge(plan, folder, kill(plan, folder, point), begun=True)
    return complaints


def kill(plan: Plan, folder: Path, point: Point) -> int:
    """Kill a worker as it enters a call, and say how many calls it had answered."""
    inject = f"inject={point.call}:signal=KILL:when={point.nth}"
    with Run(plan, folder, "-y", "-e", f"trace={point.call}", "-e", inject) as run:
        run.answer_all()
    # The last line has no result: the call was entered, and never made.
    last = (run.log().splitlines() or [""])[-1]
    if not last.endswith("= ?"):
        raise Complaint(f"SIGKILL was not injected; last traced call: {last}")
    if str(folder) not in last:
        raise Complaint(f"SIGKILL was injected at a call outside the test directory: {last}")
    return run.answered


# ---- Errors


def errors(plan: Plan, dice: random.Random, quick: bool) -> tuple[str, Counter[str]]:
    """Let each point fail; as a control, also where nothing can be rolled back."""
    points = chosen_points(plan, (*CHANGING, *OPENING), dice, QUICK_ERRORS * quick)
    ways = [(error, *way) for error in ERRORS for way in ((1, False), (ROW, False), (1, True))]
    told, complaints = failed(plan, points, ways)
    told = f"injected errors at {len(points)} points: {told}"
    if plan.journal == "DELETE":
        less = plan._replace(journal="OFF")
        points = chosen_points(less, ("pwrite64",), dice, 0)[::4]
        _, lost = failed(less, points, [("EIO", 1, False)])
        told += f"; negative control lost data at {lost.total()} of {len(points)} points"
        if not lost:
            complaints["the negative control (no journal on disk) lost no data"] += 1
    return told, complaints


def failed(
    plan: Plan, points: list[Point], ways: list[tuple[str, int, bool]]
) -> tuple[str, Counter[str]]:
    """Let these points fail in these ways, and count what came of it."""
    complaints, counts = Counter[str](), Counter[str]()
    for point in points:
        for error, often, ends in ways:
            name = f"{error} at {point.call} on {point.file}"
            name += f", {often} times" * (often > 1) + ", then killed" * ends
            with blaming(complaints, name), fresh(plan) as folder:
                counts[fail(plan, folder, point, error, often, ends)] += 1
    return ", ".join(f"{number} {what}" for what, number in counts.items()), complaints


def fail(plan: Plan, folder: Path, point: Point, error: str, often: int, ends: bool) -> str:
    """Let one point fail; say what came of it."""
    when = f"{point.nth}..{point.nth + often - 1}" if often > 1 else f"{point.nth}"
    raised, anew = 0, False
    late = synced_late(plan, point)
    done = late == "directory"
    ends = ends or done
    inject = f"inject={point.call}:error={error}:when={when}"
    with Run(plan, folder, "-y", "-e", f"trace={point.call}", "-e", inject) as run:
        for message in run.messages():
            if message[0] == "raised":
                raised += 1
                _, kind, text, own = message
                if kind != KINDS[plan.programme] or not (own or str(folder) in text):
                    raise Complaint(
                        f"exception has an undocumented type or omits the path: {message}"
                    )
                if not done:
                    look(plan, folder, run.answered)
                if raised > TRIES:
                    raise Complaint(f"the object still raises after {TRIES} retries")
                if ends:
                    run.kill()
                elif point.call == "openat" and "readonly" in text and not run.opening():
                    # SQLite has tried to open for reading alone, and the object stays so.
                    run.open_anew()
                    anew = True
                else:
                    run.go_on()
    if "(INJECTED)" not in run.log():
        raise Complaint("the error was not injected")
    if not (ends and raised):
        if run.answered != len(PROGRAMMES[plan.programme]):
            raise Complaint(f"the worker exited early, after {run.answered} operations")
        judge(plan, folder, run.answered)
        if anew:
            return "succeeded after reopening"
        return "succeeded on retry" if raised else "succeeded without raising"
    try:
        judge(plan, folder, run.answered)
    except Complaint:
        if not late:
            raise
        judge(plan, folder, run.answered + 1)
        return f"committed despite a failed {late} sync"
    return "raised and left no change after a kill"


def synced_late(plan: Plan, point: Point) -> str:
    """Name what a point syncs when a commit is whole already, though not on disk; mostly nothing.

    If that fails, the call raises, and its change may be found done.
    """
    if "sync" in point.call:
        # Whoever reads the log next can't know that it was not synced.
        # https://sqlite.org/walformat.html, section 4.3
        if point.file.endswith("-wal"):
            return "WAL"
        # The end of a rollback journal is the commit, and only then its folder is synced.
        # https://sqlite.org/pragma.html#pragma_synchronous, EXTRA
        if plan.journal == "DELETE" and point.file == "the folder":
            return "directory"
    return ""


# ---- Power cuts


def cuts(plan: Plan, dice: random.Random, quick: bool) -> tuple[str, Counter[str]]:
    """Cut the power after each call, with the library's syncing and with less."""
    rounds = 3 if quick else 40
    complaints = Counter[str]()
    told, lost = cut(plan, dice, rounds, 0.2 if quick else 1.0)
    complaints.update(lost)
    less = plan._replace(synchronous="OFF" if plan.programme == "save" else "NORMAL")
    control, lost = cut(less, dice, rounds, 0.2)
    if not lost:
        complaints["the negative control (fewer syncs) lost no data"] += 1
    return f"{told}; negative control {control}, {lost.total()} with data loss", complaints


def cut(plan: Plan, dice: random.Random, rounds: int, share: float) -> tuple[str, Counter[str]]:
    """Record one run, build what each cut can have left of it, and judge that."""
    before = {}
    if plan.programme == "save":
        before["results.json"] = OLD.encode()
    recording = power.Recording(record(plan, tuple(before)), before)
    complaints, states = Counter[str](), 0
    moments = range(len(recording.effects) + 1)
    for moment in moments:
        if moment != moments[-1] and dice.random() >= share:
            continue
        answers = [json.loads(told) for told in recording.answers(moment)]
        answered = sum(answer[0] == "answered" for answer in answers)
        after = recording.effects[moment - 1] if moment else None
        for state in recording.states(moment, dice, rounds):
            states += 1
            name = f"power failure after {type(after).__name__}, {answered} operations acknowledged"
            with blaming(complaints, name), ram() as folder:
                for file, content in state.items():
                    Path(folder, file).write_bytes(content)
                if plan.programme == "calls" and dice.random() < 0.5:
                    Path(folder, "leases.db-shm").write_bytes(dice.randbytes(SHM))
                newest = PROGRAMMES[plan.programme][max(answered, 1) - 1].name
                judge(plan, folder, answered, begun=True, undone=newest == RENEWAL)
    return f"checked {states} disk states", complaints


def record(plan: Plan, before: tuple[str, ...]) -> list[power.Effect]:
    """Let strace write down what a run does to its files."""
    with fresh(plan) as folder:
        options = ("-xx", "-s", "1000000", "-e", f"trace=?{',?'.join(power.CALLS)}")
        with Run(plan, folder, *options) as run:
            run.answer_all()
        _, _, log = run.log().partition(power.told("begin"))
        return power.read_log(log.partition("\n")[2], str(folder), before)


# ---- Judging


def look(plan: Plan, folder: Path, answered: int) -> None:
    """Compare what stands there with what the answered calls owe; change nothing."""
    if plan.programme == "save":
        held = Path(folder, "results.json").read_text(encoding="utf-8")
        if held != (NEW if answered else OLD):
            raise Complaint("results.json does not match the last acknowledged save")
        return
    if (found := held_rows(folder)) != owed(answered):
        raise Complaint(f"after {answered} operations, table {difference(found, owed(answered))}")


def judge(
    plan: Plan, folder: Path, answered: int, *, begun: bool = False, undone: bool = False
) -> None:
    """Open what is left and compare it.

    With `begun`, the next call may have been done too; with `undone`, the last may not be there.
    """
    if plan.programme == "save":
        judge_results(folder, answered, begun)
        return
    path = folder / "leases.db"
    own = plan.journal == OWN
    with mock.patch.object(leases, "WRITE_AHEAD", WRITE_AHEAD if own else JOURNAL + plan.journal):
        try:
            with LeaseTable(path, timeout=0) as table, FencedSink(path, timeout=0) as sink:
                found = held_rows(folder)
                wanted = [owed(answered + more) for more in range(-undone, 1 + begun)]
                if found not in wanted:
                    told = f"after {answered} operations, table {difference(found, wanted[0])}"
                    raise Complaint(f"unexpected rows {told}")
                go_on(table, sink, found)
            with closing(sqlite3.connect(path)) as plain:
                if plain.execute("PRAGMA integrity_check").fetchall() != [("ok",)]:
                    raise Complaint("the database is damaged: integrity_check failed")
        except Complaint:
            raise
        except Exception as error:  # whatever it is, nothing may be raised any more
            told = re.sub(r"\(database.*", "", f"{type(error).__name__}: {error}")
            raise Complaint(f"the database is unusable after the fault: {told}") from None


def judge_results(folder: Path, answered: int, begun: bool) -> None:
    """Old or new, whole; and the next save works. A cut may bring back the old one."""
    held = Path(folder, "results.json").read_bytes().decode(errors="replace")
    if held not in ((OLD, NEW) if begun else (NEW if answered else OLD,)):
        raise Complaint(f"results.json has unexpected content ({len(held)} characters)")
    save(OLD, Path(folder, "results.json"))


def go_on(table: LeaseTable, sink: FencedSink, found: Rows) -> None:
    """Claim at once, in a higher epoch, what is left, and a resource that is new."""
    for resource, row in {**found["lease"], "new": ("new", "", 0, 0, None)}.items():
        _, _, epoch, _, result = row
        claimed = table.claim(resource, "B", now=100, ttl=10)
        if (claimed.epoch if claimed else None) != (None if result is not None else epoch + 1):
            raise Complaint(f"claim of {resource!r} after epoch {epoch} wrongly returned {claimed}")
        if claimed and sink.seal(resource, claimed.epoch) != "sealed":
            raise Complaint(f"{resource!r} can't be sealed")


def held_rows(folder: Path) -> Rows:
    """Read all rows through a plain connection; a table that is not there has none."""
    rows: Rows = {"lease": {}, "sink": {}, "work": {}}
    path = folder / "leases.db"
    if not path.exists():
        return rows
    try:
        with closing(sqlite3.connect(path, timeout=0)) as plain:
            tables = {name for (name,) in plain.execute("SELECT name FROM sqlite_master")}
            for table in rows.keys() & tables:
                rows[table] = {row[0]: row for row in plain.execute(f"SELECT * FROM {table}")}
    except sqlite3.Error as error:
        raise Complaint(f"cannot read the database: {error}") from None
    return rows


def difference(found: Rows, wanted: Rows) -> str:
    """Say where two sets of rows differ, in short."""
    return "; ".join(
        f"{table}: {str(found[table].get(name))[:60]}, not {str(wanted[table].get(name))[:60]}"
        for table in found
        for name in sorted({*found[table], *wanted[table]}, key=str)
        if found[table].get(name) != wanted[table].get(name)
    )


@contextmanager
def blaming(complaints: Counter[str], name: str) -> Iterator[None]:
    """Count a complaint with what it was about, and go on."""
    try:
        yield
    except Complaint as complaint:
        complaints[f"{name}: {complaint}"] += 1


# ---- Running


class Run:
    """A worker under strace."""

    def __init__(self, plan: Plan, folder: Path, *options: str) -> None:
        self.answered, self.pid, self.folder = 0, 0, folder
        self._programme = PROGRAMMES[plan.programme]
        self._log = folder.parent / f"{folder.name}.log"
        # A filter in the kernel is several times as fast, but strace 6.1 kills nobody under it.
        faster = () if "signal=KILL" in options[-1] else ("--seccomp-bpf",)
        self._socket, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self._socket.settimeout(LIMIT)
        with theirs:
            theirs.set_inheritable(True)
            worker = (
                *(sys.executable, "-I", "-S", "-B", str(HERE / "crash_worker.py")),
                *(str(theirs.fileno()), plan.programme, str(folder), *plan[1:]),
            )
            self.process = subprocess.Popen(
                ["strace", "-f", *faster, *STEADY, *options, "-o", str(self._log), *worker],
                pass_fds=[theirs.fileno()],
                stdin=subprocess.DEVNULL,
                stderr=subprocess.PIPE,
            )

    def __enter__(self) -> Run:
        return self

    def __exit__(self, *_: object) -> None:
        self._socket.close()  # a worker that waits then ends
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(LIMIT)
        if self.process.poll() is None:
            self.kill()
            self.process.kill()
            self.process.wait(LIMIT)
        if self.process.stderr:
            with self.process.stderr as stream:
                sys.stderr.write(stream.read().decode())

    def messages(self) -> Iterator[Any]:
        """Give what the worker tells of its calls; hold each answer against what is owed."""
        while told := self._hear():
            message = json.loads(told)
            if message[0] == "begin":
                self.pid = message[1]
                continue
            if message[0] == "ended":
                continue
            if message[0] == "answered":
                step = self._programme[self.answered]
                if message[1] != step.answer:
                    raise Complaint(f"{step.name} returned {message[1]}, expected {step.answer}")
                self.answered += 1
            yield message

    def answer_all(self) -> None:
        """Hear the worker to its end, which is to come without an error."""
        for message in self.messages():
            if message[0] != "answered":
                raise Complaint(f"unexpected message from the worker: {message}")

    def _hear(self) -> bytes:
        try:
            return self._socket.recv(100_000)
        except ConnectionError:
            return b""
        except TimeoutError:
            raise Complaint(f"the worker sent no message for {LIMIT} s") from None

    def go_on(self) -> None:
        """Let the worker try again after an error."""
        self._socket.send(b"!")

    def opening(self) -> bool:
        """Tell whether the call that is not answered yet is an opening."""
        return self._programme[self.answered].name.startswith("open")

    def open_anew(self) -> None:
        """Let the worker open its objects anew, and try again."""
        self._socket.send(b"O")

    def kill(self) -> None:
        """Kill the worker, not strace, which ends by itself then."""
        with suppress(ProcessLookupError):
            if self.pid:
                os.kill(self.pid, signal.SIGKILL)

    def log(self) -> str:
        """Give what strace has written down."""
        return self._log.read_text(encoding="utf-8", errors="replace")


def chosen_points(
    plan: Plan, calls: tuple[str, ...], dice: random.Random, most: int
) -> list[Point]:
    """Find each call that is made on the folder's files, or a sample of them."""
    points, counts = [], Counter[str]()
    with fresh(plan) as folder:
        with Run(plan, folder, "-y", "-e", f"trace=?{',?'.join(calls)},sendto") as run:
            run.answer_all()
        begun = False
        for line in run.log().splitlines():
            found = re.match(r"\d+ +(\w+)\(", line)
            if not found:
                continue
            call = found[1]
            counts[call] += 1
            begun = begun or call == "sendto"
            if begun and call != "sendto" and str(folder) in line:
                name = line.rpartition(str(folder))[2]
                file = re.sub(r"\d+", "N", re.split(r"[\">]", name.lstrip("/"))[0]) or "the folder"
                points.append(Point(call, counts[call], file))
    return sorted(dice.sample(points, most)) if 0 < most < len(points) else points


@contextmanager
def fresh(plan: Plan) -> Iterator[Path]:
    """Give a folder for one run, with the old results where they are to be replaced."""
    with tempfile.TemporaryDirectory(prefix="crashes-", dir=RAM) as parent:
        folder = Path(parent, "files")
        folder.mkdir()
        if plan.programme == "save":
            save(OLD, folder / "results.json")
        yield folder


@contextmanager
def ram() -> Iterator[Path]:
    """Give a folder for one state."""
    with tempfile.TemporaryDirectory(prefix="crashes-", dir=RAM) as folder:
        yield Path(folder)


# A real sync would tell nothing here: the kernel survives, and so does what it was given.
RAM: Final = memory()

if __name__ == "__main__":
    sys.exit(main())
