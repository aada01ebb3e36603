"""Run a call sequence on both a store and the oracle, and find the first difference."""

from __future__ import annotations

import atexit
import sqlite3
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import lru_cache
from types import CodeType, SimpleNamespace
from typing import Any, NamedTuple

import leases
from experiment.adapters.jsonl import ProtocolError, Skipped
from experiment.adapters.stores import fresh, load_store, read_document
from leases import Lease, LeasesError
from run_experiment import store_document
from tests.conformance.oracle import BOTH, Oracle
from tests.conformance.sequences import Program, line_of

TABLE = {"leases": "lease", "sink": "sink"}
ALL_ROWS = """SELECT 0, * FROM lease UNION ALL SELECT 1, * FROM beside.sink
UNION ALL SELECT 2, *, 0, 0, 0 FROM main.document
UNION ALL SELECT 3, *, 0, 0, 0 FROM beside.document"""  # in one statement, for there are many calls


def block(context: Any, swap: Any, resource: str, value: str, *more: Callable[[], object]) -> Any:
    """Put a document in place of another in a block, and do more; return all the answers."""
    with context as connection:
        return [swap(connection, resource, value), *(do() for do in more)]


def before_seal(sink: Any, do: Callable[[], object]) -> Any:
    """Return a sink in which something happens before each seal."""

    def seal(resource: str, epoch: int) -> Any:
        """Do it, then seal."""
        do()
        return sink.seal(resource, epoch)

    return SimpleNamespace(get=sink.get, seal=seal)


class Crash(Exception):
    """A worker's own failure inside a block."""


def crash() -> None:
    """Fail, as a worker's own code may."""
    raise Crash


SHARED = {"Lease": Lease, "block": block, "before_seal": before_seal, "crash": crash}


class Real:
    """A store in two new places, as the lines name it: two workers with objects of their own."""

    def __init__(self, store: Any = leases) -> None:
        self.ending, self.store = ExitStack(), store
        self.workers = {name: SimpleNamespace(leases=None, sink=None) for name in "AB"}
        functions = (self.swap, self.copy, self.put_back, self.reopen)
        self.names: dict[str, Any] = {
            **SHARED,
            **self.workers,
            **{one.__name__: one for one in functions},
            "take_over": leases.take_over,
            "reconcile": leases.reconcile,
        }
        try:
            self.places = dict(zip(BOTH, self.ending.enter_context(fresh(self.store)), strict=True))
            self.ending.callback(self.close_workers)
            self.reopen()
            if self.store is leases:
                self.copies = {name: self.enter(sqlite3.connect(":memory:")) for name in BOTH}
                self.plain = {name: self.enter(connected(self.places[name])) for name in BOTH}
                self.plain["leases"].execute("ATTACH ? AS beside", (self.places["sink"],))
                self.copy(*BOTH)
            else:
                self.readers = [
                    self.enter(opens(place))
                    for opens, place in zip(self.classes(), self.places.values(), strict=True)
                ]
        except BaseException:
            self.ending.close()
            raise

    def enter(self, opened: Any) -> Any:
        """Close it at the end."""
        return self.ending.enter_context(closing(opened))

    def __enter__(self) -> Real:
        return self

    def __exit__(self, *_: object) -> None:
        self.ending.close()

    def classes(self) -> tuple[Any, Any]:
        """Return what opens a lease table, and what opens a sink."""
        return self.store.LeaseTable, self.store.FencedSink

    def close_workers(self) -> None:
        """Close what the workers have open."""
        for worker in self.workers.values():
            for name in BOTH:
                if opened := getattr(worker, name):
                    opened.close()

    def reopen(self) -> None:
        """Close what the workers have open, and open it anew."""
        self.close_workers()
        for worker in self.workers.values():
            for name, opens in zip(BOTH, self.classes(), strict=True):
                opened = opens(self.places[name])
                if self.store is leases:  # the answers are the same, and the disk is spared
                    opened._db.query("PRAGMA synchronous = OFF")
                    opened._db._is_durable = True  # as far as it knows
                setattr(worker, name, opened)

    def swap(self, connection: Any, resource: str, value: str) -> str | None:
        """Put a document in place of another, and return that one."""
        create, store = store_document(value, resource)
        connection.execute(create)
        found: list[Any] = connection.execute(read_document(resource)).fetchall()
        connection.execute(store)
        return found[0][0] if found else None

    def copy(self, *names: str) -> None:
        """Keep a copy of these databases."""
        for name in names:
            self.plain[name].backup(self.copies[name])

    def put_back(self, *names: str) -> None:
        """Put back what was kept of these databases."""
        for name in names:
            self.copies[name].backup(self.plain[name])

    def tables(self) -> list[Any]:
        """Read the rows of both tables, SQLite's by a plain connection and with the documents."""
        if self.store is not leases:
            return [read(opened) for opened in self.readers]
        found: list[list[Any]] = [[], [], [], []]
        for table, *row in self.plain["leases"].execute(ALL_ROWS):
            found[table].append(tuple(row if table < 2 else row[:2]))
        return [sorted(rows) for rows in found]

    def empty(self) -> bool:
        """Remove all rows, if that is faster than new places are; return whether it was done."""
        if self.store is leases:
            for name, table in TABLE.items():
                self.plain[name].execute(f"DELETE FROM {table}")
                self.plain[name].execute("DELETE FROM document")
            self.copy(*BOTH)
        return self.store is leases


