"""The HTTP client that `leasekit.etcd` uses for etcd's JSON gateway.

The client tries the endpoints in turn until one responds or the timeout expires. A request returns
etcd's response, raises `EtcdError` if it certainly had no effect, or raises `Doubt` if it is a
write that may have taken effect.
"""

import json
import os
import re
import socket
import threading
import time
from datetime import timedelta
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from typing import Any, Final
from urllib.parse import urlsplit

from leasekit.errors import EtcdError
from leases import check_name, raise_if_interrupt, to_seconds

__all__ = ["Client", "Doubt", "EtcdError"]


DEFAULT_PORT: Final = 2379
MIN_TIMEOUT_SECONDS: Final = 0.5  # leaves time for the network
MAX_TIMEOUT_SECONDS: Final = 86400.0  # sockets reject very large timeouts
RETRY_DELAY_SECONDS: Final = 0.02  # after each pass over all endpoints

# gRPC status codes (https://grpc.io/docs/guides/status-codes/) of a request that had no effect.
REJECTED_CODES: Final = (
    3,  # INVALID_ARGUMENT
    7,  # PERMISSION_DENIED
    12,  # UNIMPLEMENTED
    16,  # UNAUTHENTICATED
)
# etcd applies the write that exceeds its quota, but still returns "database space exceeded". The
# next read shows whether a write with this code took effect.
RESOURCE_EXHAUSTED: Final = 8


class Doubt(Exception):
    """A write was sent to etcd, but it is not known whether it took effect.

    The classes in `leasekit.etcd` handle this exception by reading the row again. It never reaches
    their callers.

    Attributes:
        answered: True if etcd has finished with the request, so it cannot take effect later.
    """

    def __init__(self, answered: bool) -> None:
        super().__init__(answered)
        self.answered = answered


class _DeadlineSocket(socket.socket):
    """A socket whose reads share one monotonic deadline, even if the bytes arrive one by one."""

    deadline = 0.0

    def recv_into(self, *args: Any, **options: Any) -> int:
        """Receive data, or raise TimeoutError at the deadline."""
        self.settimeout(_seconds_until(self.deadline))
        return super().recv_into(*args, **options)


