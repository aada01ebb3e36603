#!/usr/bin/env python3
# /// script
# requires-python = ">=3.10"
# dependencies = ["diskcache", "filelock>=3.29", "huey", "psycopg[binary]>=3.1", "redis"]
# ///
"""Benchmark leases.py against plain SQL and other locks, under contention and on large tables.

    python3 benchmarks/bench_leases.py [--quick] [--json FILE]
    python3 benchmarks/bench_leases.py --table FILE
    python3 benchmarks/bench_leases.py --check FILE

The benchmarks run on a RAM disk (/dev/shm), if available, and in the temporary directory (TMPDIR).
Only Python is required; other locks that are not installed are reported and skipped.

Implementations are timed in alternating rounds, and the result is the median time ratio with its
quartiles. The contention benchmark instead runs each implementation once. See benchmarks/README.md
for the full method.

Timings do not affect the exit status. It is 1 if a call returns an incorrect result or `--check`
finds an outdated table.
"""

from __future__ import annotations

import argparse
import importlib
import importlib.metadata
import itertools
import json
import multiprocessing
import os
import platform
import random
import shutil
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parent.parent / "examples"))
sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

import serve

import leases as library
from benchmarks.tables import DURABILITY, blocks, told_value
from experiment.report.markdown import put
from leases import FencedSink, Lease, LeaseTable, take_over
from run_experiment import text

Call = Callable[[int], object]

HERE: Final = Path(__file__).resolve().parent
HOUR: Final = 3_600_000  # in milliseconds, the ticks used here
PROCESSES: Final = 8
PERIOD, TTL = 0.1, 0.3  # seconds: between two renewals of the eighth process, and its lease's
WARM: Final = 1_000  # commits after which SQLite begins its log anew; a growing one costs twice
RAM_ROOM: Final = 10**9  # bytes, mostly for what the servers reserve
LIMIT: Final = 60.0  # seconds, for each wait beside a run's own length
START: Final = 1_764_000_000_000  # a tick of a system clock, since small integers take less room
# What each call comes down to, as one would write it by hand.
BEGIN, ONE = "BEGIN IMMEDIATE", " WHERE resource = ?"
EPOCH = "SELECT epoch, deadline <= ? AND result IS NULL FROM lease" + ONE
LEASE_ROW = "SELECT resource, owner, epoch, deadline, result FROM lease" + ONE
SINK_ROW = "SELECT resource, fence, epoch, seq, value FROM sink" + ONE
GRANT = """
INSERT INTO lease (resource, owner, epoch, deadline) VALUES (?, ?, ?, ?)
ON CONFLICT (resource) DO UPDATE
SET owner = excluded.owner, epoch = excluded.epoch, deadline = excluded.deadline
"""
STORE = """
INSERT INTO sink (resource, fence, epoch, seq, value) VALUES (?, ?, ?, ?, ?)
ON CONFLICT (resource) DO UPDATE
SET fence = excluded.fence, epoch = excluded.epoch, seq = excluded.seq, value = excluded.value
"""
RAISE_FENCE = """
INSERT INTO sink (resource, fence, epoch, seq) VALUES (?, ?, 0, 0)
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence
"""
FILL: Final = "INSERT INTO lease VALUES (?, 'A', 2, ?, NULL)"
FILL_SINK: Final = "INSERT INTO sink VALUES (?, 2, 2, 0, ?)"
# Console labels for the keys and values of the JSON results.
LABELS: Final = {
    **DURABILITY,
    "ratio": "median ratio",
    "after a power cut": "state after a power failure",
    "cycles a second": "cycles/s",
    "granted a second": "leases granted/s",
    "worst ms": "slowest call (ms)",
    "most over fewest cycles": "max/min cycles per process",
    "late": "late renewals",
    "own resources, leases.py": "one resource per process, leases.py",
    "own resources, busy handler": "one resource per process, busy handler",
    "left out: there is no room for them": "skipped: not enough free disk space",
}


class Effort(NamedTuple):
    """How much is measured: `rounds` of `batch` calls, runs of `seconds`, growth to `sizes`."""

    rounds: int
    batch: int
    peer_rounds: int
    peer_batch: int
    seconds: float
    sizes: tuple[int, ...]
    starts: int


FULL: Final = Effort(161, 50, 25, 50, 10.0, (1_000, 1_000_000), 15)
QUICK: Final = Effort(3, 50, 2, 10, 0.5, (1_000, 10_000), 2)


