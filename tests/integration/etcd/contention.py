"""Workers that compete for leases on a real server and report the result of each call."""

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
from tests.integration.etcd.invariants import CallReport, CallResult
from tests.support.supervisor import Supervisor, WorkerProcess

SPAWN: Final = multiprocessing.get_context("spawn")
WORKERS: Final = 4
LANES: Final = 4  # resources in use at the same time
TTL_MS: Final = 300
LATE_SEQ: Final = 3  # for writes under an old lease; regular writes use 0, 1 and 2
TIMEOUT_SECONDS: Final = 60.0  # for each wait
MIN_WRITES: Final = 60  # acknowledged before the fault, and again after it
REQUIRED_OUTCOMES: Final = {
    ("write", "stale"),
    ("seal", "sealed"),
    ("complete", True),
    ("release", True),
    ("release", False),
}


class Worker:
    """A process that claims resources and deliberately reuses its old leases."""

    def __init__(
        self, number: int, module: str, locations: tuple[str, str], timeout: float, pipe: Connection
    ) -> None:
        store = importlib.import_module(module)
        self.leases: LeaseTable = store.LeaseTable(locations[0], timeout=timeout)
        self.sink: FencedSink = store.FencedSink(locations[1], timeout=timeout)
        self.errors: tuple[type[Exception], ...] = (OSError,)
        if "psycopg" in sys.modules:
            self.errors = (OSError, importlib.import_module("psycopg").Error)
        self.number = number
        self.pipe = pipe
        self.rng = random.Random(number)
        self.calls = 0
        self.done = [0] * LANES
        self.old_leases: list[Lease] = []

    def record(
        self,
        call: str,
        resource: str,
        function: Callable[[], CallResult],
        *,
        epoch: int = 0,
        seq: int = 0,
        text: str = "",
        now: int = 0,
    ) -> CallReport:
        """Make one call and report it. An exception outside the store contract propagates."""
        returned, error = None, ""
        started = time.monotonic()
        try:
            returned = function()
        except OutcomeUnknown:
            error = "unknown"
        except self.errors:
            error = "failed"
        ended = time.monotonic()
        report = CallReport(
            self.number, call, resource, epoch, seq, text, now, returned, error, started, ended
        )
        self.pipe.send(report)
        if error:
            time.sleep(0.01)  # leave CPU time for the restarting server
        return report

    def step(self) -> None:
        """Try to claim and use a random resource, or write under an old lease."""
        if self.old_leases and self.rng.random() < 0.3:
            lease = self.old_leases.pop(self.rng.randrange(len(self.old_leases)))
            self.write(lease, seq=LATE_SEQ)
            self.finish_lease(lease)
            return
        lane = self.rng.randrange(LANES)
        resource = f"lane {lane}, job {self.done[lane]}"
        owner, now = self.unique_text(), now_ms()
        claimed = self.record(
            "claim",
            resource,
            lambda: self.leases.claim(resource, owner, now=now, ttl=TTL_MS),
            text=owner,
            now=now,
        )
        if isinstance(claimed.returned, Lease):
            self.work(claimed.returned)
        elif not claimed.error:
            found = self.record("lease", resource, lambda: self.leases.get(resource))
            self.record("fence", resource, lambda: self.sink.get(resource))
            if isinstance(found.returned, LeaseRow) and found.returned.result is not None:
                self.done[lane] += 1

    def work(self, lease: Lease) -> None:
        """Write three times and renew once. Stop if a seal or write is rejected or fails."""
        resource, epoch = lease.resource, lease.epoch
        if self.rng.random() < 0.5:
            sealed = self.record(
                "seal", resource, lambda: self.sink.seal(resource, epoch), epoch=epoch
            )
            if sealed.returned != "sealed":
                self.old_leases.append(lease)
                return
        for seq in range(3):
            if self.write(lease, seq).returned not in ("written", "replay"):
                self.old_leases.append(lease)
                return
            if seq == 1:
                now = now_ms()
                self.record(
                    "renew",
                    resource,
                    lambda: self.leases.renew(lease, now=now, ttl=TTL_MS),  # noqa: B023  # called here
                    epoch=epoch,
                    now=now,
                )
        self.finish_lease(lease)

    def write(self, lease: Lease, seq: int) -> CallReport:
        """Write a unique value, and retry once if the outcome is unknown."""
        value = self.unique_text()

        def attempt() -> CallReport:
            return self.record(
                "write",
                lease.resource,
                lambda: self.sink.write(lease.resource, lease.epoch, value, seq=seq),
                epoch=lease.epoch,
                seq=seq,
                text=value,
            )

        report = attempt()
        return attempt() if report.error == "unknown" else report

    def finish_lease(self, lease: Lease) -> None:
        """Complete, release or abandon the lease, at random."""
        choice = self.rng.random()
        now = now_ms()
        result = self.unique_text()
        if choice < 0.2:
            self.record(
                "complete",
                lease.resource,
                lambda: self.leases.complete(lease, result, now=now),
                epoch=lease.epoch,
                text=result,
                now=now,
            )
        elif choice < 0.6:
            self.record(
                "release",
                lease.resource,
                lambda: self.leases.release(lease, now=now),
                epoch=lease.epoch,
                now=now,
            )
        self.old_leases.append(lease)

    def unique_text(self) -> str:
        """Return a unique string, so that a stored value identifies the call that wrote it."""
        self.calls += 1
        return f"worker {self.number}, call {self.calls}"