class Client:
    """A keep-alive HTTP connection that fails over between the servers in `ETCDCTL_ENDPOINTS`.

    Args:
        database: The key prefix.
        timeout: The time limit for one call, in seconds or as a `timedelta`, clamped to between 0.5
            seconds and one day.
    """

    def __init__(self, database: str, *, timeout: float | timedelta = 5.0) -> None:
        timeout = to_seconds("timeout", timeout)
        check_name("database", database)
        self._prefix = database
        self._timeout = min(max(timeout, MIN_TIMEOUT_SECONDS), MAX_TIMEOUT_SECONDS)
        self._endpoints = _read_endpoints()
        self._endpoint_names = ", ".join(f"{host}:{port}" for host, port in self._endpoints)
        self._endpoint_index = 0
        self._last_failure = ""  # of any endpoint, during the current call
        self._http = HTTPConnection(*self._endpoints[0])
        self._is_closed = False
        self._pid = os.getpid()
        self._thread_id = threading.get_ident()

    def __repr__(self) -> str:
        return f"<{type(self).__name__} (etcd store {self._prefix!r} at {self._endpoint_names})>"

    def close(self) -> None:
        """Close the connection. Does nothing if it is already closed, or in a forked child."""
        if os.getpid() == self._pid:
            self._is_closed = True
            self._http.close()

    def __enter__[Self: "Client"](self: Self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _start_call(self) -> float:
        """Check that the client is usable, and return the monotonic deadline of a new call."""
        # Two threads or processes on one connection would read each other's responses.
        if os.getpid() != self._pid or threading.get_ident() != self._thread_id:
            raise RuntimeError(
                f"etcd store {self._prefix!r} was opened in another process or thread; "
                "open it again here"
            )
        if self._is_closed:
            raise RuntimeError(f"etcd store {self._prefix!r} is closed")
        self._last_failure = ""
        return time.monotonic() + self._timeout

    def _request(
        self, method: str, body: object, deadline: float, *, send_once: bool = False
    ) -> dict[str, Any]:
        """Post a request to each endpoint in turn, and return the first successful response.

        Raises:
            Doubt: With `send_once`, a request failed after it may have reached etcd.
            EtcdError: etcd rejected the request, or the deadline passed before the next attempt.
        """
        payload = json.dumps(body).encode()
        while True:
            attempt_deadline = self._attempt_deadline(deadline)
            sent = False
            code = None
            try:
                self._connect(attempt_deadline)
                sent = True
                self._http.request("POST", f"/v3/kv/{method}", payload)
                response = self._http.getresponse()
                reply = json.loads(response.read())
                if not isinstance(reply, dict):
                    raise ValueError("the response is not from etcd (expected a JSON object)")
            except (OSError, HTTPException, ValueError) as error:
                raise_if_interrupt(error)
                # Any earlier failure is more informative than a timeout.
                if not self._last_failure or not isinstance(error, TimeoutError):
                    self._last_failure = f"{type(error).__name__}: {error}"
            else:
                if response.status == HTTPStatus.OK:
                    return reply
                code = reply.get("code")
                self._last_failure = (
                    reply.get("message") or reply.get("error") or str(response.status)
                )
                if code in REJECTED_CODES:
                    raise EtcdError(f"{self._endpoint_names}: {self._last_failure}")
            self._switch_endpoint(deadline)
            if sent and send_once:
                raise Doubt(answered=code == RESOURCE_EXHAUSTED)

    def _attempt_deadline(self, deadline: float) -> float:
        """Return the time by which the current endpoint must respond."""
        now = time.monotonic()
        if deadline <= now:
            message = f"no response within {self._timeout} s from {self._endpoint_names}"
            raise EtcdError(f"{message} ({self._last_failure})" if self._last_failure else message)
        # Leave time for every endpoint, and for a second attempt at the first.
        return min(deadline, now + self._timeout / (len(self._endpoints) + 1))

    def _connect(self, deadline: float) -> None:
        if self._http.sock is None:
            plain = socket.create_connection(
                self._endpoints[self._endpoint_index], _seconds_until(deadline)
            )
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._socket = self._http.sock = _DeadlineSocket(fileno=plain.detach())
        self._socket.deadline = deadline
        self._socket.settimeout(_seconds_until(deadline))

    def _switch_endpoint(self, deadline: float) -> None:
        self._http.close()
        self._endpoint_index = (self._endpoint_index + 1) % len(self._endpoints)
        self._http = HTTPConnection(*self._endpoints[self._endpoint_index])
        if self._endpoint_index == 0:
            time.sleep(max(0.0, min(RETRY_DELAY_SECONDS, deadline - time.monotonic())))


def _read_endpoints() -> list[tuple[str, int]]:
    """Read ETCDCTL_ENDPOINTS as etcdctl does: host:port or http://host:port, with commas."""
    setting = os.environ.get("ETCDCTL_ENDPOINTS") or f"127.0.0.1:{DEFAULT_PORT}"
    setting = re.sub(r"\s*(://|[,:])\s*", r"\1", setting.strip())
    expected = "expected [http://]host:port, separated by commas"
    endpoints = []
    for entry in filter(None, setting.split(",")):
        try:
            url = urlsplit(entry if "://" in entry else f"http://{entry}")
            host, port = url.hostname, url.port
        except ValueError:
            host = None
        if not host or url.scheme != "http" or re.search(r"\s", entry):
            shown = "(not shown: it may contain a password)" if "@" in setting else repr(entry)
            raise ValueError(f"ETCDCTL_ENDPOINTS: invalid endpoint {shown}; {expected}")
        endpoints.append((host, port or DEFAULT_PORT))
    if not endpoints:
        raise ValueError(f"ETCDCTL_ENDPOINTS lists no endpoints; {expected}")
    return endpoints


def _seconds_until(deadline: float) -> float:
    """Return a positive socket timeout, or raise TimeoutError if the deadline has passed."""
    remaining = deadline - time.monotonic()
    if remaining <= 0:
        raise TimeoutError("timed out")
    return remaining