def main() -> int:
    """Run the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument(
        "--quick",
        action="store_true",
        help="run a smoke test in under a minute; timings are unreliable",
    )
    parser.add_argument("--json", metavar="FILE", help="save the results to FILE as JSON")
    parser.add_argument("--table", metavar="FILE", help="print saved results as Markdown tables")
    parser.add_argument("--check", metavar="FILE", help="check the READMEs against saved results")
    options = parser.parse_args()
    if options.table or options.check:
        return tell(options.table, options.check)
    effort, began = QUICK if options.quick else FULL, time.monotonic()
    found: dict[str, Any] = {"quick": options.quick, "sizes": effort.sizes, "disks": {}}
    found["bytes a row"] = {}
    found["machine"] = show("machine", machine())
    for name, root in disks().items():
        with tempfile.TemporaryDirectory(prefix="leases-bench-", dir=root) as folder:
            disk = found["disks"][name] = {}
            show(f"{name}: storage", about := folder_facts(Path(folder)))
            disk["about"] = about
            disk["calls"] = show(
                f"{name}: call time divided by that of hand-written SQL (lower is better)",
                calls(Path(folder), effort),
            )
            disk["peers"] = show(
                f"{name}: time of other locks divided by that of leases.py (above 1 is slower)",
                peers(Path(folder), root, effort),
            )
            disk["contention"] = show(
                f"{name}: contention among {PROCESSES} processes for {effort.seconds:g} s",
                contention(Path(folder), effort),
            )
            disk["growth"], weights = growth(Path(folder), effort)
            found["bytes a row"] |= weights  # a disk without room has none
            show(
                f"{name}: large-table time divided by small-table time (lower is better)",
                disk["growth"],
            )
    show("storage overhead in bytes per row, by table and value size", found["bytes a row"])
    found["startup"] = show("process startup time (lower is better)", startup(effort))
    found["machine"]["minutes"] = round((time.monotonic() - began) / 60)
    if options.json:
        Path(options.json).write_text(text(found) + "\n", encoding="utf-8")
    return 0


def tell(printed: str | None, compared: str | None) -> int:
    """Print the READMEs' blocks, or name those that differ; answer with the exit status."""
    if printed:
        for made in blocks(json.loads(Path(printed).read_text(encoding="utf-8"))).values():
            for name, block in made.items():
                print(f"<!-- begin {name} -->\n{block}\n<!-- end {name} -->\n")
    if compared:
        differ = put(blocks(json.loads(Path(compared).read_text(encoding="utf-8"))), write=False)
        print(
            "\n".join(f"out of date: {block}" for block in differ)
            or f"the READMEs match {compared}"
        )
        return 1 if differ else 0
    return 0


def show(title: str, found: dict[str, Any]) -> dict[str, Any]:
    """Print a part's findings, a line each, and hand them on."""
    print(f"\n{title}")
    for name, value in found.items():
        told = value
        if isinstance(value, dict):
            told = ", ".join(f"{display(key)} = {display(each)}" for key, each in value.items())
        print(f"  {display(name)}: {display(told)}", flush=True)
    return found


def display(value: object) -> str:
    """Format a key or value of the JSON results for the console."""
    formatted = told_value(value)
    return LABELS.get(formatted, formatted).replace("left out:", "skipped:")


def check(what: str, answer: object, right: object) -> None:
    """Stop unless a measured call gave the answer that it must."""
    if answer != right:
        raise SystemExit(f"bench_leases.py: {what}: expected {right!r}, got {answer!r}")


def spread(values: list[float]) -> dict[str, Any]:
    """Give the median of some ratios, and their quartiles."""
    first, _, third = statistics.quantiles(values, n=4, method="inclusive")
    return {
        "ratio": rounded(statistics.median(values)),
        "quartiles": [*map(rounded, (first, third))],
    }


def rounded(value: float) -> float:
    """Keep five digits, two more than are shown."""
    return float(f"{value:.5g}")


def timed(call: Call, numbers: range) -> float:
    """Time a call for each number; the loop and the function call count on every side alike."""
    began = time.perf_counter()
    for number in numbers:
        call(number)
    return time.perf_counter() - began


# The machine


