"""Tell whether a model's reply is complete and successful, and pack it for storage.

This module knows the reply formats of OpenAI and Anthropic.
"""

from __future__ import annotations

import base64
import json
import re
import zlib
from typing import Any, Final, NamedTuple

COMPRESSION_LEVEL: Final = 1  # a stream is so repetitive that higher ones gain little
FINAL_EVENTS: Final = "message_stop", "response.completed", "response.incomplete"
FAILED_EVENTS: Final = "error", "response.failed", "response.error"
EVENT_END: Final = re.compile(rb"\r?\n\r?\n|\r\r")
FIRST_ID: Final = re.compile(rb'"id"\s*:\s*"([^"]+)"')
# Only an event that matches can end a stream or name a tool, so the others need no parsing.
MAY_END: Final = re.compile(
    rb'\[DONE\]|finish_reason"\s*:\s*"|error|message_(?:delta|stop)|tool_use'
    rb"|response\.(?:completed|incomplete|failed)"
)

# Text, a call, or what stands for them. The Responses API also echoes the request's tools.
CONTENT: Final = re.compile(
    rb'"(?:content|text|delta|refusal|arguments)"\s*:\s*"[^"]|"tool_calls"\s*:\s*\[\s*\{'
    rb'|"type"\s*:\s*"(?:\w+_call|\w*tool_use|mcp_approval_request|compaction)"'
    rb'|"background"\s*:\s*true'
)


class Reply(NamedTuple):
    """All that is stored of a response."""

    content_type: str
    body: bytes

    def find_id(self) -> str:
        """Return the first ID in it, which is its own."""
        match = FIRST_ID.search(self.body)
        return match[1].decode(errors="replace") if match else ""

    def is_empty(self) -> bool:
        """Return whether it has neither text nor a call."""
        return not CONTENT.search(self.body)

    def pack(self) -> list[str]:
        """Return the reply as JSON."""
        compressed = zlib.compress(self.body, COMPRESSION_LEVEL)
        return [self.content_type, base64.b64encode(compressed).decode()]


def unpack(stored: list[str]) -> Reply:
    """Undo `Reply.pack`."""
    content_type, text = stored
    return Reply(content_type, zlib.decompress(base64.b64decode(text)))


def load_object(text: bytes) -> dict[str, Any]:
    """Return a JSON object, or an empty one if the text is anything else."""
    try:
        value = json.loads(text)
    except ValueError:
        return {}
    return value if isinstance(value, dict) else {}


def is_failure(reply: dict[str, Any]) -> bool:
    """Return whether a reply or an event reports an error. Gateways do that with status 200."""
    has_failed = reply.get("status") in ("failed", "cancelled") or reply.get("error")
    return bool(has_failed or "error" in _list_finish_reasons(reply))


def _list_finish_reasons(reply: dict[str, Any]) -> list[object]:
    choices = reply.get("choices")
    return [
        each["finish_reason"]
        for each in (choices if isinstance(choices, list) else ())
        if isinstance(each, dict) and each.get("finish_reason")
    ]


def list_tool_names(reply: dict[str, Any]) -> dict[str, str]:
    """Return the tool of each call in a reply, by its ID, if a server can keep that history."""
    items = reply.get("output") or reply.get("content") or [reply.get("content_block")]
    return {
        str(each.get("call_id") or each.get("id")): str(each["name"])
        for each in (items if isinstance(items, list) else ())
        if isinstance(each, dict) and "name" in each
    }


class EventStream:
    """Passes server-sent events on, but holds back the first that shows the end, and all others.

    Attributes:
        is_complete: Whether the stream has ended successfully.
        failed_event: The first event that has reported an error, if one has.
        tool_names: As `list_tool_names` returns them.
    """

    def __init__(self) -> None:
        self.is_complete = False
        self.failed_event = b""
        self.tool_names: dict[str, str] = {}
        self._received = bytearray()
        self._parsed_length = self._passed_length = 0
        self._is_ending = self._has_finish_reason = False

    def feed(self, chunk: bytes) -> bytes:
        """Add a chunk, and return what the caller may see now."""
        start = max(self._parsed_length, len(self._received) - len(b"\r\n\r"))
        self._received += chunk
        passed = self._passed_length
        for end in [match.end() for match in EVENT_END.finditer(self._received, start)]:
            self._read_event(bytes(self._received[self._parsed_length : end]))
            self._parsed_length = end
            if not self._is_ending:
                self._passed_length = end
        return bytes(self._received[passed : self._passed_length])

    def note_end(self) -> None:
        """Note that the server has closed the stream. Some omit `[DONE]`, or a last newline."""
        self._read_event(bytes(self._received[self._parsed_length :]))
        self.is_complete |= self._has_finish_reason

    def body(self) -> bytes:
        """Return all that was received."""
        return bytes(self._received)

    def remainder(self) -> bytes:
        """Return what `feed` has held back."""
        return bytes(self._received[self._passed_length :])

    def _read_event(self, event: bytes) -> None:
        if not MAY_END.search(event):
            return
        fields = [line.partition(b":")[::2] for line in event.splitlines()]
        text = b"\n".join(value for name, value in fields if name == b"data").strip()
        data = load_object(text)
        kind = dict(fields).get(b"event", b"").strip().decode(errors="replace")
        kind = str(data.get("type") or kind)
        response = data["response"] if isinstance(data.get("response"), dict) else {}
        # The error of a server's own tool, such as a search, is part of a successful reply.
        if kind in FAILED_EVENTS or (is_failure(data) and "." not in kind):
            self.failed_event = self.failed_event or event
        self.tool_names.update(list_tool_names(response or data))
        self._has_finish_reason |= bool(_list_finish_reasons(data))
        if (kind in FINAL_EVENTS and data) or text == b"[DONE]":
            self.is_complete = True
        self._is_ending |= (
            self.is_complete
            or bool(self.failed_event)
            or self._has_finish_reason
            or kind == "message_delta"
        )
