"""Allocate and probe ports on the loopback interface."""

import socket
from contextlib import ExitStack
from typing import Final

LOOPBACK: Final = "127.0.0.1"
REQUEST_TIMEOUT_SECONDS: Final = 2
MAX_REPLY_BYTES: Final = 100


def free_ports(count: int) -> list[int]:
    """Return `count` distinct unused ports on the loopback interface."""
    # Keep all sockets open until the last is bound, so that no port is assigned twice.
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for sock in sockets:
            sock.bind((LOOPBACK, 0))
        return [int(sock.getsockname()[1]) for sock in sockets]


def tcp_request(port: int, request: bytes) -> bytes:
    """Send a request and return the start of the reply, or no bytes if the connection fails."""
    try:
        with socket.create_connection(
            (LOOPBACK, port), timeout=REQUEST_TIMEOUT_SECONDS
        ) as connection:
            connection.sendall(request)
            return connection.recv(MAX_REPLY_BYTES)
    except OSError:
        return b""