def machine() -> dict[str, Any]:
    """Name what the figures were seen on."""
    return {
        "python": platform.python_version(),
        "sqlite": sqlite3.sqlite_version,
        "system": f"{platform.system()} {platform.machine()}",
        "cores": os.cpu_count(),
    }


def disks() -> dict[str, Path]:
    """Find a RAM disk, where there is one that can be written, and the temporary folder's disk."""
    found = {"disk": Path(tempfile.gettempdir())}
    ram = Path("/dev/shm")
    if file_system(ram) != "tmpfs" or not os.access(ram, os.W_OK):
        print("skipped the RAM disk: /dev/shm is not a writable tmpfs")
    elif shutil.disk_usage(ram).free < RAM_ROOM:
        print("skipped the RAM disk: /dev/shm has less than 1 GB free")
    else:
        found = {"RAM disk": ram, **found}
    if file_system(found["disk"]) == "tmpfs":
        print("the temporary directory is on a RAM disk; set TMPDIR to measure a real disk")
    return found


def file_system(folder: Path) -> str:
    """Name a folder's file system, as far as /proc tells."""
    mounts = Path("/proc/mounts")
    if not mounts.exists():
        return "not known"
    lines = [line.split()[1:3] for line in mounts.read_text().splitlines()]
    above = [(len(at), kind) for at, kind in lines if folder.resolve().is_relative_to(at)]
    return max(above)[1] if above else "not known"


def folder_facts(folder: Path) -> dict[str, Any]:
    """Say what file system a folder is on and what one fsync of a page costs there."""
    costs = []
    with (folder / "page").open("wb", buffering=0) as file:
        for _ in range(100):
            file.write(bytes(4096))
            began = time.perf_counter()
            os.fsync(file.fileno())
            costs.append((time.perf_counter() - began) * 1e6)
    return {
        "file system": file_system(folder),
        "fsync, microseconds": rounded(statistics.median(costs)),
    }


# 1. Each call against its floor


class Pair(NamedTuple):
    """A call, the statements it comes down to, and what it must answer; `ready` is not timed."""

    ours: Call
    floor: Call
    right: Callable[[int], object]
    ready: Callable[[range], None] = lambda numbers: None


def calls(folder: Path, effort: Effort) -> dict[str, Any]:
    """Time each call beside a hand-written twin on a plain connection of its own file."""
    with ExitStack() as stack:
        leases = stack.enter_context(LeaseTable(folder / "ours.db"))
        sink = stack.enter_context(FencedSink(folder / "ours-sink.db"))
        lease_floor = plain(folder / "floor.db", library.CREATE_LEASE)
        sink_floor = plain(folder / "floor-sink.db", library.CREATE_SINK)
        stack.callback(lease_floor.close)
        stack.callback(sink_floor.close)
        for number in range(WARM):
            leases.claim("warm", "A", now=number, ttl=1)
            sink.write("warm", number + 1, "value")
            granted(lease_floor, "warm", number)
            stored(sink_floor, "warm", number + 1)
        pairs = list_pairs(leases, sink, lease_floor, sink_floor)
        found = {}
        for name, pair in pairs.items():
            ratios = []
            for turn in range(effort.rounds + 1):
                numbers = range(turn * effort.batch, (turn + 1) * effort.batch)
                pair.ready(numbers)
                sides = [pair.ours, pair.floor][:: 1 if turn % 2 else -1]
                taken = {side: timed(side, numbers) for side in sides}
                if turn:  # the first warms caches
                    ratios.append(taken[pair.ours] / taken[pair.floor])
            last = (effort.rounds + 1) * effort.batch
            pair.ready(range(last, last + 1))
            pair.floor(last)
            check(name, pair.ours(last), pair.right(last))
            found[name] = spread(ratios)
        for ours, floor, kind in (
            ("ours.db", "floor.db", "lease"),
            ("ours-sink.db", "floor-sink.db", "sink"),
        ):  # a floor that changed less would be no floor
            left = [stored_rows(folder / name, kind) for name in (floor, ours)]
            check(f"final rows of the baseline's {kind} table", *left)
        return found


def plain(path: Path, create: str) -> sqlite3.Connection:
    """Open a file as the library does, with the same durability, and nothing around it."""
    connection = sqlite3.connect(path, timeout=0, isolation_level=None)
    connection.execute(library.DURABLE)
    connection.execute(library.WRITE_AHEAD)
    connection.execute(create)
    return connection


