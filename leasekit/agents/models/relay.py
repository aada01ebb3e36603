"""Pass a response's body to its caller, but hold back its end until the reply is committed."""

from collections.abc import Iterator
from typing import Any

from leasekit.agents.models.outcome import Outcome
from leasekit.agents.models.replies import EventStream
from leasekit.agents.models.stored_replies import ReplyBuffer


class Relay:
    """Without `events`, it holds back the whole body. It suspends only if `is_async`.

    Attributes:
        has_ended: Whether the reply has its outcome. More bytes can follow that.
        events: The parser, until an event is too large for it.
    """

    def __init__(
        self,
        response: Any,
        buffer: ReplyBuffer,
        events: EventStream | None,
        outcome: Outcome,
        *,
        is_async: bool,
    ) -> None:
        self.has_ended = False
        self.events = events
        self._outcome, self._is_async = outcome, is_async
        self._source = response.aiter_bytes() if is_async else response.iter_bytes()
        self._is_exhausted = False
        self._buffer: ReplyBuffer | None = buffer  # until nothing is held back any more
        self._visible: Iterator[bytes] = iter(())
        self._passed_length = 0

    async def read_ahead(self) -> None:
        """Receive a body without `events` to its end, or until it is too large."""
        while self._buffer:
            await self._receive()

    async def read(self) -> bytes | None:
        """Return the next chunk that the caller may see, or None after the last one."""
        while (chunk := next(self._visible, None)) is None and not self._is_exhausted:
            await self._receive()
        return chunk

    async def _receive(self) -> None:
        chunk = await anext(self._source, None) if self._is_async else next(self._source, None)
        self._is_exhausted, chunk = chunk is None, chunk or b""
        self._visible = iter([chunk]) if self.has_ended else await self._add_to_reply(chunk)

    async def _add_to_reply(self, chunk: bytes) -> Iterator[bytes]:
        """Return what has become visible."""
        events, reply, visible = self.events, None, iter([chunk])
        live = events.feed(chunk, is_last=self._is_exhausted) if events else b""
        is_end = self._is_exhausted or bool(events and events.has_ended())
        if is_unreadable := bool(events and events.is_event_too_large()):
            self.events = None
        if self._buffer:
            self._buffer.add(chunk)
            is_too_large = is_unreadable or self._buffer.is_too_large()
            if not (is_end or is_too_large):
                self._passed_length += len(live)
                return iter([live])
            received, self._buffer = self._buffer.finish(), None
            visible = received.iter_body(self._passed_length)
            if is_too_large:
                self._outcome.note_too_large()
            else:
                reply = received
        if is_end:
            await self._outcome.end_stream(reply, self.events)
            self.has_ended = True
        return visible
