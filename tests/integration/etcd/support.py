"""Test fixtures: a real etcd server, and a proxy that drops requests and responses.

The proxy applies one step of its plan to each transaction. It forwards all reads, and all requests
after the last step.
"""

import json
import os
import threading
import unittest
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from unittest import mock
from urllib.parse import urlsplit

from leasekit import etcd as store
from leasekit.etcd import FencedSink, LeaseTable
from leases import Lease
from tests.support.lifetime import keep_until_exit
from tools import servers

Reply = tuple[int, bytes]
Step = Callable[["Handler", bytes], "Reply | None"]  # None closes the connection without a reply


@cache
def server() -> servers.Etcd:
    """Start the server that the tests of this process share."""
    return keep_until_exit(servers.etcd())


def server_endpoint() -> str:
    """Return the server's own endpoint, even while ETCDCTL_ENDPOINTS points to the proxy."""
    return server().environment["ETCDCTL_ENDPOINTS"]


def post(path: str, body: bytes) -> Reply:
    """Send a request directly to the server."""
    connection = HTTPConnection(urlsplit(server_endpoint()).netloc, timeout=20)
    try:
        connection.request("POST", path, body)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


class Proxy(ThreadingHTTPServer):
    """An HTTP proxy that injects the faults in `plan` and records the traffic."""

    daemon_threads = True

    def __init__(self, plan: list[Step]) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.plan = plan
        self.txns: list[bytes] = []
        self.reads = 0
        self.max_reply_bytes = 0
        self.delayed: list[bytes] = []
        self.stopped = threading.Event()

    def handle_error(self, *_: object) -> None:
        """Ignore disconnects. Any other error is visible to the client."""


class Handler(BaseHTTPRequestHandler):
    """Apply the next step of the plan to each transaction."""

    server: Proxy
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        step: Step = forward
        if self.path.endswith("/txn"):
            self.server.txns.append(body)
            step = self.server.plan.pop(0) if self.server.plan else forward
        else:
            self.server.reads += 1
        reply = step(self, body)
        if reply is None:
            self.close_connection = True
            return
        status, payload = reply
        self.server.max_reply_bytes = max(self.server.max_reply_bytes, len(payload))
        self.send_response(status)
        self.send_header("Content-Length", str(len(payload)))
        self.end_headers()
        self.wfile.write(payload)

    def log_message(self, *_: object) -> None:
        pass


def forward(handler: Handler, body: bytes) -> Reply:
    return post(handler.path, body)


def drop_request(handler: Handler, body: bytes) -> None:
    del handler, body


def drop_reply(handler: Handler, body: bytes) -> None:
    forward(handler, body)


def truncate_reply(handler: Handler, body: bytes) -> None:
    status, payload = forward(handler, body)
    head = f"HTTP/1.1 {status} OK\r\nContent-Length: {len(payload)}\r\n\r\n".encode()
    handler.wfile.write(head + payload[:10])


def withhold_reply(handler: Handler, body: bytes) -> None:
    """Forward the request and keep the connection open without replying."""
    forward(handler, body)
    handler.server.stopped.wait(60)


def delay_request(handler: Handler, body: bytes) -> None:
    """Save the request for later delivery. To the client, it appears lost."""
    handler.server.delayed.append(body)


def deliver_delayed_first(handler: Handler, body: bytes) -> Reply:
    post(handler.path, handler.server.delayed.pop())
    return forward(handler, body)


def change_before(change: Callable[[], object]) -> Step:
    """Return a step that calls `change`, forwards the request and drops the reply."""
    return lambda handler, body: drop_reply(handler, body) if change() else None


def change_after(change: Callable[[], object]) -> Step:
    """Return a step that forwards the request, calls `change` and drops the reply."""

    def step(handler: Handler, body: bytes) -> None:
        drop_reply(handler, body)
        change()

    return step


def duplicate_request(handler: Handler, body: bytes) -> Reply:
    """Send the request twice, as a load balancer might. The duplicate is rejected."""
    forward(handler, body)
    return forward(handler, body)


def error_reply(status: int, code: int, message: str, applied: bool) -> Step:
    """Return a step that replies with an error in the format of etcd's gateway."""

    def step(handler: Handler, body: bytes) -> Reply:
        if applied:
            forward(handler, body)
        return status, json.dumps({"error": message, "message": message, "code": code}).encode()

    return step


class EtcdTestCase(unittest.TestCase):
    """Provides two empty locations and direct access to their keys."""

    def setUp(self) -> None:
        patch = endpoints(server_endpoint())
        patch.__enter__()
        self.addCleanup(patch.__exit__, None, None, None)
        fresh = store.fresh()
        self.locations = fresh.__enter__()
        self.addCleanup(fresh.__exit__, None, None, None)

    def table(self, **options: Any) -> Any:
        table = LeaseTable(self.locations[0], **options)
        self.addCleanup(table.close)
        return table

    def sink(self, **options: Any) -> Any:
        sink = FencedSink(self.locations[1], **options)
        self.addCleanup(sink.close)
        return sink

    @contextmanager
    def proxy(self, *plan: Step) -> Iterator[Proxy]:
        """Route stores that are opened inside the block through a proxy."""
        proxy = Proxy(list(plan))
        thread = threading.Thread(target=proxy.serve_forever, args=(0.01,))
        thread.start()
        try:
            with endpoints(f"127.0.0.1:{proxy.server_address[1]}"):
                yield proxy
        finally:
            proxy.stopped.set()
            proxy.shutdown()
            proxy.server_close()
            thread.join()

    def read_key(self, resource: str, number: int = 0) -> tuple[dict[str, Any], int]:
        """Read a key directly from etcd, and return its row and its write count."""
        key = f"{self.locations[number]}\0{('lease', 'sink')[number]}\0{resource}"
        status, reply = post("/v3/kv/range", json.dumps({"key": base64(key)}).encode())
        self.assertEqual(status, 200, reply)
        pairs = json.loads(reply).get("kvs", [])
        if not pairs:
            return {}, 0
        row = json.loads(b64decode(pairs[0]["value"]))
        self.assertRegex(row.pop("id"), "^[0-9a-f]{32}$")
        return row, int(pairs[0]["version"])

    def claim_as_competitor(self) -> Lease | None:
        with endpoints(server_endpoint()), LeaseTable(self.locations[0]) as other:
            return other.claim("r", "B", now=10, ttl=10)


@contextmanager
def endpoints(names: str) -> Iterator[None]:
    """Set the endpoints for stores that are opened inside the block. Not thread-safe."""
    with mock.patch.dict(os.environ, {"ETCDCTL_ENDPOINTS": names}):
        yield


def base64(text: str) -> str:
    return b64encode(text.encode()).decode()


ROW_A = {"owner": "A", "epoch": 1, "deadline": 10, "result": None}
ROW_B = {"owner": "B", "epoch": 1, "deadline": 20, "result": None}
CLAIMED = Lease("r", "A", 1, 10)