def worker_main(
    number: int, module: str, locations: tuple[str, str], timeout: float, pipe: Connection
) -> None:
    """Run a worker until the parent sends "stop" or exits."""
    worker = Worker(number, module, locations, timeout, pipe)
    pipe.send("connected")
    while not pipe.poll():
        worker.step()
    with suppress(EOFError):
        pipe.recv()  # closing a socket with unread data would reset the connection
    worker.leases.close()
    worker.sink.close()


def now_ms() -> int:
    """Read the clock that all processes of a machine share, in milliseconds."""
    return time.monotonic_ns() // 1_000_000


class WorkerGroup:
    """A group of worker processes and the reports received from them."""

    def __init__(self, module: str, locations: tuple[str, str], timeout: float) -> None:
        self.reports: list[CallReport] = []
        self.pipes: list[Connection] = []
        self.supervisor = Supervisor(WorkerProcess)
        for number in range(WORKERS):
            parent_end, child_end = SPAWN.Pipe()
            process = SPAWN.Process(
                target=worker_main, args=(number, module, locations, timeout, child_end)
            )
            self.supervisor.start(process)
            child_end.close()
            self.pipes.append(parent_end)
        self.open_pipes = list(self.pipes)

    def wait_for_connections(self) -> None:
        """Wait until every worker has connected. Call this before killing the server."""
        for pipe in self.pipes:
            if not pipe.poll(TIMEOUT_SECONDS) or pipe.recv() != "connected":
                raise TimeoutError(f"waited {TIMEOUT_SECONDS:g} s for the workers to connect")

    def collect(self, description: str, condition: Callable[[], bool]) -> None:
        """Receive reports until `condition` holds, or raise TimeoutError."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            if not self.receive(description, deadline):
                raise RuntimeError(f"a worker died while the run waited for {description}")

    def receive(self, description: str, deadline: float) -> bool:
        """Receive one report from each ready worker. Return False if a pipe was closed."""
        ready = wait(self.open_pipes, timeout=max(0.0, deadline - time.monotonic()))
        if not ready:
            raise TimeoutError(f"waited {TIMEOUT_SECONDS:g} s for {description}")
        before = len(self.open_pipes)
        for pipe in [pipe for pipe in self.open_pipes if pipe in ready]:
            try:
                self.reports.append(pipe.recv())
            except EOFError, ConnectionResetError:
                self.open_pipes.remove(pipe)
        return len(self.open_pipes) == before

    def finish(self) -> None:
        """Stop the workers and receive their remaining reports."""
        for pipe in self.pipes:
            pipe.send("stop")
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while self.open_pipes:
            self.receive("the workers to exit", deadline)
        for worker in self.supervisor.started:
            if status := worker.wait(TIMEOUT_SECONDS):
                raise RuntimeError(f"a worker exited with status {status}")

    def close(self) -> None:
        """Kill any remaining workers and close the pipes."""
        self.supervisor.close()
        for pipe in self.pipes:
            pipe.close()

    def has_written(self, since: float) -> bool:
        """Return whether at least MIN_WRITES writes started after `since` and succeeded."""
        written = [r for r in self.reports if r.call == "write" and r.returned == "written"]
        return sum(r.started > since for r in written) >= MIN_WRITES

    def has_failed(self, since: float, errors: int) -> bool:
        """Return whether at least `errors` calls failed after `since`."""
        return sum(r.error != "" and r.ended > since for r in self.reports) >= errors

    def has_required_outcomes(self) -> bool:
        """Return whether every required outcome occurred, so that a pass is meaningful."""
        outcomes = {
            (r.call, r.returned) for r in self.reports if isinstance(r.returned, (str, bool))
        }
        return outcomes >= REQUIRED_OUTCOMES
