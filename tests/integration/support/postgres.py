"""Test fixtures: a real PostgreSQL server, and helpers that synchronize concurrent clients."""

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

from leasekit.backends.postgres.connection import COMMIT
from leasekit.postgres import FencedSink, LeaseTable, fresh
from leases import LeaseRow, SinkRow
from tests.support.lifetime import keep_until_exit
from tools import servers

TIMEOUT_SECONDS = 20.0  # for each wait
SPAWN = multiprocessing.get_context("spawn")
BLOCKED = "SELECT cardinality(pg_blocking_pids(%s)) > 0"
GONE = "SELECT NOT EXISTS (SELECT FROM pg_stat_activity WHERE pid = %s)"
STATE = "SELECT state FROM pg_stat_activity WHERE pid = %s"
TERMINATE = "SELECT pg_terminate_backend(%s)"
CREATE_DOCUMENT = "CREATE TABLE IF NOT EXISTS document (resource text, value text)"
INSERT_DOCUMENT = "INSERT INTO document VALUES ('report', 'a')"


@cache
def server() -> servers.Postgres:
    """Start the server that the tests of this process share."""
    return keep_until_exit(servers.postgres())


class GateMixin:
    """Pauses a store before the statement that its `gate` specifies."""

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
        self.before = before
        self.reached = threading.Event()
        self.opened = threading.Event()

    def pass_through(self) -> None:
        self.reached.set()
        if not self.opened.wait(TIMEOUT_SECONDS):
            raise TimeoutError("the gate was never opened")


class GatedSink(GateMixin, FencedSink):
    pass


class GatedTable(GateMixin, LeaseTable):
    pass


class Actor:
    """A store in its own thread, so that it can block while the test continues."""

    def __init__(self, store_class: Callable[..., Any], location: str) -> None:
        self.thread = ThreadPoolExecutor(1)
        self.store = self.thread.submit(store_class, location, timeout=TIMEOUT_SECONDS).result(
            TIMEOUT_SECONDS
        )
        self.pid = self.store._manager.connection.info.backend_pid

    def call(self, method: str, *args: Any, **options: Any) -> Future[Any]:
        return self.thread.submit(getattr(self.store, method), *args, **options)

    def close(self) -> None:
        self.thread.submit(self.store.close)
        self.thread.shutdown()


class PostgresTestCase(unittest.TestCase):
    """Provides two empty schemas and a connection for inspecting and terminating backends."""

    def setUp(self) -> None:
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.enter_context = stack.enter_context
        self.enter_context(mock.patch.dict(os.environ, server().environment))
        self.lease_schema, self.sink_schema = self.enter_context(fresh())
        self.observer = self.enter_context(psycopg.connect(autocommit=True))

    def query_value(self, query: str, *values: object) -> Any:
        row = self.observer.execute(query, values or None).fetchone()
        return None if row is None else row[0]

    def wait_for_query(
        self, query: str, *values: object, unless: Future[Any] | None = None
    ) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not (unless is not None and unless.done()) and not self.query_value(query, *values):
            if time.monotonic() > deadline:
                self.fail(f"still false after {TIMEOUT_SECONDS} s: {query} {values}")
            time.sleep(0.002)

    def sink_rows(self) -> list[SinkRow]:
        with FencedSink(self.sink_schema) as sink:
            return list(sink.rows())

    def lease_rows(self) -> list[LeaseRow]:
        with LeaseTable(self.lease_schema) as table:
            return list(table.rows())

    def documents(self, location: str) -> list[Any]:
        query = psycopg.sql.SQL("SELECT value FROM {}.document ORDER BY value")
        rows = self.observer.execute(query.format(psycopg.sql.Identifier(location)))
        return [value for (value,) in rows]

    def actor(self, store_class: Callable[..., Any], location: str) -> Actor:
        actor = Actor(store_class, location)
        self.addCleanup(actor.close)
        return actor

    def race(
        self,
        store_class: Callable[..., Any],
        location: str,
        first: tuple[Any, ...],
        second: tuple[Any, ...],
        before: str = COMMIT,
    ) -> tuple[Any, Any]:
        """Pause A at `before`, run B until it returns or blocks, then resume A."""
        a, b = self.actor(store_class, location), self.actor(store_class, location)
        a.store.gate = gate = Gate(before)
        try:
            future_a = a.call(first[0], *first[1:-1], **first[-1])
            self.assertTrue(gate.reached.wait(TIMEOUT_SECONDS), f"A did not reach {before}")
            future_b = b.call(second[0], *second[1:-1], **second[-1])
            self.wait_for_query(BLOCKED, b.pid, unless=future_b)
        finally:
            gate.opened.set()
        return future_a.result(TIMEOUT_SECONDS), future_b.result(TIMEOUT_SECONDS)


