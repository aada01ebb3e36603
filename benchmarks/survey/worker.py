"""Worker process for the lock tests: read commands and write responses as JSON lines.

`scenarios.py` starts it with the lock's name and the shared directory. Pausing or killing this
process also pauses or kills any threads that the library started.
"""

import fcntl
import json
import multiprocessing
import os
import random
import sqlite3
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any, TextIO

from benchmarks.survey.locks import Lock, NotOffered, load
from leases import FencedSink

Answer = dict[str, Any]

PAUSE = 0.02  # seconds between two tries
WORK = 0.005  # seconds inside, at most, when several race
LONGEST = 0.08  # seconds that a racer pauses, at most, after it was refused again and again


def attempt(call: Callable[[], object]) -> Answer:
    """Call the library; the answer has what it said, or the error that it raised."""
    try:
        said = call()
    except NotOffered:
        return {"said": "not offered"}
    except Exception as error:  # whatever a library raises is its answer
        return raised(error)
    return {"said": "yes" if said else "no"}


def raised(error: Exception) -> Answer:
    """Make an answer of what a library raised."""
    return {"said": "no", "error": type(error).__name__, "text": str(error)[:200]}


class Worker:
    """The locks of one process, each under a name."""

    def __init__(self, kind: type[Lock], place: Path) -> None:
        self._kind = kind
        self._place = place
        self._locks: dict[str, Lock] = {}

    def do(self, order: Answer) -> Answer:
        """Carry out one order."""
        name = str(order["name"]).replace(", ", "-").replace(" ", "-")  # as a lock may be called
        match order["do"]:
            case "prepare":
                self._kind.prepare(self._place, name, int(order["count"]))
                return {}
            case "read file":
                return {"bytes": len((self._place / order["name"]).read_bytes())}
            case "look":
                return {"tables": looked(self._place / order["name"])}
            case "close":
                return self._close()
            case "fork":
                return self._fork(bool(order["anew"]))
            case "pass on":
                self._child.send(order["order"])
                return dict(self._child.recv())
        lock = self._lock(name, float(order.get("ttl", 60)))
        match order["do"]:
            case "take":
                return self._take(lock, float(order["limit"]), int(order["refusals"]))
            case "sink":
                return self._sink(lock, str(order["value"]))
            case "write":
                return attempt(lambda: lock.write(str(order["value"])))
            case "read":
                return {"value": lock.read()}
            case "heard":
                return self._heard(lock, float(order["limit"]))
            case "race":
                return self._race(lock, float(order["seconds"]), Path(order["log"]))
            case "release" | "extend" | "held" | "finish" as call:
                return attempt(getattr(lock, call))
            case "recover":
                return attempt(lambda: self._kind.recover(self._place) or True)
            case other:
                raise ValueError(f"unknown worker command: {other}")

    def _lock(self, name: str, ttl: float) -> Lock:
        if name not in self._locks:
            self._locks[name] = self._kind(self._place, name, ttl)
        return self._locks[name]

    def _close(self) -> Answer:
        """Close all that is open; it is opened again when it is used."""
        for lock in self._locks.values():
            lock.close()
        self._locks.clear()
        return {}

    def _fork(self, anew: bool) -> Answer:
        """Start a worker by a fork, as multiprocessing and prefork servers do."""
        context = multiprocessing.get_context("fork")
        self._child, end = context.Pipe()
        context.Process(target=self._serve, args=(end, anew), daemon=True).start()
        end.close()
        return {}

    def _serve(self, orders: Connection, anew: bool) -> None:
        """Be the forked one: work with what was inherited, or with objects of its own beside it."""
        self._child.close()
        inherited = self._locks  # kept until the end, as a global is
        self._locks = {} if anew else inherited
        with suppress(EOFError):
            while order := orders.recv():
                try:
                    orders.send(self.do(order))
                except Exception as error:  # to open it may be refused
                    orders.send(raised(error))

    def _take(self, lock: Lock, limit: float, refusals: int) -> Answer:
        """Try until it is ours, or was refused so many times, or the limit (seconds) is over."""
        end = time.monotonic() + limit
        refused = 0
        while True:
            answer = attempt(lock.take)
            if answer["said"] == "yes":
                return {"said": "yes", "number": lock.number, "taken": lock.taken}
            refused += "error" not in answer
            if refused >= refusals or time.monotonic() >= end:
                return {**answer, "refused": refused}
            time.sleep(PAUSE)

    def _sink(self, lock: Lock, value: str) -> Answer:
        if lock.number is None:
            return {"said": "not offered"}
        with FencedSink(self._place / f"sink-{lock.name}.db") as sink:
            outcome = sink.write(lock.name, lock.number, value)
        return {"said": "yes" if outcome == "written" else "no", "outcome": outcome}

    def _heard(self, lock: Lock, limit: float) -> Answer:
        end = time.monotonic() + limit
        while not (heard := lock.heard()) and time.monotonic() < end:
            time.sleep(PAUSE)
        return {"heard": heard}

    def _race(self, lock: Lock, seconds: float, log: Path) -> Answer:
        """Take and give back for so long; the log has who was inside, in one order for all."""
        end = time.monotonic() + seconds
        granted, pause = 0, WORK
        errors: dict[str, int] = {}
        with log.open("a", encoding="utf-8") as file:
            while time.monotonic() < end:
                answer = attempt(lock.take)
                if "error" in answer:
                    errors[answer["error"]] = errors.get(answer["error"], 0) + 1
                if answer["said"] != "yes":
                    time.sleep(random.uniform(0, pause))
                    pause = min(2 * pause, LONGEST)
                    continue
                granted, pause = granted + 1, WORK
                note(file, f"{os.getpid()} in {lock.taken}")
                time.sleep(random.uniform(0, WORK))
                note(file, f"{os.getpid()} out {lock.taken}")
                attempt(lock.release)
        return {"granted": granted, "errors": errors}


def looked(database: Path) -> int:
    """Open an SQLite file, count its tables and close it, as whoever looks into one does."""
    with closing(sqlite3.connect(database)) as connection:
        return len(connection.execute("SELECT name FROM sqlite_master").fetchall())


def note(file: TextIO, line: str) -> None:
    """Append a line under a lock of the operating system."""
    with locked(file):
        file.write(line + "\n")
        file.flush()


@contextmanager
def locked(file: TextIO) -> Iterator[None]:
    """Have the file's flock for the block's time; whoever dies gives it back."""
    fcntl.flock(file, fcntl.LOCK_EX)
    try:
        yield
    finally:
        fcntl.flock(file, fcntl.LOCK_UN)


def main() -> int:
    """Answer orders until there are no more."""
    name, place = sys.argv[1:]
    answers = os.fdopen(os.dup(1), "w", encoding="utf-8")
    os.dup2(2, 1)  # what a library prints is no answer
    worker = Worker(load(name), Path(place))
    print(json.dumps({"pid": os.getpid()}), file=answers, flush=True)
    for line in sys.stdin:
        print(json.dumps(worker.do(json.loads(line))), file=answers, flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