def stored_rows(path: Path, kind: str) -> list[Any]:
    """Read a table through a connection of its own."""
    with closing(sqlite3.connect(path)) as connection:
        return connection.execute(f"SELECT * FROM {kind} ORDER BY resource").fetchall()


def granted(connection: sqlite3.Connection, resource: str, number: int) -> None:
    """Claim by hand."""
    execute = connection.execute
    execute(BEGIN)
    row = execute(EPOCH, (number, resource)).fetchone()
    execute(GRANT, (resource, "A", (row[0] if row else 0) + 1, number + 1))
    execute("COMMIT")


def stored(connection: sqlite3.Connection, resource: str, epoch: int) -> None:
    """Write by hand."""
    execute = connection.execute
    execute(BEGIN)
    execute(SINK_ROW, (resource,)).fetchone()
    execute(STORE, (resource, epoch, epoch, 0, "value"))
    execute("COMMIT")


def renewed(connection: sqlite3.Connection, lease: Lease, deadline: int) -> None:
    """Renew by hand."""
    resource, owner, epoch, _ = lease
    execute = connection.execute
    execute(BEGIN)
    execute(library.RENEW, (deadline, resource, owner, epoch, 0))
    execute(LEASE_ROW, (resource,)).fetchone()
    execute("COMMIT")


def completed(connection: sqlite3.Connection, lease: Lease, result: str) -> None:
    """Complete by hand."""
    resource, owner, epoch, _ = lease
    execute = connection.execute
    execute(BEGIN)
    execute(library.COMPLETE, (result, resource, owner, epoch, 0))
    execute("COMMIT")


def taken_over(leases: sqlite3.Connection, sink: sqlite3.Connection, epoch: int) -> None:
    """Take over by hand, with the claim's deadline one after its epoch."""
    execute = sink.execute
    execute(SINK_ROW, ("taken",)).fetchone()
    granted(leases, "taken", epoch - 1)
    execute(BEGIN)
    execute(SINK_ROW, ("taken",)).fetchone()
    execute(RAISE_FENCE, ("taken", epoch))
    execute("COMMIT")


def looked_up(connection: sqlite3.Connection, sql: str, *values: str | int) -> None:
    """Refuse by hand."""
    execute = connection.execute
    execute(BEGIN)
    execute(sql, values).fetchone()
    execute("COMMIT")


def list_pairs(
    leases: LeaseTable,
    sink: FencedSink,
    lease_floor: sqlite3.Connection,
    sink_floor: sqlite3.Connection,
) -> dict[str, Pair]:
    """Write the table of calls and floors; a floor changes what the call changes."""
    on_lease = lease_floor.execute
    beating = leases.claim("beating", "A", now=0, ttl=1)
    held = leases.claim("held", "A", now=0, ttl=HOUR)
    if beating is None or held is None:
        raise SystemExit("bench_leases.py: the claim of a new resource was refused")
    on_lease(GRANT, ("beating", "A", 1, 1))
    on_lease(GRANT, ("held", "A", 1, HOUR))
    sink.write("high", 2, "value")
    stored(sink_floor, "high", 2)
    work: dict[int, Lease] = {}

    def hand_out(numbers: range) -> None:
        for number in numbers:  # a commit each on both sides, so that their logs grow alike
            work[number] = Lease(f"work {number}", "A", 1, HOUR)
            on_lease(GRANT, work[number])
            leases.claim(f"work {number}", "A", now=0, ttl=HOUR)

    return {
        "claim": Pair(
            lambda n: leases.claim("claimed", "A", now=n, ttl=1),
            lambda n: granted(lease_floor, "claimed", n),
            lambda n: Lease("claimed", "A", n + 1, n + 1),
        ),
        "renew": Pair(
            lambda n: leases.renew(beating, now=0, ttl=n + 2),
            lambda n: renewed(lease_floor, beating, n + 2),
            lambda n: beating._replace(deadline=n + 2),
        ),
        "complete": Pair(
            lambda n: leases.complete(work[n], "done", now=0),
            lambda n: completed(lease_floor, work[n], "done"),
            lambda n: True,
            hand_out,
        ),
        "write": Pair(
            lambda n: sink.write("written", n + 1, "value"),
            lambda n: stored(sink_floor, "written", n + 1),
            lambda n: "written",
        ),
        "take_over": Pair(
            lambda n: take_over(leases, sink, "taken", "A", now=n, ttl=1),
            lambda n: taken_over(lease_floor, sink_floor, n + 1),
            lambda n: Lease("taken", "A", n + 1, n + 1),
        ),
        "claim, refused": Pair(
            lambda n: leases.claim("held", "B", now=0, ttl=1),
            lambda n: looked_up(lease_floor, EPOCH, 0, "held"),
            lambda n: None,
        ),
        "write, refused": Pair(
            lambda n: sink.write("high", 1, "value"),
            lambda n: looked_up(sink_floor, SINK_ROW, "high"),
            lambda n: "stale",
        ),
        "get": Pair(
            lambda n: leases.get("held"),
            lambda n: on_lease(LEASE_ROW, ("held",)).fetchone(),
            lambda n: library.LeaseRow("held", "A", 1, HOUR, None),
        ),
    }


