# /// script
# requires-python = ">=3.10"
# dependencies = []
# ///
"""Share jobs among worker processes with leases, and check that no output is overwritten.

    python3 examples/worker_pool.py                        run 24 jobs on four workers
    python3 examples/worker_pool.py --chaos --seconds 60   pause, resume and kill workers
    python3 examples/worker_pool.py --chaos --unfenced     show what happens without fencing
    python3 examples/worker_pool.py --store MODULE         use another store

Each worker claims a free job, writes to the sink several times while a heartbeat renews the lease,
and completes the job with the last value that it wrote.

`--chaos` pauses workers until their leases expire, so they resume after another worker has taken
over. It also kills and replaces workers. `--unfenced` uses a sink in which the last write wins,
to show that heartbeats alone do not prevent stale writes.

Output:

    jobs done              jobs that have a result in the lease table
    takeovers              claims of a job that had been claimed before
    stale writes refused   writes for which the sink returned "stale"
    silent overwrites      completed jobs whose value in the sink is not the last one written by
                           the worker that completed them
    leases lost            claims that did not end in a completion, by cause: the worker was paused
                           or killed, a paused worker held the database lock, or the machine stalled

The check does not rely on the sink's own history. Each worker appends to a synced log before and
after every write. When all workers have resumed and exited, the parent compares those logs with the
sink and the lease table.

A store is a module that defines `LeaseTable` and `FencedSink`. It may also define `fresh()`, a
context manager that yields a location for each; the default is two temporary files.

Exit status:

    0     every job was completed once, nothing was overwritten, and every lost lease has a known
          cause (causes are not checked with `--unfenced`)
    1     a check failed
    2     the arguments are invalid, or the pool could not run
    130   interrupted

Requires POSIX signals.
"""

from __future__ import annotations

import argparse
import importlib
import json
import multiprocessing
import os
import random
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, nullcontext
from functools import partial
from importlib.util import find_spec
from io import FileIO
from multiprocessing import resource_tracker
from multiprocessing.context import SpawnProcess
from pathlib import Path
from types import ModuleType
from typing import NamedTuple, NoReturn, TypeVar

if find_spec("leases") is None:
    sys.path.insert(0, str(Path(__file__).resolve().parent.parent))
from leases import FencedSink, Lease, LeaseTable, Outcome, heartbeat, take_over

TTL = 1000  # lease duration in milliseconds
TIMEOUT = 0.4  # busy timeout in seconds; this plus the renewal interval must be less than TTL
STEP = 0.04  # average seconds of simulated work before each write
LIMIT = 30.0  # timeout in seconds for retries, progress and process exit
# These exceptions indicate a programming error rather than an outage, so they are not retried.
DEFECTS = (ArithmeticError, AttributeError, LookupError, RuntimeError, TypeError, ValueError)
ACCEPTED = ("written", "replay")
Answer = TypeVar("Answer")


def main(arguments: Sequence[str] | None = None) -> int:
    """Run the command line and return the exit status."""
    options = parse(arguments)
    return report("worker_pool.py", partial(run, options))


def run(options: argparse.Namespace) -> list[str]:
    """Run the pool on temporary stores and return any failure messages."""
    with places(options):
        pool = Pool(options, work, CHAOS)
        return pool.run() + judge(options, pool.troubles)


def report(program: str, run: Callable[[], list[str]]) -> int:
    """Call `run`, print its failures or exception, and return the exit status."""
    try:
        failures = run()
    except KeyboardInterrupt:
        print(f"{program}: interrupted", file=sys.stderr)
        return 130
    except Exception as error:  # each store has its own exception types
        told = f"{type(error).__name__}: {error}".split()
        print(f"{program}:", *told, file=sys.stderr)
        return 2
    for failure in failures:
        print(failure)
    return 1 if failures else 0


class Parser(argparse.ArgumentParser):
    """An argument parser that reports usage errors on one line."""

    def error(self, message: str) -> NoReturn:
        """Print the message without the usage text, and exit with status 2."""
        self.exit(2, f"{self.prog}: {message} (see --help)\n")


