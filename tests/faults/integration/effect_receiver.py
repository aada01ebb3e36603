"""An HTTP server that stands in for a mail or payment service. It does not deduplicate."""

import random
import socket
import threading
import time
import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Final, NamedTuple

from tests.faults.integration.effect_client import HOST, exchange, lookup_request
from tests.support.supervisor import wait_until

MAX_LATENCY_SECONDS: Final = 0.06  # from delivery until the reply


class Delivery(NamedTuple):
    """A request that has taken effect, whether or not its sender got the reply."""

    worker: int
    job: str
    step: str
    key: str
    receipt: str


class Receiver(ThreadingHTTPServer):
    """Serves on a loopback port inside a `with` block.

    Attributes:
        deliveries: Every request that has taken effect, in order.
        confirmed: The keys that a lookup has found.
    """

    request_queue_size = 1024  # so that no connection waits outside the accept queue

    def __init__(self) -> None:
        super().__init__((HOST, 0), _Handler)
        self.port = self.server_address[1]
        self.deliveries: list[Delivery] = []
        self.confirmed: set[str] = set()
        self._connections: set[socket.socket] = set()
        self._gate: tuple[list[Delivery], threading.Event] | None = None

    def __enter__(self) -> Receiver:
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    @contextmanager
    def withhold_replies(self) -> Iterator[list[Delivery]]:
        """Reply to new deliveries only after the block. They are appended to the yielded list."""
        withheld, released = self._gate = [], threading.Event()
        try:
            yield withheld
        finally:
            self._gate = None
            released.set()

    def count_requests(self) -> Counter[tuple[str, str]]:
        """Return the number of deliveries for each job and step."""
        return Counter((each.job, each.step) for each in self.deliveries)

    def list_duplicates(self) -> list[str]:
        """Return the jobs that had a step delivered more than once."""
        return [job for (job, _), count in self.count_requests().items() if count > 1]

    def find_receipt(self, key: str) -> str | None:
        return next((each.receipt for each in self.deliveries if each.key == key), None)

    def wait_until_idle(self) -> None:
        """Wait for all requests in flight. A dead worker's may not have been accepted yet."""
        exchange(self.port, lookup_request("barrier"))  # connections are accepted in order
        wait_until(lambda: not self._connections, "no request is in flight")

    def deliver(self, delivery: Delivery) -> None:
        """Record a delivery, and return when it is time to reply."""
        self.deliveries.append(delivery)
        if gate := self._gate:
            withheld, released = gate
            withheld.append(delivery)
            released.wait()
        time.sleep(random.Random(delivery.job).uniform(0, MAX_LATENCY_SECONDS))

    def process_request(self, request: Any, client_address: Any) -> None:
        self._connections.add(request)  # on the accepting thread
        super().process_request(request, client_address)

    def close_request(self, request: Any) -> None:
        super().close_request(request)
        self._connections.discard(request)


class _Handler(BaseHTTPRequestHandler):
    server: Receiver

    def handle(self) -> None:
        with suppress(ConnectionError):  # the sender was killed
            super().handle()

    def do_POST(self) -> None:
        worker, *fields = (self.headers[h] for h in ("Worker", "Job", "Step", "Idempotency-Key"))
        delivery = Delivery(int(worker), *fields, receipt=f"receipt-{uuid.uuid4()}")
        self.server.deliver(delivery)
        self._reply(delivery.receipt)

    def do_GET(self) -> None:
        key = self.path.removeprefix("/")
        if receipt := self.server.find_receipt(key):
            self.server.confirmed.add(key)
        self._reply(receipt)

    def _reply(self, receipt: str | None) -> None:
        self.send_response_only(HTTPStatus.OK if receipt else HTTPStatus.NOT_FOUND)
        self.end_headers()
        self.wfile.write((receipt or "").encode())
