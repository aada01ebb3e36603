"""Workers that compete for leases on a real server and report the result of each call."""

from __future__ import annotations

import importlib
import multiprocessing
import random
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection, wait
from typing import Final

from leases import FencedSink, Lease, LeaseRow, LeaseTable, OutcomeUnknown
from tests.integration.invariants import Answer, Report

SPAWN: Final = multiprocessing.get_context("spawn")
WORKERS: Final = 4
LANES: Final = 4  # resources that are worked on at once
TTL: Final = 300  # milliseconds
LATE: Final = 3  # the seq of a write under a lease of long ago; the first ones are 0, 1 and 2
LIMIT: Final = 60.0  # seconds, for each thing that a run waits for
WRITES: Final = 60  # acknowledged before the fault, and again after it
INTERESTING: Final = {
    ("write", "stale"),
    ("seal", "sealed"),
    ("complete", True),
    ("release", True),
    ("release", False),
}


class Worker:
    """A process that works on whatever it gets a lease for, and is careless about old leases."""

    def __init__(
        self, number: int, module: str, locations: tuple[str, str], timeout: float, pipe: Connection
    ) -> None:
        store = importlib.import_module(module)
        self.leases: LeaseTable = store.LeaseTable(locations[0], timeout=timeout)
        self.sink: FencedSink = store.FencedSink(locations[1], timeout=timeout)
        self.errors: tuple[type[Exception], ...] = (OSError,)
        if "psycopg" in sys.modules:
            self.errors = (OSError, importlib.import_module("psycopg").Error)
        self.number, self.pipe, self.dice = number, pipe, random.Random(number)
        self.calls = 0
        self.done = [0] * LANES
        self.old: list[Lease] = []

    def ask(
        self,
        call: str,
        resource: str,
        function: Callable[[], Answer],
        *,
        epoch: int = 0,
        seq: int = 0,
        text: str = "",
        now: int = 0,
    ) -> Report:
        """Make one call and report it. An error that no store may raise ends the process."""
        answer, error = None, ""
        began = time.monotonic()
        try:
            answer = function()
        except OutcomeUnknown:
            error = "unknown"
        except self.errors:
            error = "failed"
        ended = time.monotonic()
        report = Report(
            self.number, call, resource, epoch, seq, text, now, answer, error, began, ended
        )
        self.pipe.send(report)
        if error:
            time.sleep(0.01)  # leaves the processor to the server that is to come back
        return report

    def turn(self) -> None:
        """Work once on some resource, or wake up with some lease of long ago."""
        if self.old and self.dice.random() < 0.3:
            lease = self.old.pop(self.dice.randrange(len(self.old)))
            self.write(lease, seq=LATE)
            self.end(lease)
            return
        lane = self.dice.randrange(LANES)
        resource = f"lane {lane}, job {self.done[lane]}"
        owner, now = self.unique(), ticks()
        claimed = self.ask(
            "claim",
            resource,
            lambda: self.leases.claim(resource, owner, now=now, ttl=TTL),
            text=owner,
            now=now,
        )
        if isinstance(claimed.answer, Lease):
            self.work(claimed.answer)
        elif not claimed.error:
            found = self.ask("lease", resource, lambda: self.leases.get(resource))
            self.ask("fence", resource, lambda: self.sink.get(resource))
            if isinstance(found.answer, LeaseRow) and found.answer.result is not None:
                self.done[lane] += 1

    def work(self, lease: Lease) -> None:
        """Write three times, with a heartbeat between, until something is refused or fails."""
        resource, epoch = lease.resource, lease.epoch
        if self.dice.random() < 0.5:
            sealed = self.ask(
                "seal", resource, lambda: self.sink.seal(resource, epoch), epoch=epoch
            )
            if sealed.answer != "sealed":
                self.old.append(lease)
                return
        for seq in range(3):
            if self.write(lease, seq).answer not in ("written", "replay"):
                self.old.append(lease)
                return
            if seq == 1:
                now = ticks()
                self.ask(
                    "renew",
                    resource,
                    lambda: self.leases.renew(lease, now=now, ttl=TTL),  # noqa: B023  # called here
                    epoch=epoch,
                    now=now,
                )
        self.end(lease)

    def write(self, lease: Lease, seq: int) -> Report:
        """Write something new, and once more the same where nobody knows what became of it."""
        value = self.unique()

        def once() -> Report:
            return self.ask(
                "write",
                lease.resource,
                lambda: self.sink.write(lease.resource, lease.epoch, value, seq=seq),
                epoch=lease.epoch,
                seq=seq,
                text=value,
            )

        report = once()
        return once() if report.error == "unknown" else report

    def end(self, lease: Lease) -> None:
        """Complete, or release, or walk away and let the lease run out."""
        way, now, result = self.dice.random(), ticks(), self.unique()
        if way < 0.2:
            self.ask(
                "complete",
                lease.resource,
                lambda: self.leases.complete(lease, result, now=now),
                epoch=lease.epoch,
                text=result,
                now=now,
            )
        elif way < 0.6:
            self.ask(
                "release",
                lease.resource,
                lambda: self.leases.release(lease, now=now),
                epoch=lease.epoch,
                now=now,
            )
        self.old.append(lease)

    def unique(self) -> str:
        """Name a call, so that its effect can be told from all others."""
        self.calls += 1
        return f"worker {self.number}, call {self.calls}"