def named(store: str) -> dict[str, Any]:
    """Return the names that a printed program uses, in new places that go as the process ends."""
    real = Real(load_store(store))
    atexit.register(real.ending.close)
    return real.names


def connected(place: str) -> sqlite3.Connection:
    """Open a connection that knows nothing of the library."""
    connection = sqlite3.connect(place, isolation_level=None, timeout=0)
    connection.execute("PRAGMA synchronous = OFF")
    connection.execute(store_document("")[0])
    return connection


@lru_cache(2**14)
def compiled(line: str) -> CodeType:
    """Compile a line once."""
    return compile(line, "program", "eval")


def read(opened: Any) -> list[Any] | None:
    """Read all rows, if there is such a call."""
    try:
        return [tuple(row) for row in opened.rows()]
    except Skipped:
        return None


def told(line: str, names: dict[str, Any]) -> str:
    """Make a call, and return its answer or its error as it is written."""
    try:
        return repr(eval(compiled(line), names))
    except (ProtocolError, Skipped):
        raise  # which is no answer
    except (LeasesError, Crash) as error:
        return f"raises {error!r}"
    except (ValueError, OverflowError, RuntimeError) as error:
        return f"raises {type(error).__name__}"
    except Exception as error:  # no call of a program may end so
        return f"raises {type(error).__name__}: {' '.join(str(error).split())}"


class Difference(NamedTuple):
    """Where a store and the oracle part: the lines up to there, and what was said or left."""

    lines: list[str]
    answers: list[str]
    expected: str


def asked() -> Oracle:
    """Return an oracle on which the lines can be made."""
    oracle = Oracle()
    oracle.names |= SHARED
    return oracle


def difference(
    program: Program, real: Real, tell: Callable[[str, str], object] = lambda *_: None
) -> Difference | None:
    """Make a program's calls on both; return the first difference, in an answer or in a table."""
    oracle, made, answers = asked(), list[str](), list[str]()
    for step in program:
        line = line_of(step, oracle)
        try:
            answers.append(told(line, real.names))
        except Skipped:  # some variant of a call
            continue
        made.append(line)
        expected = told(line, oracle.names)
        tell(step.call, expected)
        if answers[-1] != expected:
            return Difference(made, answers, expected)
        left = real.tables()
        both = zip(left, oracle.tables(), strict=False)  # no others are read
        right = [None if read is None else rows for read, rows in both]
        if left != right:
            answers[-1] += f", with stored rows {left}"
            return Difference(made, answers, f"{expected}, with stored rows {right}")
    return None