def parse(arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse this program's arguments."""
    parser = offer("worker_pool.py", __doc__, workers=4, jobs=24)
    add = parser.add_argument
    add("--store", default="leases", metavar="MODULE", help="module name or path (default: leases)")
    add("--unfenced", action="store_true", help="disable fencing, so the last write wins")
    return read(parser, arguments)


def offer(program: str, about: str, workers: int, jobs: int) -> Parser:
    """Build a parser for the options shared with async_worker.py."""
    form = argparse.RawDescriptionHelpFormatter
    parser = Parser(program, description=about, formatter_class=form)
    add, until = parser.add_argument, parser.add_mutually_exclusive_group().add_argument
    add(
        "--workers",
        type=int,
        default=workers,
        metavar="N",
        help=f"number of worker processes (default: {workers})",
    )
    until("--jobs", type=int, default=jobs, metavar="N", help=f"number of jobs (default: {jobs})")
    until("--seconds", type=int, metavar="S", help="start jobs for S seconds, then finish them")
    add("--chaos", action="store_true", help="pause, resume and kill workers at random")
    add("--seed", type=int, default=0, help="random seed for faults and job lengths (default: 0)")
    return parser


def read(parser: Parser, arguments: Sequence[str] | None) -> argparse.Namespace:
    """Parse the arguments and validate the numeric options."""
    options = parser.parse_args(arguments)
    if min(options.workers, options.jobs, options.seconds or 1) < 1:
        parser.error("--workers, --jobs and --seconds must be at least 1")
    return options


# ---- The store


@contextmanager
def places(options: argparse.Namespace) -> Iterator[None]:
    """Create temporary stores, add their locations to `options`, and remove them on exit."""
    with tempfile.TemporaryDirectory(prefix="worker_pool-") as options.folder:
        files = f"{options.folder}/leases.db", f"{options.folder}/sink.db"
        fresh = getattr(load(options.store), "fresh", lambda: nullcontext(files))
        with fresh() as (options.lease_at, options.sink_at):
            if options.unfenced:
                options.sink_at = files[1]
            with open_leases(options), open_sink(options):
                pass
            options.until = now() + options.seconds * 1000 if options.seconds else sys.maxsize
            options.jobs = sys.maxsize if options.seconds else options.jobs
            yield


def load(module: str) -> ModuleType:
    """Import a store by module name, or by path if `module` ends in `.py`."""
    path = Path(module).resolve()
    if path.suffix != ".py":
        return importlib.import_module(module)
    sys.path.insert(0, str(path.parent))
    store = importlib.import_module(path.stem)
    if not path.samefile(store.__file__ or ""):
        raise ImportError(f"{module} is shadowed by {store.__file__}; rename the store module")
    return store


def name(number: int) -> str:
    """Return a job's resource name, zero-padded so that names sort numerically."""
    return f"run-{number:06}"


def now() -> int:
    """Return the Unix time in milliseconds."""
    return time.time_ns() // 1_000_000


def open_leases(options: argparse.Namespace) -> LeaseTable:
    """Open the lease table."""
    table: LeaseTable = load(options.store).LeaseTable(options.lease_at, timeout=TIMEOUT)
    return table


def open_sink(options: argparse.Namespace) -> FencedSink:
    """Open the sink."""
    make = UnfencedSink if options.unfenced else load(options.store).FencedSink
    sink: FencedSink = make(options.sink_at, timeout=TIMEOUT)
    return sink


class UnfencedSink(FencedSink):
    """A deliberately unsafe sink in which the last write wins, regardless of its epoch."""

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Outcome:
        """Bypass the fence by always writing at epoch 1 with an increasing sequence number."""
        super().write(resource, 1, value, seq=time.time_ns())
        return "written"


# ---- A worker


def work(options: argparse.Namespace, owner: str) -> None:
    """Process jobs until all are done or the parent process dies."""
    os.setpgrp()  # if the parent dies while this worker is paused, the kernel sends it SIGHUP
    parent = multiprocessing.parent_process()
    with (
        open(f"{options.folder}/{owner}.log", "xb", buffering=0) as record,
        insist(partial(open_leases, options)) as leases,
        insist(partial(open_sink, options)) as sink,
    ):
        worker = Worker(options, owner, record, leases, sink)
        while parent and parent.is_alive() and worker.find_run():
            pass


class Worker(NamedTuple):
    """A worker that claims, runs and completes jobs, and logs each step."""

    options: argparse.Namespace
    owner: str
    record: FileIO
    leases: LeaseTable
    sink: FencedSink

    def find_run(self) -> bool:
        """Run one free job, or sleep briefly if there is none. Return False when all are done."""
        rows = insist(lambda: list(self.leases.rows()))
        waiting = [row for row in rows if row.result is None]
        more = len(rows) < self.options.jobs and now() < self.options.until
        free = [row.resource for row in waiting if row.deadline <= now()]
        for run in free + [name(len(rows))] * more:
            if lease := insist(partial(self.take, run)):
                self.note("claimed", lease)
                self.do(lease)
                return True
        time.sleep(STEP)
        return bool(waiting or more)

    def take(self, run: str) -> Lease | None:
        """Claim a job and, unless fencing is disabled, seal the sink."""
        if self.options.unfenced:
            return self.leases.claim(run, self.owner, now=now(), ttl=TTL)
        return take_over(self.leases, self.sink, run, self.owner, now=now(), ttl=TTL)

    def do(self, lease: Lease) -> None:
        """Write several values and complete the job, stopping early if the lease is lost."""
        run, owner, epoch, _ = lease
        pace, value = random.Random(f"{self.options.seed} {run} {epoch}"), ""
        opens = partial(open_leases, self.options)
        with heartbeat(opens, lease, ttl=TTL, clock=now) as beat:
            for seq in range(pace.choice((2, 5, 10, 40))):  # the longest jobs exceed TTL
                if beat.lost.is_set():
                    return self.note("lost", beat.lease)
                time.sleep(pace.uniform(0, 2 * STEP))  # simulated work; the lease may expire here
                value = json.dumps({"run": run, "owner": owner, "epoch": epoch, "seq": seq})
                self.note("ask", lease, value)
                outcome = insist(partial(self.sink.write, run, epoch, value, seq=seq))
                self.note(outcome, lease, value)
                if outcome == "stale":
                    return self.note("lost", beat.lease)
                if outcome not in ACCEPTED:
                    raise RuntimeError(
                        f"writing {value} returned {outcome!r}; two workers may share this epoch"
                    )
            done = insist(lambda: self.leases.complete(lease, value, now=now()))
            return self.note("completed" if done else "lost", beat.lease, value)

    def note(self, what: str, lease: Lease, value: str = "") -> None:
        """Append an event to this worker's log."""
        note(self.record, what, lease, value)


def note(record: FileIO, what: str, lease: Lease, value: str = "") -> None:
    """Append an event to a worker's log and sync it to disk."""
    line = json.dumps([what, *lease, value])
    record.write(f"{line}\n".encode())
    os.fsync(record.fileno())


def insist(call: Callable[[], Answer]) -> Answer:
    """Retry a call after store errors, including `OutcomeUnknown`, for up to `LIMIT` seconds.

    Retrying is safe even if the first call took effect. A repeated write returns "replay", and a
    repeated completion returns True. A repeated claim returns None, and the unused lease expires.
    """
    until = time.monotonic() + LIMIT
    while True:
        try:
            return call()
        except Exception as error:
            if isinstance(error, DEFECTS) or time.monotonic() > until:
                raise
        time.sleep(STEP)


# ---- Checking the stores against the workers' logs


STOPPED, KILLED = "to a pause", "to a kill"
HELD_UP = "to a locked database"
NO_CAUSE = "for no known reason"
STOOD_STILL = "to a machine stall"
CAUSES = (STOPPED, KILLED, HELD_UP, STOOD_STILL, NO_CAUSE)


class Note(NamedTuple):
    """An event in a worker's log: a claim, a write or its outcome, a completion or a loss."""

    what: str
    run: str
    owner: str
    epoch: int
    deadline: int
    value: str


class Trouble(NamedTuple):
    """A fault and its time span. `name` is the affected worker, or empty for all workers."""

    what: str
    name: str
    begin: float
    end: float


def records(options: argparse.Namespace) -> bytes:
    """Concatenate the workers' logs, dropping any incomplete last lines."""
    files = [path.read_bytes() for path in Path(options.folder).glob("*.log")]
    return b"".join(file[: file.rfind(b"\n") + 1] for file in files)


def judge(options: argparse.Namespace, troubles: list[Trouble], ttl: int = TTL) -> list[str]:
    """Compare the stores with the logs, print a summary, and return any failure messages."""
    with open_leases(options) as leases, open_sink(options) as sink:
        rows = {row.resource: row for row in leases.rows()}
        documents = {row.resource: row.value for row in sink.rows()}
    notes = [Note(*json.loads(line)) for line in records(options).splitlines()]
    wanted = {*rows, *(note.run for note in notes)}
    wanted |= set() if options.seconds else set(map(name, range(options.jobs)))
    done = {run: row for run, row in rows.items() if row.result is not None}
    last = {note[1:4]: note.value for note in notes if note.what in ACCEPTED}
    completed = Counter(note.run for note in notes if note.what == "completed")
    failures, overwrites = [f"{run}: not done" for run in sorted(wanted - {*done})], 0
    for run, row in done.items():
        wrote, document = last.get((run, row.owner, row.epoch)), documents.get(run)
        if completed[run] > 1:
            failures.append(f"{run}: COMPLETED {completed[run]} TIMES")
        if row.result != wrote:
            failures.append(f"{run}: worker wrote {wrote}, but the recorded result is {row.result}")
        if document != wrote:
            overwrites += 1
            failures.append(f"{run}: final value {wrote} was OVERWRITTEN by {document}")
    lost = causes(notes, {(run, row.epoch) for run, row in done.items()}, troubles, ttl)
    print(f"jobs done: {len(done)} of {len(wanted)}")
    print("takeovers:", sum(note.what == "claimed" and note.epoch > 1 for note in notes))
    print("stale writes refused:", sum(note.what == "stale" for note in notes))
    print(f"silent overwrites: {overwrites}")
    told = Counter(lost.values())
    print("leases lost:", ", ".join(f"{told[what]} {what}" for what in CAUSES))
    if not options.unfenced:
        unmoved = [note for note, what in lost.items() if what == NO_CAUSE]
        failures += [f"{one.run}: {one.owner} lost epoch {one.epoch} {NO_CAUSE}" for one in unmoved]
    return failures


def causes(
    notes: list[Note], done: set[tuple[str, int]], troubles: list[Trouble], ttl: int
) -> dict[Note, str]:
    """Map each claim that did not end in a completion to the fault that explains it.

    The fault must overlap the interval from the last renewal to the deadline. If the worker died
    before logging the loss, the interval runs from its claim to the next claim of that job.
    """
    claims = {(note.run, note.epoch): note for note in notes if note.what == "claimed"}
    ends = {(note.run, note.epoch): note.deadline for note in notes if note.what == "lost"}
    found = {}
    for (run, epoch), note in claims.items():
        if (run, epoch) in done:
            continue
        later = [one.deadline for one in claims.values() if one.run == run and one.epoch > epoch]
        end = ends.get((run, epoch), min(later, default=sys.maxsize) - ttl)
        begin = ends.get((run, epoch), note.deadline) - ttl
        names = (note.owner.partition(".")[0], "")
        found[note] = NO_CAUSE
        for trouble in sorted(troubles, key=lambda one: one.name):  # worker-specific faults win
            if trouble.name in names and trouble.begin <= end and begin <= trouble.end:
                found[note] = trouble.what
    return found


# ---- The supervisor, which runs in the parent process


class Chaos(NamedTuple):
    """The probability of a fault per worker per 0.1 s, and the range of pauses in seconds."""

    rate: float
    stop: tuple[float, float]


CHAOS = Chaos(0.03, (1.5 * TTL / 1000, 4 * TTL / 1000))


class Pool:
    """A supervisor that starts worker processes and injects faults into them."""

    def __init__(
        self,
        options: argparse.Namespace,
        work: Callable[[argparse.Namespace, str], None],
        chaos: Chaos,
    ) -> None:
        self.options, self.random = options, random.Random(options.seed)
        self.work, self.chaos = work, chaos
        self.workers: list[SpawnProcess] = []
        self.stopped: dict[SpawnProcess, tuple[int, float]] = {}  # pause start and planned end
        self.held_up: int | None = None  # when a paused worker began to block all writes
        self.troubles: list[Trouble] = []
        self.spawned = self.stops = self.kills = 0

    def run(self) -> list[str]:
        """Start the workers, wait for them to exit, and return any failure messages.

        SIGINT is blocked here and in the workers, which inherit the signal mask. Ctrl-C ends the
        loop, and `KeyboardInterrupt` is raised only after all workers have been cleaned up.
        """
        resource_tracker.ensure_running()  # starting it later would unblock SIGINT
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
        began = moved = time.monotonic()
        done, failures, told = 0, list[str](), ""
        try:
            for _ in range(self.options.workers):
                self.workers.append(self.spawn())
            while self.workers and not failures and signal.SIGINT not in signal.sigpending():
                since = now()
                time.sleep(0.1)
                if now() > since + 300:  # the machine stalled, which also delays heartbeats
                    self.troubles.append(Trouble(STOOD_STILL, "", since, now()))
                clock, before = time.monotonic(), done
                done = records(self.options).count(b'["completed"')
                moved = clock if done > before else moved
                if clock > moved + LIMIT:
                    failures.append(f"timed out: no job was completed for {LIMIT:g} s")
                failures += self.reap()
                if self.options.chaos:
                    self.disturb(clock, done >= self.options.jobs or now() >= self.options.until)
                told = f"{clock - began:.1f} s: {done} jobs done; workers paused {self.stops} "
                told += f"times, killed {self.kills} times"
                if sys.stdout.isatty():
                    print(f"\r\x1b[K{told}", end="", flush=True)
            print("" if sys.stdout.isatty() else told)
        finally:
            for worker in self.workers:
                worker.kill()
            for worker in self.workers:
                worker.join(LIMIT)
            signal.pthread_sigmask(signal.SIG_SETMASK, blocked)
        return failures

    def spawn(self) -> SpawnProcess:
        """Start a worker with a unique name."""
        self.spawned += 1
        owner = f"worker-{self.spawned}"
        context = multiprocessing.get_context("spawn")
        process = context.Process(target=self.work, args=(self.options, owner), name=owner)
        process.daemon = True
        process.start()
        return process

    def reap(self) -> list[str]:
        """Remove workers that have exited, and return a message for each one that failed."""
        ended = [worker for worker in self.workers if worker.exitcode is not None]
        self.workers = [worker for worker in self.workers if worker not in ended]
        return [f"{one.name} exited with status {one.exitcode}" for one in ended if one.exitcode]

    def disturb(self, clock: float, over: bool) -> None:
        """Resume workers whose pause has ended, then possibly pause or kill another.

        In a pool of several workers, one keeps running so that it can take over. If `over` is true,
        resume all workers and inject no more faults.
        """
        self.look()
        for worker in [one for one, (_, until) in self.stopped.items() if over or clock > until]:
            since, _ = self.stopped.pop(worker)
            if worker.exitcode is None:
                os.kill(worker.pid or 0, signal.SIGCONT)
            self.troubles.append(Trouble(STOPPED, worker.name, since, now()))
        begun = {path.stem for path in Path(self.options.folder).glob("*.log")}
        awake = [one for one in self.workers if one.name in begun and one not in self.stopped]
        few = len(awake) < min(2, len(self.workers))
        if over or few or self.random.random() > self.chaos.rate * len(self.workers):
            return
        worker, since = self.random.choice(awake), now()
        if self.random.random() < 0.8:
            self.stops += 1
            self.stopped[worker] = since, clock + self.random.uniform(*self.chaos.stop)
            os.kill(worker.pid or 0, signal.SIGSTOP)
            self.look(since)
            return
        worker.kill()
        worker.join(LIMIT)
        if worker.exitcode == -signal.SIGKILL:  # otherwise it exited before the signal arrived
            self.kills += 1
            self.troubles.append(Trouble(KILLED, worker.name, since, sys.maxsize))
            self.workers[self.workers.index(worker)] = self.spawn()

    def look(self, since: int | None = None) -> None:
        """Try a write to detect and record periods when a paused worker holds the database lock."""
        since = self.held_up or since
        if since is None:
            return
        try:
            with open_leases(self.options) as leases:
                leases.release(Lease("none", "none", 1, 0), now=0)  # a write that matches no row
        except DEFECTS:
            raise
        except Exception:
            self.held_up = since
            return
        if self.held_up:
            self.troubles.append(Trouble(HELD_UP, "", since, now()))
        self.held_up = None


if __name__ == "__main__":
    sys.exit(main())