def work(
    number: int, module: str, locations: tuple[str, str], timeout: float, pipe: Connection
) -> None:
    """Be a worker until the parent says stop, or is gone."""
    worker = Worker(number, module, locations, timeout, pipe)
    pipe.send("connected")
    while not pipe.poll():
        worker.turn()
    with suppress(EOFError):
        pipe.recv()  # a socket that is closed with something unread resets the other end
    worker.leases.close()
    worker.sink.close()


def ticks() -> int:
    """Read the clock that all processes of a machine share, in milliseconds."""
    return time.monotonic_ns() // 1_000_000


class Run:
    """Worker processes, and what they have reported so far."""

    def __init__(self, module: str, locations: tuple[str, str], timeout: float) -> None:
        self.reports: list[Report] = []
        self.pipes: list[Connection] = []
        self.processes = []
        for number in range(WORKERS):
            ours, theirs = SPAWN.Pipe()
            process = SPAWN.Process(target=work, args=(number, module, locations, timeout, theirs))
            process.start()
            theirs.close()
            self.pipes.append(ours)
            self.processes.append(process)
        self.open = list(self.pipes)

    def begin(self) -> None:
        """Wait until each worker is connected, for which a server that was killed would not do."""
        for pipe in self.pipes:
            if not pipe.poll(LIMIT) or pipe.recv() != "connected":
                raise TimeoutError(f"waited {LIMIT:g} s for the workers to connect")

    def collect(self, what: str, enough: Callable[[], bool]) -> None:
        """Receive reports until there are enough; TimeoutError names what was awaited."""
        end = time.monotonic() + LIMIT
        while not enough():
            if not self.receive(what, end):
                raise RuntimeError(f"a worker died while the run waited for {what}")

    def receive(self, what: str, end: float) -> bool:
        """Receive a report from each worker that has one; False if a pipe has ended instead."""
        ready = wait(self.open, timeout=max(0.0, end - time.monotonic()))
        if not ready:
            raise TimeoutError(f"waited {LIMIT:g} s for {what}")
        before = len(self.open)
        for pipe in [pipe for pipe in self.open if pipe in ready]:
            try:
                self.reports.append(pipe.recv())
            except (EOFError, ConnectionResetError):
                self.open.remove(pipe)
        return len(self.open) == before

    def finish(self) -> None:
        """Tell the workers to stop, and receive what they still report until each has ended."""
        for pipe in self.pipes:
            pipe.send("stop")
        end = time.monotonic() + LIMIT
        while self.open:
            self.receive("the workers to end", end)
        for process in self.processes:
            process.join(LIMIT)
            if process.exitcode != 0:
                raise RuntimeError(f"a worker ended with {process.exitcode}")

    def end(self) -> None:
        """Leave no process behind, whatever happened."""
        for process in self.processes:
            if process.is_alive():
                process.kill()
            process.join()
        for pipe in self.pipes:
            pipe.close()

    def has_written(self, since: float) -> bool:
        """Say whether enough writes that began after a moment were acknowledged."""
        written = [r for r in self.reports if r.call == "write" and r.answer == "written"]
        return sum(r.began > since for r in written) >= WRITES

    def has_failed(self, since: float, errors: int) -> bool:
        """Say whether enough calls have ended in an error after a moment."""
        return sum(r.error != "" and r.ended > since for r in self.reports) >= errors

    def was_interesting(self) -> bool:
        """Say whether all was tried that could go wrong: nothing bad happened counts only then."""
        answers = {(r.call, r.answer) for r in self.reports if isinstance(r.answer, (str, bool))}
        return answers >= INTERESTING