# 2. Against what a user would pick instead

KEPT, LOST, NEVER = "kept", "may be lost", "not stored"


class Peer(NamedTuple):
    """One acquire and release, and what becomes of it in a power cut once it was answered."""

    cycle: Call
    after_power_cut: str


def peers(folder: Path, root: Path, effort: Effort) -> dict[str, Any]:
    """Time a cycle of each peer that is installed, in alternation with claim and release."""
    with ExitStack() as stack:
        running: dict[str, Peer] = {}
        missing: dict[str, str] = {}
        stack.enter_context(temporary_files_in(root))
        for name, start in PEERS.items():
            try:
                running[name] = stack.enter_context(start(folder))
            except (ImportError, serve.ServerError) as error:
                missing[name] = f"left out: {error}"
        for peer in running.values():
            end = time.perf_counter() + 1
            for number in range(WARM):
                if time.perf_counter() < end:
                    peer.cycle(number)
        taken: dict[str, list[float]] = {name: [] for name in running}
        for turn in range(effort.peer_rounds):
            first = WARM + turn * effort.peer_batch
            for name in list(running)[:: 1 if turn % 2 else -1]:
                numbers = range(first, first + effort.peer_batch)
                taken[name].append(timed(running[name].cycle, numbers))
        ours = taken.pop("leases.py")
        found: dict[str, Any] = {}
        for name, costs in taken.items():
            ratios = [theirs / mine for theirs, mine in zip(costs, ours, strict=True)]
            found[name] = {**spread(ratios), "after a power cut": running[name].after_power_cut}
        return {**found, **missing}


@contextmanager
def temporary_files_in(root: Path) -> Iterator[None]:
    """Let the servers keep their data on this disk."""
    before, tempfile.tempdir = tempfile.tempdir, str(root)
    try:
        yield
    finally:
        tempfile.tempdir = before


@contextmanager
def our_peer(folder: Path) -> Iterator[Peer]:
    """Run a cycle of leases.py itself, to which the others are compared."""
    with LeaseTable(folder / "peer.db") as leases:
        yield Peer(store_cycle(leases), KEPT)


def store_cycle(leases: Any) -> Call:
    """Claim and release one resource of any store."""

    def cycle(number: int) -> None:
        lease = leases.claim("peer", "A", now=0, ttl=HOUR)
        check("release", lease is not None and leases.release(lease, now=0), True)

    return cycle


def lock_cycle(lock: Any) -> Call:
    """Acquire and release a lock that is a context manager."""

    def cycle(number: int) -> None:
        with lock:
            pass

    return cycle


@contextmanager
def diskcache_peer(folder: Path, name: str, promise: str, **settings: int) -> Iterator[Peer]:
    """Run diskcache.Lock."""
    diskcache = importlib.import_module("diskcache")
    with diskcache.Cache(str(folder / name), **settings) as cache:
        yield Peer(lock_cycle(diskcache.Lock(cache, "peer")), promise)


@contextmanager
def filelock_peer(folder: Path, kind: str, promise: str) -> Iterator[Peer]:
    """Run one of filelock's locks."""
    filelock = importlib.import_module("filelock")
    if not hasattr(filelock, kind):
        raise ImportError(f"this filelock has no {kind}")
    yield Peer(lock_cycle(getattr(filelock, kind)(str(folder / f"{kind}.lock"))), promise)


