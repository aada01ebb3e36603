"""The HTTP client that `leasekit.etcd` uses for etcd's JSON gateway.

The client tries the endpoints in turn until one responds or the timeout expires. A request returns
etcd's response, raises `EtcdError` if it certainly had no effect, or raises `Doubt` if it is a
write that may have taken effect.
"""

from __future__ import annotations

import json
import os
import re
import socket
import threading
import time
from datetime import timedelta
from http.client import HTTPConnection, HTTPException
from typing import Any, TypeVar
from urllib.parse import urlsplit

from leasekit.errors import EtcdError
from leases import check_name, to_seconds

__all__ = ["Client", "Doubt", "EtcdError"]

_Self = TypeVar("_Self", bound="Client")

SHORTEST, LONGEST = 0.5, 86400.0  # seconds; a network needs some, and a socket takes no more
PAUSE = 0.02  # seconds between two rounds over all endpoints
# gRPC's codes of an answer by which nothing was done: INVALID_ARGUMENT, PERMISSION_DENIED,
# UNIMPLEMENTED, UNAUTHENTICATED. https://grpc.io/docs/guides/status-codes/
REFUSED = (3, 7, 12, 16)
# RESOURCE_EXHAUSTED settles it by the next read: etcd applies the write that exceeds the quota,
# and then answers "database space exceeded" all the same.
EXHAUSTED = 8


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


class _Socket(socket.socket):
    """A socket whose reads end by a point in time, also if the bytes come one by one."""

    by = 0.0

    def recv_into(self, *args: Any, **options: Any) -> int:
        """Read what has come, before the time is up."""
        self.settimeout(_left(self.by))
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
        self._database = database
        self._timeout = min(max(timeout, SHORTEST), LONGEST)
        self._endpoints = _endpoints()
        self._tried = ", ".join(f"{host}:{port}" for host, port in self._endpoints)
        self._at = 0  # the endpoint in use
        self._why = ""  # the last failure of any
        self._http = HTTPConnection(*self._endpoints[0])
        self._closed = False
        self._process, self._thread = os.getpid(), threading.get_ident()

    def close(self) -> None:
        """Close the connection. Does nothing if it is already closed, or in a forked child."""
        if os.getpid() == self._process:
            self._closed = True
            self._http.close()

    def __enter__(self: _Self) -> _Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _ready(self) -> float:
        """Refuse a call that would mix two callers' answers; give the time at which it is over."""
        if (os.getpid(), threading.get_ident()) != (self._process, self._thread):
            raise RuntimeError(
                f"etcd store {self._database!r} was opened in another process or thread; "
                "open it again here"
            )
        if self._closed:
            raise RuntimeError(f"etcd store {self._database!r} is closed")
        self._why = ""
        return time.monotonic() + self._timeout

    def _ask(self, call: str, body: object, until: float, *, once: bool = False) -> dict[str, Any]:
        """Post to one endpoint after the other until one answers.

        With `once`, raises Doubt as soon as a request may have arrived that was not answered.
        Raises EtcdError after a plain refusal, and when the time is up before this request was
        sent.
        """
        text = json.dumps(body).encode()
        while True:
            by, sent, code = self._share(until), False, None
            try:
                self._connect(by)
                sent = True
                self._http.request("POST", f"/v3/kv/{call}", text)
                response = self._http.getresponse()
                reply = json.loads(response.read())
                if not isinstance(reply, dict):
                    raise ValueError("the response is not from etcd (expected a JSON object)")
            except (OSError, HTTPException, ValueError) as error:
                if not self._why or not isinstance(error, TimeoutError):  # that says the least
                    self._why = f"{type(error).__name__}: {error}"
            else:
                if response.status == 200:
                    return reply
                code = reply.get("code")
                self._why = reply.get("message") or reply.get("error") or str(response.status)
                if code in REFUSED:
                    raise EtcdError(f"{self._tried}: {self._why}")
            self._next(until)
            if sent and once:
                raise Doubt(code == EXHAUSTED)

    def _share(self, until: float) -> float:
        """Give the time by which the endpoint in use must have answered."""
        now = time.monotonic()
        if until <= now:
            wrong = f"no response within {self._timeout} s from {self._tried}"
            raise EtcdError(f"{wrong} ({self._why})" if self._why else wrong)
        # Time for every endpoint, and for coming back to the first.
        return min(until, now + self._timeout / (len(self._endpoints) + 1))

    def _connect(self, by: float) -> None:
        if self._http.sock is None:
            plain = socket.create_connection(self._endpoints[self._at], _left(by))
            plain.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self._socket = self._http.sock = _Socket(fileno=plain.detach())
        self._socket.by = by
        self._socket.settimeout(_left(by))

    def _next(self, until: float) -> None:
        self._http.close()
        self._at = (self._at + 1) % len(self._endpoints)
        self._http = HTTPConnection(*self._endpoints[self._at])
        if self._at == 0:
            time.sleep(max(0.0, min(PAUSE, until - time.monotonic())))


def _endpoints() -> list[tuple[str, int]]:
    """Read ETCDCTL_ENDPOINTS as etcdctl does: host:port or http://host:port, with commas."""
    named = os.environ.get("ETCDCTL_ENDPOINTS") or "127.0.0.1:2379"
    named = re.sub(r"\s*(://|[,:])\s*", r"\1", named.strip())
    expected = "expected [http://]host:port, separated by commas"
    found = []
    for name in filter(None, named.split(",")):
        try:
            url = urlsplit(name if "://" in name else f"http://{name}")
            host, port = url.hostname, url.port
        except ValueError:
            host = None
        if not host or url.scheme != "http" or re.search(r"\s", name):
            shown = "(not shown: it may contain a password)" if "@" in named else repr(name)
            raise ValueError(f"ETCDCTL_ENDPOINTS: invalid endpoint {shown}; {expected}")
        found.append((host, port or 2379))
    if not found:
        raise ValueError(f"ETCDCTL_ENDPOINTS lists no endpoints; {expected}")
    return found


def _left(by: float) -> float:
    """Give the seconds that are left, since a socket takes no negative timeout."""
    left = by - time.monotonic()
    if left <= 0:
        raise TimeoutError("timed out")
    return left
