"""Answer one HTTP request from a recording, or send it and record its response."""

from __future__ import annotations

import sys
import time
from collections.abc import Awaitable, Callable, Collection
from datetime import timedelta
from typing import Any, Final

from leasekit.agents import replies
from leasekit.agents.failed_requests import CANCELLED
from leasekit.agents.model_call import ModelCall
from leasekit.agents.replies import EventStream, Reply
from leasekit.effects.binding import Refusal

DECODED_HEADERS: Final = "content-encoding", "content-length"  # wrong for a decoded body
# How a request can fail, besides with a status, an exception of the HTTP library or CANCELLED.
STREAM_ERROR: Final = "stream"
CUT_SHORT: Final = "the model's stream has ended before its reply was complete"


class Exchange:
    """The methods suspend only for an asynchronous client. `http` is `httpx2` or `httpx`."""

    def __init__(self, http: Any, request: Any, call: ModelCall, *, is_async: bool) -> None:
        self._http, self._request, self._call, self._is_async = http, request, call, is_async
        self._events = EventStream()
        self._has_ended = False  # the stream
        self._started_at = time.monotonic()

    async def respond(
        self,
        body: dict[str, Any],
        ignored: Collection[str],
        send: Callable[[], Awaitable[Any]],
        new_stream: Callable[[Exchange, Any], Any],
    ) -> Any:
        """Return the response. Only a live stream is not yet recorded by then."""
        call, request = self._call, self._request
        is_retry = request.headers.get("x-stainless-retry-count", "0") != "0"  # of either SDK
        try:
            if recorded := await call.begin(str(request.url), body, ignored, is_retry=is_retry):
                return await self._replay(recorded)
            response = await self._watch(send())
            self._content_type = response.headers.get("content-type", "")
            may_stream = call.request.is_stream and "json" not in self._content_type
            if response.is_success and (may_stream or "event-stream" in self._content_type):
                return self._with_stream(response, new_stream(self, response))
            await self._record_whole(response)
        except BaseException:
            call.release()
            raise
        call.release()
        return response

    async def _replay(self, recorded: Reply | Refusal) -> Any:
        if isinstance(recorded, Reply):
            return self._new_response(200, recorded.content_type, recorded.body)
        kind, message = recorded.type_name, recorded.message
        self._call.note_failure(kind, message, is_replay=True)
        self._call.release()
        if kind == STREAM_ERROR:
            return self._new_response(200, "text/event-stream", f"{message}\n\n".encode())
        if kind.isdecimal():
            return self._new_response(int(kind), "application/json", message.encode())
        if kind == CANCELLED:  # let the caller's own timeout pass again
            await self._call.sleep(2 * float(message) + 1)
            kind, message = "ReadTimeout", "the request was cancelled in an earlier attempt"
        raise getattr(self._http, kind, self._http.ReadError)(message, request=self._request)

    def _new_response(self, status: int, content_type: str, body: bytes) -> Any:
        headers = {"content-type": content_type, "x-should-retry": "false"}
        response = self._http.Response(status, headers=headers, content=body, request=self._request)
        response.elapsed = timedelta()
        return response

    async def _watch(self, operation: Awaitable[Any]) -> Any:
        try:
            return await operation
        except BaseException as error:
            self.note_error(error)
            raise

    def note_error(self, error: BaseException) -> None:
        """Note an exception of the HTTP library, or a cancellation."""
        if self._has_ended:
            return
        if isinstance(error, self._http.RequestError):
            self._call.note_failure(type(error).__name__, str(error))
        elif isinstance(error, getattr(sys.modules.get("asyncio"), "CancelledError", ())):
            self._call.note_failure(CANCELLED, f"{time.monotonic() - self._started_at:.1f}")

    async def _record_whole(self, response: Any) -> None:
        await self._watch(read_response(response, is_async=self._is_async))
        reply = replies.load_object(response.content)
        if response.is_success and reply and not replies.is_failure(reply):
            whole = Reply(self._content_type, response.content)
            await self._call.record(whole, replies.list_tool_names(reply))
        else:
            self._call.note_failure(str(response.status_code), response.text)

    def _with_stream(self, response: Any, stream: Any) -> Any:
        headers = [(k, v) for k, v in response.headers.multi_items() if k not in DECODED_HEADERS]
        relayed = self._http.Response(
            response.status_code,
            headers=headers,
            stream=stream,
            request=response.request,
            extensions=response.extensions,
            history=response.history,
        )
        relayed.elapsed = timedelta()
        return relayed

    async def relay(self, chunk: bytes | None) -> bytes:
        """Take the stream's next chunk, or None at its end. Return what the caller may see."""
        events = self._events
        if self._has_ended:
            return chunk or b""
        if chunk is None:
            events.note_end()
        visible = events.feed(chunk or b"")
        if events.failed_event:
            self._call.note_failure(STREAM_ERROR, events.failed_event.decode(errors="replace"))
            self._call.release()  # a retry can precede `close`
        elif events.is_complete:
            await self._call.record(Reply(self._content_type, events.body()), events.tool_names)
        elif chunk is None:  # an SDK would return the fragment as if it were the reply
            raise self._http.RemoteProtocolError(CUT_SHORT, request=self._request)
        else:
            return visible
        self._has_ended = True
        return visible + events.remainder()

    def close(self) -> None:
        """Note that the caller has stopped reading the stream."""
        self._call.release()


async def read_response(response: Any, *, is_async: bool) -> None:
    """Read the whole body, and close the response even after an error."""
    if not is_async:
        try:
            response.read()
        finally:
            response.close()
        return
    try:
        await response.aread()
    finally:
        await response.aclose()
