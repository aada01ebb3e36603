"""Subclass the clients of `httpx2` or `httpx`, which are optional.

They override `send` instead of replacing the transport, which would disable the proxies from the
environment and the options of the connection pool.
"""

import importlib
import importlib.util
import socket
import sys
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import cache, partial
from types import ModuleType
from typing import Any, Final

from leasekit.agents.models import requests
from leasekit.agents.models.credentials import hide_credentials
from leasekit.agents.models.exchange import Exchange
from leasekit.agents.models.matching import Matching
from leasekit.agents.models.model_call import ModelCall, find_gate
from leasekit.agents.models.outcome import UNKNOWN_FORMAT_WARNING
from leasekit.records.events.logger import warn_once
from leasekit.util.synchronous import run_synchronously
from leases import suppress_errors

LIBRARIES: Final = "httpx2", "httpx"
SDKS: Final = "openai", "anthropic"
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
    """Enable TCP keep-alive on the connections that a request opens inside the block.

    The HTTP libraries take socket options only through a transport, and a client with a transport
    ignores the proxies of the environment. This function therefore uses their extension `trace`.
    """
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


def new_client(
    matching: Matching, library: ModuleType | None, options: Mapping[str, Any], *, is_async: bool
) -> Any:
    """Implement `http_client` and `async_http_client`."""
    if library is None:
        library = importlib.import_module(_choose_library(options))
    elif not isinstance(library, ModuleType) or library.__name__ not in LIBRARIES:
        raise TypeError(f"library must be the module httpx or httpx2, not {library!r}")
    client = _class_for(library, is_async)(**add_defaults(library, options))
    client._matching = matching
    client._has_own_transport = has_own_transport(options)
    return client


def _choose_library(options: Mapping[str, Any]) -> str:
    sdk_classes = [getattr(sys.modules.get(each), "DefaultHttpxClient", object) for each in SDKS]
    for classes in map(type, options.values()), sdk_classes:
        used = {base.__module__.partition(".")[0] for each in classes for base in each.__mro__}
        for library in reversed(LIBRARIES):  # OpenAI's current SDK accepts both
            if library in used:
                return library
    for library in LIBRARIES:
        if importlib.util.find_spec(library):
            return library
    raise ImportError("a recording client requires httpx2 or httpx; install your model's SDK")


@cache
def _class_for(http: ModuleType, is_async: bool) -> type:
    if is_async:
        client, stream = (_AsyncClient, http.AsyncClient), (_AsyncStream, http.AsyncByteStream)
        return type("AsyncRecordingClient", client, _list_attributes(http, stream))
    bases = (_Client, http.Client), (_Stream, http.SyncByteStream)
    return type("RecordingClient", bases[0], _list_attributes(http, bases[1]))


def _list_attributes(http: Any, stream_bases: tuple[type, ...]) -> dict[str, object]:
    return {"_http": http, "_stream_class": type("RecordedStream", stream_bases, {})}


class _Recorder:
    """What both clients do. It suspends only for the asynchronous one."""

    _http: Any
    _stream_class: type
    _matching: Matching
    _has_own_transport: bool

    async def _send_and_record(
        self, request: Any, send: Any, *, is_stream: bool, is_async: bool
    ) -> Any:
        send = partial(self._send_to_server, request, send)
        path = request.url.path.rstrip("/")
        gate = find_gate() if request.method == "POST" else None
        if gate and self._matching.may_record(path):
            content = await request.aread() if is_async else request.read()
            if selected := self._matching.select(str(request.url), path, content):
                call = ModelCall(gate, selected, is_async=is_async)
                exchange = Exchange(
                    self._http, self._stream_class, request, call, is_async=is_async
                )
                return await exchange.respond(partial(send, stream=True), is_stream=is_stream)
        elif gate and path.endswith(requests.UNSUPPORTED_PATHS):
            warn_once(UNKNOWN_FORMAT_WARNING, path)
        return await send(stream=is_stream)

    async def _send_to_server(self, request: Any, send: Any, *, stream: bool) -> Any:
        """Send any request. The error of one that is not recorded can fail a job too."""
        try:
            response = await send(stream=stream)
        except Exception:
            hide_credentials(request)
            raise
        if not response.is_success:
            hide_credentials(response.request)  # `auth` can have replaced the request
        return response

    def _keeping_alive(self, request: Any, *, is_async: bool) -> AbstractContextManager[None]:
        """For the libraries' private `_send_single_request`, which runs between the user's hooks.

        If a release renames that method, only TCP keep-alive is lost.
        """
        if self._has_own_transport:
            return nullcontext()
        return keeping_alive(request, is_async=is_async)


class _Client(_Recorder):
    def send(self, request: Any, *, stream: bool = False, **options: Any) -> Any:
        client: Any = super()

        async def send(*, stream: bool) -> Any:
            return client.send(request, stream=stream, **options)

        return run_synchronously(
            self._send_and_record(request, send, is_stream=stream, is_async=False)
        )

    def _send_single_request(self, request: Any, *args: Any, **kwargs: Any) -> Any:
        client: Any = super()
        with self._keeping_alive(request, is_async=False):
            return client._send_single_request(request, *args, **kwargs)


class _AsyncClient(_Recorder):
    async def send(self, request: Any, *, stream: bool = False, **options: Any) -> Any:
        client: Any = super()
        send = partial(client.send, request, **options)
        return await self._send_and_record(request, send, is_stream=stream, is_async=True)

    async def _send_single_request(self, request: Any, *args: Any, **kwargs: Any) -> Any:
        client: Any = super()
        with self._keeping_alive(request, is_async=True):
            return await client._send_single_request(request, *args, **kwargs)


class _Stream:
    def __init__(self, exchange: Exchange) -> None:
        self._exchange = exchange

    def __iter__(self) -> Iterator[bytes]:
        try:
            while (chunk := run_synchronously(self._exchange.read())) is not None:
                yield chunk
        finally:
            self.close()

    def close(self) -> None:
        run_synchronously(self._exchange.close())


class _AsyncStream:
    def __init__(self, exchange: Exchange) -> None:
        self._exchange = exchange

    async def __aiter__(self) -> AsyncIterator[bytes]:
        try:
            while (chunk := await self._exchange.read()) is not None:
                yield chunk
        finally:
            await self.aclose()

    async def aclose(self) -> None:
        await self._exchange.close()
