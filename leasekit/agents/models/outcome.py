"""Decide whether a response is a reply to record, a failure, or in an unknown format."""

from typing import Any, Final

from leasekit.agents.models import replies, requests
from leasekit.agents.models.credentials import hide_credentials
from leasekit.agents.models.model_call import ModelCall
from leasekit.agents.models.replies import EventStream
from leasekit.agents.models.stored_replies import Reply, ReplyBuffer
from leasekit.records.events.logger import warn_once
from leasekit.util.redaction import redact_known_secrets

# How a request can fail, besides with a status, an exception of the HTTP library or CANCELLED.
STREAM_ERROR: Final = "stream"
CUT_SHORT: Final = "the model's stream has ended before its reply was complete"
UNKNOWN_FORMAT_WARNING: Final = (
    "a call of %s is not recorded, because the client does not know its format; if it is a model's "
    "successful call, list the end of that path in the client's option record"
)


class Outcome:
    """Tells a `ModelCall` how its request has ended. `http` is `httpx2` or `httpx`."""

    def __init__(self, http: Any, request: Any, call: ModelCall) -> None:
        self._http, self._request, self._call, self._selected = http, request, call, call.selected
        self._needs_choices = call.selected.path.endswith(requests.CHAT_PATH)

    def note_failure(
        self, kind: str, message: str, *, state: Any = None, is_replay: bool = False
    ) -> None:
        """Note a failure, and free the step: a retry can begin before the response is closed."""
        hide_credentials(self._request)
        self._call.note_failure(kind, message, state=state, is_replay=is_replay)
        self._call.release()

    def note_too_large(self) -> None:
        """Warn now, because the stream may never end."""
        self._call.warn_of_size()

    async def end_stream(self, reply: Reply | None, events: EventStream | None) -> None:
        """End a stream with a successful status. `reply` is None if it was too large to keep."""
        if events:
            await self._end_events(reply, events)
        elif reply and not self._selected.is_opaque:
            await self.end_document(reply, reply.read_start(replies.MAX_PARSED_BYTES))
        else:
            await self._call.record(reply, {}, has_known_format=False)

    async def _end_events(self, reply: Reply | None, events: EventStream) -> None:
        is_unknown = events.has_unknown_format()
        if events.failed_event:
            self.note_failure(STREAM_ERROR, events.failed_event.decode(errors="replace"))
        elif not (events.is_complete or is_unknown):  # an SDK would take it for the whole reply
            raise self._http.RemoteProtocolError(CUT_SHORT, request=self._request)
        elif is_unknown and self._selected.is_listed:
            await self._call.record(reply, {}, has_known_format=False)
        elif events.is_aborted or (self._needs_choices and not events.has_result):
            self._note_incomplete(STREAM_ERROR, reply, is_unknown=is_unknown)
        elif events.is_complete:
            await self._call.record(reply, events.tool_names, has_known_format=not is_unknown)
        else:  # a gateway's own error can look like this, and would fail every replay
            self.warn_of_format()
            self._call.release()

    async def end_document(self, reply: Reply, content: bytes) -> None:
        """End a reply with a successful status and without server-sent events."""
        if self._selected.is_opaque:
            await self._call.record(reply, {}, has_known_format=False)
            return
        document = replies.load_object(content)
        is_json_lines = not document and bool(content) and self._call.request.is_stream
        lacks_result = is_json_lines or (self._needs_choices and not replies.has_choice(document))
        is_unknown = lacks_result and not replies.has_chat_format(document)
        if replies.is_failure(document) or not (document or is_json_lines):
            self.note_failure(str(reply.status), content.decode(errors="replace"))
        elif is_unknown and self._selected.is_listed:
            await self._call.record(reply, {}, has_known_format=False)
        elif lacks_result or replies.is_aborted(document):
            self._note_incomplete(str(reply.status), reply, is_unknown=is_unknown)
        else:
            await self._call.record(reply, replies.list_tool_names(document), has_known_format=True)

    def _note_incomplete(self, kind: str, reply: Reply | None, *, is_unknown: bool) -> None:
        """Note a failure with its whole body, which an SDK returns and a fallback can quote."""
        if is_unknown:
            self.warn_of_format()
        if reply:
            hide_credentials(self._request)
            body = reply.read_start(replies.MAX_PARSED_BYTES)
            text = redact_known_secrets(body.decode(errors="replace"))
            redacted = ReplyBuffer(reply.content_type, reply.status)
            redacted.add(text.encode())
            packed = redacted.finish().pack()
            if packed and len(body) < replies.MAX_PARSED_BYTES:
                self.note_failure(kind, text, state=[packed])
                return
        self.note_too_large()
        self._call.release()

    def warn_of_format(self) -> None:
        """Log that an unknown format is not recorded. Such a reply can also be an error."""
        if not self._selected.is_listed:
            hide_credentials(self._request)
            warn_once(UNKNOWN_FORMAT_WARNING, self._selected.path)
