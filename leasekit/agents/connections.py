"""Give a client the connection settings that the SDKs of OpenAI and Anthropic give their own.

The HTTP libraries take socket options only through a transport, and a client with a transport
ignores the proxies of the environment. Their extension `trace` therefore enables TCP keep-alive.
"""

from __future__ import annotations

import socket
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final

from leases import suppress_errors

MAX_CONNECTIONS: Final = 1000
MAX_IDLE_CONNECTIONS: Final = 100
# Each system has some of these. TCP_KEEPALIVE is the name of TCP_KEEPIDLE on macOS.
TCP_OPTIONS: Final = {
    "TCP_KEEPIDLE": 60,
    "TCP_KEEPALIVE": 60,
    "TCP_KEEPINTVL": 60,
    "TCP_KEEPCNT": 5,
}


def add_defaults(http: Any, options: Mapping[str, Any]) -> dict[str, Any]:
    """Return a client's options. An SDK uses its own timeout only if the client sets none."""
    limits = http.Limits(
        max_connections=MAX_CONNECTIONS, max_keepalive_connections=MAX_IDLE_CONNECTIONS
    )
    return {"follow_redirects": True, "limits": limits, **options}


def has_own_transport(options: Mapping[str, Any]) -> bool:
    """Return whether the user has chosen a transport, and with it the options of its sockets."""
    transports = [options.get("transport"), *(options.get("mounts") or {}).values()]
    return any(each is not None for each in transports)


@contextmanager
def keeping_alive(request: Any, *, is_async: bool) -> Iterator[None]:
    """Enable TCP keep-alive on the connections that a request opens inside the block."""
    extensions = request.extensions
    users_trace = extensions.get("trace")

    def trace(event: str, details: dict[str, Any]) -> Any:
        if event.endswith(".connect_tcp.complete"):
            _enable_keep_alive(details["return_value"].get_extra_info("socket"))
        return None if users_trace is None else users_trace(event, details)

    async def trace_async(event: str, details: dict[str, Any]) -> None:
        if (pending := trace(event, details)) is not None:
            await pending

    request.extensions = {**extensions, "trace": trace_async if is_async else trace}
    try:
        yield
    finally:
        request.extensions = extensions


def _enable_keep_alive(connection: socket.socket | None) -> None:
    if connection is None:
        return
    with suppress_errors(OSError):  # the request itself reports a broken connection
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for name, value in TCP_OPTIONS.items():
            if hasattr(socket, name):
                connection.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), value)