@contextmanager
def huey_peer(folder: Path, name: str, **settings: bool) -> Iterator[Peer]:
    """Run huey's lock_task on SQLite, whose own default decides unless `fsync` is set."""
    huey = importlib.import_module("huey").SqliteHuey(filename=str(folder / name), **settings)
    try:
        (level,) = huey.storage.conn.execute("PRAGMA synchronous").fetchone()
        yield Peer(lock_cycle(huey.lock_task("peer")), KEPT if level >= 2 else LOST)
    finally:
        huey.storage.close()


@contextmanager
def server_peer(folder: Path, module: str, start: Callable[[], Any]) -> Iterator[Peer]:
    """Run a cycle of a store in examples/, on a server of its own."""
    with start() as server, environment(server.environment):
        store = importlib.import_module(module)
        with store.fresh() as (location, _), store.LeaseTable(location) as leases:
            yield Peer(store_cycle(leases), KEPT)


@contextmanager
def environment(values: dict[str, str]) -> Iterator[None]:
    """Set variables for the block's time."""
    before = dict(os.environ)
    os.environ.update(values)
    try:
        yield
    finally:
        os.environ.clear()
        os.environ.update(before)


@contextmanager
def redis_peer(promise: str, *arguments: str) -> Iterator[Peer]:
    """Run redis-py's Lock on a server of its own."""
    library: Any = importlib.import_module("redis")
    with serve.redis(1, "--save", "", *arguments) as server:
        client = library.Redis.from_url(server.environment["REDIS_URL"])
        yield Peer(lock_cycle(client.lock("peer", timeout=HOUR // 1000)), promise)
        client.close()


PEERS: Final[dict[str, Callable[[Path], Any]]] = {
    "leases.py": our_peer,
    "diskcache.Lock": lambda folder: diskcache_peer(folder, "as it comes", LOST),
    "diskcache.Lock, sqlite_synchronous=2": lambda folder: diskcache_peer(
        folder, "synchronous", KEPT, sqlite_synchronous=2
    ),
    "filelock.FileLock": lambda folder: filelock_peer(folder, "FileLock", NEVER),
    "filelock.SoftFileLease": lambda folder: filelock_peer(folder, "SoftFileLease", LOST),
    "huey.lock_task": lambda folder: huey_peer(folder, "huey.db"),
    "huey.lock_task, fsync=False": lambda folder: huey_peer(folder, "huey-fast.db", fsync=False),
    "PostgreSQL": lambda folder: server_peer(folder, "postgres_leases", serve.postgres),
    "etcd": lambda folder: server_peer(folder, "etcd_leases", serve.etcd),
    "redis-py Lock, memory": lambda _: redis_peer(NEVER),
    "redis-py Lock, appendfsync always": lambda _: redis_peer(
        KEPT, "--appendonly", "yes", "--appendfsync", "always"
    ),
}


# 3. Contention


CASES: Final = ("own resources", "one resource", "heartbeat")
WAITING: Final = ("leases.py", "busy handler")


class Share(NamedTuple):
    """What one process saw: how long a call took at most, and how many leases it had."""

    longest: float = 0
    cycles: int = 0
    granted: int = 0
    late: int | None = None  # renewals, of a process that does nothing else


def contention(folder: Path, effort: Effort) -> dict[str, Any]:
    """Let processes compete, on the library's waiting and on SQLite's own busy handler."""
    found: dict[str, Any] = {}
    for case in CASES:
        for waiting in WAITING:
            shares = compete(folder / f"{case} {waiting}.db", case, waiting, effort.seconds)
            found[f"{case}, {waiting}"] = summary(shares, effort.seconds)
    return found


def summary(shares: list[Share], seconds: float) -> dict[str, Any]:
    """Give the worst process beside the sum: pooled percentiles hide a starved one."""
    for share in shares:
        if share.late is not None:
            return {"late": share.late}
    return {
        "cycles a second": rounded(sum(share.cycles for share in shares) / seconds),
        "granted a second": rounded(sum(share.granted for share in shares) / seconds),
        "worst ms": rounded(max(share.longest for share in shares) * 1e3),
        "most over fewest cycles": rounded(most_over_fewest([share.cycles for share in shares])),
    }


def most_over_fewest(counts: list[int]) -> float:
    """Say how unequal the processes' shares are; a process that had nothing counts as one."""
    return max(counts) / max(min(counts), 1)


def compete(path: Path, case: str, waiting: str, seconds: float) -> list[Share]:
    """Run the processes of one case to their end."""
    with LeaseTable(path) as leases:
        for number in range(WARM):
            leases.claim("warm", "A", now=number, ttl=1)
    context = multiprocessing.get_context("spawn")
    gate = context.Barrier(PROCESSES)
    answers = context.Queue()
    processes = [
        context.Process(
            target=worker, args=(number, path, case, waiting, seconds, gate, answers), daemon=True
        )
        for number in range(PROCESSES)
    ]
    for process in processes:
        process.start()
    try:
        shares = [answers.get(timeout=seconds + LIMIT) for _ in processes]
        for process in processes:
            process.join(LIMIT)
            check("exit status of a contention worker", process.exitcode, 0)
    finally:
        for process in processes:
            process.kill()
    return shares


def worker(
    number: int, path: Path, case: str, waiting: str, seconds: float, gate: Any, answers: Any
) -> None:
    """Be one of the processes that compete."""
    patient = waiting == "busy handler"  # the same calls, but SQLite waits and the library does not
    if patient:
        library.FULL_FSYNC = "PRAGMA busy_timeout = 5000"  # wherever it connects
    with LeaseTable(path, timeout=0 if patient else LIMIT) as leases:
        resource = "one" if case == "one resource" else f"own {number}"
        beats = case == "heartbeat" and number == 0
        lease = leases.claim(resource, "A", now=0, ttl=HOUR) if beats else None
        gate.wait(LIMIT)
        share = (
            saturate(leases, resource, seconds) if lease is None else beat(leases, lease, seconds)
        )
        answers.put(share)


def saturate(leases: LeaseTable, resource: str, seconds: float) -> Share:
    """Claim, and release what was granted, as fast as it goes; that is a cycle."""
    cycles = granted = 0
    lease: Lease | None = None
    longest = 0.0
    end = time.perf_counter() + seconds
    while (began := time.perf_counter()) < end:
        with suppress(sqlite3.OperationalError):  # it is busy
            if lease is None:
                lease = leases.claim(resource, "A", now=0, ttl=HOUR)
                granted += lease is not None
                cycles += lease is None
            else:
                check("release", leases.release(lease, now=0), True)
                lease, cycles = None, cycles + 1
        longest = max(longest, time.perf_counter() - began)
    return Share(longest, cycles, granted)


def beat(leases: LeaseTable, lease: Lease, seconds: float) -> Share:
    """Renew a lease every PERIOD; late is a renewal that is answered when TTL has passed.

    The table holds a deadline far ahead, so that a late renewal does not end the run.
    """
    late = 0
    began = held_since = time.perf_counter()
    for turn, due in enumerate(itertools.count(began + PERIOD, PERIOD), 1):
        if due >= began + seconds:
            break
        time.sleep(max(0.0, due - time.perf_counter()))
        asked = time.perf_counter()
        with suppress(sqlite3.OperationalError):  # it is busy
            ttl = HOUR + turn  # a renewal that changes nothing would write nothing
            check("renew", leases.renew(lease, now=0, ttl=ttl), lease._replace(deadline=ttl))
            late += time.perf_counter() >= held_since + TTL
            held_since = asked
    return Share(late=late)


# 4. Growth

ROOM: Final = 8_000  # bytes on the disk a resource, with some to spare
VALUES: Final = {"a few bytes": "value", "3 KB": "v" * 3000}


def growth(folder: Path, effort: Effort) -> tuple[dict[str, Any], dict[str, float]]:
    """Time calls on files of each size in alternation, and weigh rows; names are eight digits."""
    found: dict[str, Any] = {}
    weights: dict[str, float] = {}
    largest = max(effort.sizes)
    for kind, value in VALUES.items():
        with ExitStack() as stack:
            place = Path(tempfile.mkdtemp(dir=folder))
            stack.callback(shutil.rmtree, place)
            if largest * ROOM > shutil.disk_usage(place).free:
                found[f"{kind}, {largest} resources"] = "left out: there is no room for them"
                continue
            stores = {}
            for size in effort.sizes:
                path = place / str(size)
                fill(path, size, value)
                stores[size] = (
                    stack.enter_context(LeaseTable(f"{path}.lease")),
                    stack.enter_context(FencedSink(f"{path}.sink")),
                )
            found.update({f"{kind}, {k}": v for k, v in grown(stores, value, effort).items()})
            for table, own in (("lease", 8 + 1), ("sink", 8 + len(value))):
                title = f"{table}, {kind if table == 'sink' else 'none'}"
                weights[title] = rounded(row_bytes(place / str(largest), table, own))
    return found, weights


def fill(path: Path, size: int, value: str) -> None:
    """Make both files in bulk, with SQL of our own; the library then opens what it finds."""
    names = [f"{number:08d}" for number in range(size)]
    random.Random(size).shuffle(names)  # pages that are filled in order come out fuller
    for kind, create, insert, rows in (
        ("lease", library.CREATE_LEASE, FILL, ((name, START) for name in names)),
        ("sink", library.CREATE_SINK, FILL_SINK, ((name, value) for name in names)),
    ):
        with closing(sqlite3.connect(f"{path}.{kind}", isolation_level=None)) as connection:
            connection.execute("PRAGMA journal_mode = OFF")
            connection.execute("PRAGMA synchronous = OFF")
            connection.execute("PRAGMA cache_size = -1000000")
            connection.execute(create)
            connection.execute("BEGIN")
            connection.executemany(insert, rows)
            connection.execute("COMMIT")


def grown(
    stores: dict[int, tuple[LeaseTable, FencedSink]], value: str, effort: Effort
) -> dict[str, Any]:
    """Time claim, renew and write on resources that lie all over each file."""
    smallest = min(stores)
    taken: dict[tuple[str, int], list[float]] = {}
    warming = 3 + WARM // effort.batch
    for turn in range(effort.rounds + warming):
        for size, (leases, sink) in stores.items():
            step = 7919 * (turn * effort.batch + 1)
            names = [f"{(step + 7919 * n) % size:08d}" for n in range(effort.batch)]
            held: dict[int, Lease] = {}

            def claim(n: int, turn: int = turn, leases: LeaseTable = leases,
                      names: list[str] = names, held: dict[int, Lease] = held) -> None:  # fmt: skip
                lease = leases.claim(names[n], "A", now=START + 10 * turn, ttl=1)
                if lease is not None:
                    held[n] = lease

            def renew(n: int, turn: int = turn, leases: LeaseTable = leases,
                      held: dict[int, Lease] = held) -> None:  # fmt: skip
                leases.renew(held[n], now=START + 10 * turn, ttl=5)

            def write(n: int, turn: int = turn, sink: FencedSink = sink,
                      names: list[str] = names) -> None:  # fmt: skip
                sink.write(names[n], turn + 3, value)

            for name, call in (("claim", claim), ("renew", renew), ("write", write)):
                cost = timed(call, range(effort.batch))
                if turn >= warming:
                    taken.setdefault((name, size), []).append(cost)
            check("claims", len(held), len(set(names)))
    found: dict[str, Any] = {}
    for (name, size), costs in taken.items():
        if size != smallest:
            pairs = zip(costs, taken[name, smallest], strict=True)
            found[f"{name} at {size}"] = spread([cost / least for cost, least in pairs])
    return found


def row_bytes(path: Path, kind: str, names: int) -> float:
    """Divide a file's pages by its rows, without the bytes that are the caller's own."""
    with closing(sqlite3.connect(f"{path}.{kind}")) as connection:
        (pages,) = connection.execute("PRAGMA page_count").fetchone()
        (page,) = connection.execute("PRAGMA page_size").fetchone()
        (rows,) = connection.execute(f"SELECT count(*) FROM {kind}").fetchone()
    return float(pages * page / rows - names)


# 5. Start-up


def startup(effort: Effort) -> dict[str, Any]:
    """Time the library's import beside that of sqlite3, which it can't do without."""
    ratios = []
    with tempfile.TemporaryDirectory(prefix="leases-bench-") as cache:
        compiled = {**os.environ, "PYTHONPYCACHEPREFIX": cache, "PYTHONDONTWRITEBYTECODE": ""}
        for turn in range(effort.starts + 1):
            taken = []
            for module in ("leases", "sqlite3"):
                began = time.perf_counter()
                command = [sys.executable, "-c", f"import {module}"]
                subprocess.run(command, cwd=HERE.parent, env=compiled, check=True)
                taken.append(time.perf_counter() - began)
            if turn:  # the first compiles
                ratios.append(taken[0] / taken[1])
    return {"import leases, relative to import sqlite3": spread(ratios)}


if __name__ == "__main__":
    sys.exit(main())