def spawn(count: int, work: Callable[..., None], barrier: Barrier, *args: str) -> list[Any]:
    """Run `work` in `count` processes and return what each sent. Raise if one fails."""
    pipes = [SPAWN.Pipe(duplex=False) for _ in range(count)]
    children = [
        SPAWN.Process(target=work, args=(number, writer, barrier, *args))
        for number, (_, writer) in enumerate(pipes)
    ]
    try:
        for child in children:
            child.start()
        reports = []
        for number, (reader, writer) in enumerate(pipes):
            writer.close()
            if not reader.poll(60):
                raise TimeoutError(f"process {number} sent nothing")
            reports.append(reader.recv())
        for child in children:
            child.join(TIMEOUT_SECONDS)
            if child.exitcode != 0:
                raise RuntimeError(f"a process exited with status {child.exitcode}")
        return reports
    finally:
        for child in children:
            if child.is_alive():
                child.kill()
                child.join()


def drop_unnoticed(connection: psycopg.Connection) -> bool:
    """Replace `Connection.has_input`."""
    with socket.socket(fileno=os.dup(connection.fileno())) as duplicate:
        duplicate.shutdown(socket.SHUT_RDWR)
    return False


@contextmanager
def commit_reply_proxy(
    server: psycopg.ConnectionInfo,
) -> Iterator[tuple[dict[str, str], threading.Event]]:
    """Run a proxy, and yield its libpq environment variables and an event.

    Setting the event disconnects the next client that commits. The proxy waits for the server's
    reply first, so the COMMIT has taken effect.
    """
    lose_reply = threading.Event()
    listener = socket.create_server(("127.0.0.1", 0))
    host, port = server.hostaddr or server.host, server.port  # the connection may close later

    def connect_upstream() -> socket.socket:
        if host.startswith("/"):
            upstream = socket.socket(socket.AF_UNIX)
            upstream.connect(f"{host}/.s.PGSQL.{port}")
            return upstream
        return socket.create_connection((host, port))

    def accept_clients() -> None:
        while True:
            try:
                client, _ = listener.accept()
            except OSError:
                return
            try:
                upstream, lost = connect_upstream(), threading.Event()
            except OSError:
                client.close()
                continue
            threading.Thread(
                target=forward_replies, args=(upstream, client, lost), daemon=True
            ).start()
            threading.Thread(
                target=forward_requests, args=(client, upstream, lost), daemon=True
            ).start()

    def forward_requests(
        client: socket.socket, upstream: socket.socket, lost: threading.Event
    ) -> None:
        with upstream:
            while data := receive(client):
                if b"COMMIT\0" in data and lose_reply.is_set():
                    lost.set()
                    lose_reply.clear()
                with suppress(OSError):
                    upstream.sendall(data)
            with suppress(OSError):
                upstream.shutdown(socket.SHUT_RDWR)

    def forward_replies(
        upstream: socket.socket, client: socket.socket, lost: threading.Event
    ) -> None:
        with client:
            while (data := receive(upstream)) and not lost.is_set():
                with suppress(OSError):
                    client.sendall(data)
            with suppress(OSError):
                client.shutdown(socket.SHUT_RDWR)

    def receive(sock: socket.socket) -> bytes:
        try:
            return sock.recv(65536)
        except OSError:
            return b""

    threading.Thread(target=accept_clients, daemon=True).start()
    try:
        yield (
            {
                "PGHOST": "127.0.0.1",
                "PGPORT": str(listener.getsockname()[1]),
                "PGSSLMODE": "disable",
                "PGGSSENCMODE": "disable",
            },
            lose_reply,
        )
    finally:
        listener.close()
