"""Test fixtures: a real PostgreSQL server, and helpers that synchronize concurrent clients."""

from __future__ import annotations

import atexit
import multiprocessing
import os
import socket
import threading
import time
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import cache
from multiprocessing.synchronize import Barrier
from typing import Any
from unittest import mock

import psycopg
import serve

from leasekit.postgres import FencedSink, LeaseTable, fresh
from leasekit.postgres.connection import COMMIT
from leases import LeaseRow, SinkRow

LIMIT = 20.0  # seconds that anything awaited may take
SPAWN = multiprocessing.get_context("spawn")
BLOCKED = "SELECT cardinality(pg_blocking_pids(%s)) > 0"
GONE = "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = %s)"
STATE = "SELECT state FROM pg_stat_activity WHERE pid = %s"
TERMINATE = "SELECT pg_terminate_backend(%s)"
DOCUMENT = "CREATE TABLE IF NOT EXISTS document (resource text, value text)"
INSERT = "INSERT INTO document VALUES ('report', 'a')"


@cache
def server() -> serve.Postgres:
    """Start the server that the tests of this process share."""
    stack = ExitStack()
    atexit.register(stack.close)
    return stack.enter_context(serve.postgres())


class Held:
    """A store that stops before one of its statements, if it is given a gate."""

    gate: Gate | None = None

    def __init__(self: Any, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        execute = self._manager.execute

        def execute_after_gate(query: str, values: tuple[Any, ...] = ()) -> Any:
            if self.gate is not None and query == self.gate.before:
                self.gate.pass_through()
            return execute(query, values)

        self._manager.execute = execute_after_gate


class Gate:
    def __init__(self, before: str = COMMIT) -> None:
        self.before, self.reached, self.opened = before, threading.Event(), threading.Event()

    def pass_through(self) -> None:
        self.reached.set()
        if not self.opened.wait(LIMIT):
            raise TimeoutError("nobody opened the gate")


class HeldSink(Held, FencedSink):
    pass


class HeldTable(Held, LeaseTable):
    pass


class Actor:
    """A store that lives in a thread of its own, so that it can wait while the test goes on."""

    def __init__(self, kind: Callable[..., Any], location: str) -> None:
        self.thread = ThreadPoolExecutor(1)
        self.store = self.thread.submit(kind, location, timeout=LIMIT).result(LIMIT)
        self.pid = self.store._manager.connection.info.backend_pid

    def call(self, method: str, *args: Any, **options: Any) -> Future[Any]:
        return self.thread.submit(getattr(self.store, method), *args, **options)

    def close(self) -> None:
        self.thread.submit(self.store.close)
        self.thread.shutdown()


class Postgres(unittest.TestCase):
    """Two fresh schemas, and a connection that only looks and kills."""

    def setUp(self) -> None:
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.enter = stack.enter_context
        self.enter(mock.patch.dict(os.environ, server().environment))
        self.lease, self.sink = self.enter(fresh())
        self.observer = self.enter(psycopg.connect(autocommit=True))

    def ask(self, query: str, *values: object) -> Any:
        row = self.observer.execute(query, values or None).fetchone()
        return None if row is None else row[0]

    def until(self, query: str, *values: object, unless: Future[Any] | None = None) -> None:
        end = time.monotonic() + LIMIT
        while not (unless is not None and unless.done()) and not self.ask(query, *values):
            if time.monotonic() > end:
                self.fail(f"still not so after {LIMIT} s: {query} {values}")
            time.sleep(0.002)

    def sink_rows(self) -> list[SinkRow]:
        with FencedSink(self.sink) as sink:
            return list(sink.rows())

    def lease_rows(self) -> list[LeaseRow]:
        with LeaseTable(self.lease) as table:
            return list(table.rows())

    def documents(self, location: str) -> list[Any]:
        query = psycopg.sql.SQL("SELECT value FROM {}.document ORDER BY value")
        rows = self.observer.execute(query.format(psycopg.sql.Identifier(location)))
        return [value for (value,) in rows]

    def actor(self, kind: Callable[..., Any], location: str) -> Actor:
        actor = Actor(kind, location)
        self.addCleanup(actor.close)
        return actor

    def race(
        self,
        kind: Callable[..., Any],
        location: str,
        first: tuple[Any, ...],
        second: tuple[Any, ...],
        before: str = COMMIT,
    ) -> tuple[Any, Any]:
        """Stop A's call before a statement, run B's until it ends or waits for A, let A go on."""
        a, b = self.actor(kind, location), self.actor(kind, location)
        a.store.gate = gate = Gate(before)
        try:
            answer = a.call(first[0], *first[1:-1], **first[-1])
            self.assertTrue(gate.reached.wait(LIMIT), f"A did not come to {before}")
            other = b.call(second[0], *second[1:-1], **second[-1])
            self.until(BLOCKED, b.pid, unless=other)
        finally:
            gate.opened.set()
        return answer.result(LIMIT), other.result(LIMIT)


def spawn(count: int, work: Callable[..., None], barrier: Barrier, *args: str) -> list[Any]:
    """Run `work` in as many processes, and answer what each has sent; a failed one is an error."""
    pipes = [SPAWN.Pipe(duplex=False) for _ in range(count)]
    children = [
        SPAWN.Process(target=work, args=(number, out, barrier, *args))
        for number, (_, out) in enumerate(pipes)
    ]
    try:
        for child in children:
            child.start()
        reports = []
        for number, (inlet, outlet) in enumerate(pipes):
            outlet.close()
            if not inlet.poll(60):
                raise TimeoutError(f"process {number} sent nothing")
            reports.append(inlet.recv())
        for child in children:
            child.join(LIMIT)
            if child.exitcode != 0:
                raise RuntimeError(f"a process ended with {child.exitcode}")
        return reports
    finally:
        for child in children:
            if child.is_alive():
                child.kill()
                child.join()


@contextmanager
def losing_the_reply_to_commit(
    server: psycopg.ConnectionInfo,
) -> Iterator[tuple[dict[str, str], threading.Event]]:
    """Stand between client and server; when set, cut the client off before the next COMMIT's reply.

    The server's own reply is awaited first, so that the COMMIT has taken effect.
    """
    lose = threading.Event()
    listener = socket.create_server(("127.0.0.1", 0))
    host, port = server.hostaddr or server.host, server.port  # it may be away later

    def connected() -> socket.socket:
        if host.startswith("/"):
            upstream = socket.socket(socket.AF_UNIX)
            upstream.connect(f"{host}/.s.PGSQL.{port}")
            return upstream
        return socket.create_connection((host, port))

    def serve() -> None:
        while True:
            try:
                client, _ = listener.accept()
            except OSError:
                return
            try:
                upstream, lost = connected(), threading.Event()
            except OSError:
                client.close()
                continue
            threading.Thread(target=back, args=(upstream, client, lost), daemon=True).start()
            threading.Thread(target=forth, args=(client, upstream, lost), daemon=True).start()

    def forth(client: socket.socket, upstream: socket.socket, lost: threading.Event) -> None:
        with upstream:
            while data := receive(client):
                if b"COMMIT\0" in data and lose.is_set():
                    lost.set()
                    lose.clear()
                with suppress(OSError):
                    upstream.sendall(data)
            with suppress(OSError):
                upstream.shutdown(socket.SHUT_RDWR)

    def back(upstream: socket.socket, client: socket.socket, lost: threading.Event) -> None:
        with client:
            while (data := receive(upstream)) and not lost.is_set():
                with suppress(OSError):
                    client.sendall(data)
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def receive(end: socket.socket) -> bytes:
        try:
            return end.recv(65536)
        except OSError:
            return b""

    threading.Thread(target=serve, daemon=True).start()
    try:
        yield (
            {
                "PGHOST": "127.0.0.1",
                "PGPORT": str(listener.getsockname()[1]),
                "PGSSLMODE": "disable",
                "PGGSSENCMODE": "disable",
            },
            lose,
        )
    finally:
        listener.close()
