"""Subclass the clients of `httpx2` or `httpx`, which are optional.

They override `send` instead of replacing the transport, which would disable the proxies from the
environment and the options of the connection pool.
"""

from __future__ import annotations

import importlib
import importlib.util
import sys
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping
from functools import cache, partial
from typing import Any, Final

from leasekit.agents import replies, requests
from leasekit.agents.exchange import Exchange, read_response
from leasekit.agents.model_call import ModelCall, find_gate
from leasekit.concurrency.synchronous import run_synchronously
from leasekit.effects.encoding import digest
from leasekit.effects.steps import steps_of
from leasekit.events.logger import warn_once

LIBRARIES: Final = "httpx2", "httpx"
SDKS: Final = "openai", "anthropic"
UNSUPPORTED_WARNING: Final = (
    "a request to %s is not recorded, because the client knows only the JSON and event-stream "
    "formats of OpenAI and Anthropic; make that call in held.effect, with repeat=True"
)


def new_client(ignored: Iterable[str], options: Mapping[str, Any], *, is_async: bool) -> Any:
    """Implement `http_client` and `async_http_client`."""
    names = list(ignored) if isinstance(ignored, Iterable) else [None]
    if isinstance(ignored, str) or not all(isinstance(each, str) for each in names):
        raise TypeError(f"ignore_outputs must be a list of tools' names, not {ignored!r}")
    client = _class_for(_choose_library(options), is_async)(**options)
    client._ignored_outputs = frozenset(names)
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
def _class_for(library: str, is_async: bool) -> type:
    http = importlib.import_module(library)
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
    _ignored_outputs: frozenset[str]

    async def _send_and_record(
        self, request: Any, send: Any, *, is_stream: bool, is_async: bool
    ) -> Any:
        path = request.url.path.rstrip("/")
        gate = find_gate() if request.method == "POST" else None
        body = None
        if gate and path.endswith(requests.MODEL_PATHS):
            body = requests.load_body(await request.aread() if is_async else request.read())
        elif gate and path.endswith(requests.UNSUPPORTED_PATHS):
            warn_once(UNSUPPORTED_WARNING, path)
        elif gate and path.endswith(requests.CONVERSATIONS_PATH) and not is_stream:
            creation = await request.aread() if is_async else request.read()
            response = await send(stream=False)
            if conversation := replies.load_object(response.content).get("id"):
                departures = steps_of(gate).departures
                departures.new_conversations[str(conversation)] = digest(repr(creation))
            return response
        if gate is None or body is None:
            return await send(stream=is_stream)
        call = ModelCall(gate, is_async=is_async)
        response = await Exchange(self._http, request, call, is_async=is_async).respond(
            body, self._ignored_outputs, partial(send, stream=True), self._stream_class
        )
        if not is_stream:
            await read_response(response, is_async=is_async)
        return response


class _Client(_Recorder):
    def send(self, request: Any, *, stream: bool = False, **options: Any) -> Any:
        client: Any = super()

        async def send(*, stream: bool) -> Any:
            return client.send(request, stream=stream, **options)

        return run_synchronously(
            self._send_and_record(request, send, is_stream=stream, is_async=False)
        )


class _AsyncClient(_Recorder):
    async def send(self, request: Any, *, stream: bool = False, **options: Any) -> Any:
        client: Any = super()
        send = partial(client.send, request, **options)
        return await self._send_and_record(request, send, is_stream=stream, is_async=True)


class _Relay:
    def __init__(self, exchange: Exchange, response: Any) -> None:
        self._exchange, self._response = exchange, response


class _Stream(_Relay):
    def __iter__(self) -> Iterator[bytes]:
        try:
            for chunk in self._response.iter_bytes():
                yield run_synchronously(self._exchange.relay(chunk))
            yield run_synchronously(self._exchange.relay(None))
        except BaseException as error:
            self._exchange.note_error(error)
            raise
        finally:
            self.close()

    def close(self) -> None:
        self._exchange.close()
        self._response.close()


class _AsyncStream(_Relay):
    async def __aiter__(self) -> AsyncIterator[bytes]:
        try:
            async for chunk in self._response.aiter_bytes():
                yield await self._exchange.relay(chunk)
            yield await self._exchange.relay(None)
        except BaseException as error:
            self._exchange.note_error(error)
            raise
        finally:
            await self.aclose()

    async def aclose(self) -> None:
        self._exchange.close()
        await self._response.aclose()
