"""Test fixtures: a real etcd server, and a proxy that drops requests and responses.

The proxy applies one step of its plan to each transaction. It forwards all reads, and all requests
after the last step.
"""

from __future__ import annotations

import atexit
import json
import os
import threading
import unittest
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import cache
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from unittest import mock
from urllib.parse import urlsplit

import serve

from leasekit import etcd as store
from leasekit.etcd import FencedSink, LeaseTable
from leases import Lease

Reply = tuple[int, bytes]
Step = Callable[["Handler", bytes], "Reply | None"]  # None: the connection is closed unanswered


@cache
def server() -> serve.Etcd:
    """Start the server that the tests of this process share."""
    stack = ExitStack()
    atexit.register(stack.close)
    return stack.enter_context(serve.etcd())


def itself() -> str:
    """Name the server's endpoint; ETCDCTL_ENDPOINTS may name the proxy by now."""
    return server().environment["ETCDCTL_ENDPOINTS"]


def post(path: str, body: bytes) -> Reply:
    """Put one request to the server itself."""
    connection = HTTPConnection(urlsplit(itself()).netloc, timeout=20)
    try:
        connection.request("POST", path, body)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


class Proxy(ThreadingHTTPServer):
    """What stands between: its plan, and what it has seen and kept."""

    daemon_threads = True

    def __init__(self, plan: list[Step]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.plan = plan
        self.txns: list[bytes] = []
        self.reads = self.longest = 0  # the longest answer, in bytes
        self.kept: list[bytes] = []
        self.over = threading.Event()

    def handle_error(self, *_: object) -> None:
        """Say nothing of a client that has gone; any other error shows in the client's answer."""


class Handler(BaseHTTPRequestHandler):
    """Play one step of the plan to each transaction."""

    server: Proxy
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        step: Step = passed
        if self.path.endswith("/txn"):
            self.server.txns.append(body)
            step = self.server.plan.pop(0) if self.server.plan else passed
        else:
            self.server.reads += 1
        reply = step(self, body)
        if reply is None:
            self.close_connection = True
            return
        status, payload = reply
        self.server.longest = max(self.server.longest, len(payload))
        self.send_response(status)
        self.send_header("Content-Length", str(len(payload)))
        self.end_headers()
        self.wfile.write(payload)

    def log_message(self, *_: object) -> None:
        pass


def passed(handler: Handler, body: bytes) -> Reply:
    return post(handler.path, body)


def request_lost(handler: Handler, body: bytes) -> None:
    del handler, body


def reply_lost(handler: Handler, body: bytes) -> None:
    passed(handler, body)


def reply_cut(handler: Handler, body: bytes) -> None:
    status, payload = passed(handler, body)
    head = f"HTTP/1.1 {status} OK\r\nContent-Length: {len(payload)}\r\n\r\n".encode()
    handler.wfile.write(head + payload[:10])


def silence(handler: Handler, body: bytes) -> None:
    """Apply the request, and keep the connection open without a word."""
    passed(handler, body)
    handler.server.over.wait(60)


def kept(handler: Handler, body: bytes) -> None:
    """Keep the request under way: the client takes it for lost."""
    handler.server.kept.append(body)


def kept_comes_first(handler: Handler, body: bytes) -> Reply:
    post(handler.path, handler.server.kept.pop())
    return passed(handler, body)


def before(change: Callable[[], object]) -> Step:
    """Let another change the row while the request is under way; the reply is lost."""
    return lambda handler, body: reply_lost(handler, body) if change() else None


def after(change: Callable[[], object]) -> Step:
    """Let another change the row when the request has taken effect; the reply is lost."""

    def step(handler: Handler, body: bytes) -> None:
        reply_lost(handler, body)
        change()

    return step


def sent_twice(handler: Handler, body: bytes) -> Reply:
    """Repeat the request on the way, as a careless balancer does: the second time it is refused."""
    passed(handler, body)
    return passed(handler, body)


def answered(status: int, code: int, message: str, applied: bool) -> Step:
    """Answer as the gateway does when it answers with an error."""

    def step(handler: Handler, body: bytes) -> Reply:
        if applied:
            passed(handler, body)
        return status, json.dumps({"error": message, "message": message, "code": code}).encode()

    return step


class EtcdTest(unittest.TestCase):
    """Two locations, and a look at their keys without the store."""

    def setUp(self) -> None:
        named = endpoints(itself())
        named.__enter__()
        self.addCleanup(named.__exit__, None, None, None)
        fresh = store.fresh()
        self.places = fresh.__enter__()
        self.addCleanup(fresh.__exit__, None, None, None)

    def table(self, **options: Any) -> Any:
        table = LeaseTable(self.places[0], **options)
        self.addCleanup(table.close)
        return table

    def sink(self, **options: Any) -> Any:
        sink = FencedSink(self.places[1], **options)
        self.addCleanup(sink.close)
        return sink

    @contextmanager
    def proxy(self, *plan: Step) -> Iterator[Proxy]:
        """Run a proxy, and have what is opened in the block speak to it alone."""
        proxy = Proxy(list(plan))
        thread = threading.Thread(target=proxy.serve_forever, args=(0.01,))
        thread.start()
        try:
            with endpoints(f"127.0.0.1:{proxy.server_address[1]}"):
                yield proxy
        finally:
            proxy.over.set()
            proxy.shutdown()
            proxy.server_close()
            thread.join()

    def stored(self, resource: str, number: int = 0) -> tuple[dict[str, Any], int]:
        """Read a key past the store: its object, and how often it has been written."""
        key = f"{self.places[number]}\0{('lease', 'sink')[number]}\0{resource}"
        status, reply = post("/v3/kv/range", json.dumps({"key": base64(key)}).encode())
        self.assertEqual(status, 200, reply)
        pairs = json.loads(reply).get("kvs", [])
        if not pairs:
            return {}, 0
        row = json.loads(b64decode(pairs[0]["value"]))
        self.assertRegex(row.pop("id"), "^[0-9a-f]{32}$")
        return row, int(pairs[0]["version"])

    def other_claims(self) -> Lease | None:
        with endpoints(itself()), LeaseTable(self.places[0]) as other:
            return other.claim("r", "B", now=10, ttl=10)


@contextmanager
def endpoints(names: str) -> Iterator[None]:
    """Name other endpoints to what is opened in the block; not thread-safe, nor need it be."""
    with mock.patch.dict(os.environ, {"ETCDCTL_ENDPOINTS": names}):
        yield


def base64(text: str) -> str:
    return b64encode(text.encode()).decode()


A = {"owner": "A", "epoch": 1, "deadline": 10, "result": None}
B = {"owner": "B", "epoch": 1, "deadline": 20, "result": None}
CLAIMED = Lease("r", "A", 1, 10)
