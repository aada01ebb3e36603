"""Answer one HTTP request from a recording, or send it and record its response."""

import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from datetime import timedelta
from typing import Any, Final

from leasekit.agents.models.failed_requests import CANCELLED
from leasekit.agents.models.model_call import ModelCall
from leasekit.agents.models.outcome import STREAM_ERROR, Outcome
from leasekit.agents.models.relay import Relay
from leasekit.agents.models.replies import EventStream
from leasekit.agents.models.stored_replies import Reply, ReplyBuffer, unpack
from leasekit.records.steps.stored_format import Refusal

DECODED_HEADERS: Final = b"content-encoding", b"content-length"  # wrong for a decoded body


class Exchange:
    """The methods suspend only for an asynchronous client. `http` is `httpx2` or `httpx`.

    `new_stream` returns that library's stream for the methods `read` and `close` of an exchange.
    """

    def __init__(
        self,
        http: Any,
        new_stream: Callable[[Exchange], Any],
        request: Any,
        call: ModelCall,
        *,
        is_async: bool,
    ) -> None:
        self._http, self._new_stream, self._is_async = http, new_stream, is_async
        self._request, self._call, self._selected = request, call, call.selected
        self._outcome = Outcome(http, request, call)
        self._response: Any = None  # the server's
        self._relay: Relay | None = None
        self._replayed: Iterator[bytes] = iter(())
        self._started_at = time.monotonic()

    async def respond(self, send: Callable[[], Awaitable[Any]], *, is_stream: bool) -> Any:
        """Return the response. Only a live or an oversized stream is not yet recorded by then."""
        call = self._call
        is_retry = self._request.headers.get("x-stainless-retry-count", "0") != "0"  # of either SDK
        try:
            recorded = await call.begin(is_retry=is_retry)
            if isinstance(recorded, Reply):
                response = self._replay(recorded, is_stream=is_stream)
            elif recorded:
                response = await self._replay_failure(recorded)
            else:
                self._response = await self._watch(send())
                response = await self._receive(is_stream=is_stream)
            if not is_stream:
                await self._read_whole(response)
        except BaseException:
            await self.close()
            raise
        return response

    async def read(self) -> bytes | None:
        """Return the next chunk of a streamed response, or None after the last one."""
        if self._relay is None:
            return next(self._replayed, None)
        return await self._watch(self._relay.read())

    async def close(self) -> None:
        """Note that the caller has stopped reading."""
        self._call.release()
        relay = self._relay
        if relay and not relay.has_ended and relay.events and relay.events.has_unknown_format():
            self._outcome.warn_of_format()  # an SDK can stop at the last event of its own format
        if self._response is None:
            return
        if self._is_async:
            await self._response.aclose()
        else:
            self._response.close()

    def _may_be_endless(self, content_type: str) -> bool:
        is_document = content_type.partition(";")[0] == "application/json"
        return self._selected.is_opaque or (self._call.request.is_stream and not is_document)

    # ---- A recorded response

    def _replay(self, reply: Reply, *, is_stream: bool) -> Any:
        status, content_type = reply.status, reply.content_type
        if not (is_stream and self._may_be_endless(content_type)):
            return self._new_response(status, content_type, content=b"".join(reply.iter_body()))
        self._replayed = reply.iter_body()
        return self._new_response(status, content_type, stream=self._new_stream(self))

    async def _replay_failure(self, failure: Refusal) -> Any:
        kind, message = failure.type_name, failure.message
        self._outcome.note_failure(kind, message, state=failure.state, is_replay=True)
        if failure.state:
            return self._replay(unpack(failure.state[0]), is_stream=False)
        if kind == STREAM_ERROR:
            return self._new_response(200, "text/event-stream", content=f"{message}\n\n".encode())
        if kind.isdecimal():
            return self._new_response(int(kind), "application/json", content=message.encode())
        if kind == CANCELLED:  # let the caller's own timeout pass again
            await self._call.sleep(2 * float(message) + 1)
            kind, message = "ReadTimeout", "the request was cancelled in an earlier attempt"
        raise getattr(self._http, kind, self._http.ReadError)(message, request=self._request)

    def _new_response(self, status: int, content_type: str, **body: object) -> Any:
        # The HTTP library would encode a `str` as ASCII.
        headers = {b"content-type": content_type.encode(), b"x-should-retry": b"false"}
        response = self._http.Response(status, headers=headers, request=self._request, **body)
        response.elapsed = timedelta()
        return response

    # ---- The server's response

    async def _receive(self, *, is_stream: bool) -> Any:
        response, is_opaque = self._response, self._selected.is_opaque
        if not response.is_success:
            await self._watch(self._read_whole(response))
            self._outcome.note_failure(str(response.status_code), response.text)
            return response
        content_type = response.headers.get("content-type", "")
        buffer = ReplyBuffer(content_type, response.status_code)
        may_have_events = self._call.request.is_stream and "json" not in content_type
        if not is_opaque and (may_have_events or "event-stream" in content_type):
            events = EventStream(holds_unknown_format=self._selected.is_listed)
            self._relay = Relay(response, buffer, events, self._outcome, is_async=self._is_async)
            return self._new_relayed_response()
        if is_stream and self._may_be_endless(content_type):
            self._relay = Relay(response, buffer, None, self._outcome, is_async=self._is_async)
            await self._watch(self._relay.read_ahead())
            return self._new_relayed_response()
        await self._watch(self._read_whole(response))
        buffer.add(response.content)
        await self._outcome.end_document(buffer.finish(), response.content)
        return response

    async def _read_whole(self, response: Any) -> None:
        if self._is_async:
            await response.aread()
        else:
            response.read()

    def _new_relayed_response(self) -> Any:
        response = self._response
        headers = [(k, v) for k, v in response.headers.raw if k.lower() not in DECODED_HEADERS]
        relayed = self._http.Response(
            response.status_code,
            headers=headers,
            stream=self._new_stream(self),
            request=response.request,
            extensions=response.extensions,
            history=response.history,
        )
        relayed.elapsed = timedelta()
        return relayed

    async def _watch[Result](self, operation: Awaitable[Result]) -> Result:
        """Note an exception of the HTTP library, or a cancellation, before the reply's end."""
        try:
            return await operation
        except BaseException as error:
            if self._relay and self._relay.has_ended:
                raise
            if isinstance(error, self._http.RequestError):
                self._outcome.note_failure(type(error).__name__, str(error))
            elif isinstance(error, getattr(sys.modules.get("asyncio"), "CancelledError", ())):
                self._outcome.note_failure(CANCELLED, f"{time.monotonic() - self._started_at:.1f}")
            raise
