"""Tell whether a model's reply is complete and successful.

This module knows the reply formats of OpenAI and Anthropic.
"""

import json
import re
from typing import Any, Final

from leasekit.agents.models.stored_replies import Reply
from leases import raise_if_interrupt

MAX_PARSED_BYTES: Final = 32_000_000  # of one event in a stream
# The finish reasons of a generation that the server has interrupted.
ABORT_REASONS: Final = "abort", "insufficient_system_resource", "network_error"
IDLE_EVENTS: Final = "ping", "keepalive", "heartbeat"  # which any format can have
KNOWN_EVENT: Final = re.compile(r"(?:message|content_block)_(?:start|delta|stop)|response\..+")
FINAL_EVENTS: Final = "message_stop", "response.completed", "response.incomplete"
FAILED_EVENTS: Final = "error", "response.failed", "response.error"
# Two line ends. After LF CR, the next byte shows whether the second one is CRLF. They do not end
# `[DONE]`, because an error after it would then fail a reply that earlier releases have recorded.
EVENT_END: Final = re.compile(rb"\r?\n\r?\n|\r\r|(?<!\[DONE\])(?<!\[DONE\]\r)\n\r(?=[^\n])")
FIRST_ID: Final = re.compile(rb'"id"\s*:\s*"([^"]+)"')
# Only an event that matches can end a stream or name a tool. The others only show its format.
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


def find_id(reply: Reply) -> str:
    """Return the first ID in a reply, which is its own."""
    match = reply.search(FIRST_ID)
    return match[1].decode(errors="replace") if match else ""


def is_empty(reply: Reply) -> bool:
    """Return whether a reply has neither text nor a call."""
    return not reply.search(CONTENT)


def load_object(text: bytes) -> dict[str, Any]:
    """Return a JSON object, or an empty one if the text is anything else."""
    try:
        value = json.loads(text)
    except ValueError as error:
        raise_if_interrupt(error)
        return {}
    return value if isinstance(value, dict) else {}


def is_failure(reply: dict[str, Any]) -> bool:
    """Return whether a reply or an event reports an error. Gateways do that with status 200."""
    has_failed = reply.get("status") in ("failed", "cancelled") or reply.get("error")
    return bool(has_failed or "error" in _list_finish_reasons(reply))


def has_choice(reply: dict[str, Any]) -> bool:
    """Return whether a reply or an event has at least one choice."""
    return bool(reply.get("choices"))


def has_chat_format(reply: dict[str, Any]) -> bool:
    """Return whether a reply or an event has the field for choices, even an empty one."""
    return "choices" in reply


def is_aborted(reply: dict[str, Any]) -> bool:
    """Return whether the server has interrupted the generation of a reply or an event."""
    return any(each in ABORT_REASONS for each in _list_finish_reasons(reply))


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
    """Passes server-sent events on, until one shows the end. It keeps only an unfinished event.

    Attributes:
        is_complete: Whether the stream has had a known end.
        is_aborted: Whether the server has interrupted a choice.
        has_result: Whether it has had a choice, or the final event of a format without choices.
        failed_event: The first event that has reported an error, if one has.
        tool_names: As `list_tool_names` returns them.
    """

    def __init__(self, *, holds_unknown_format: bool) -> None:
        self.is_complete = self.is_aborted = self.has_result = False
        self.failed_event = b""
        self.tool_names: dict[str, str] = {}
        self._holds_unknown_format = holds_unknown_format  # in which any event can be the last
        self._unparsed = bytearray()
        self._has_data = self._has_choices_field = self._has_known_type = False
        self._is_ending = self._has_finish_reason = False

    def feed(self, chunk: bytes, *, is_last: bool) -> bytes:
        """Add a chunk, and return the further events that the caller may see now."""
        start = max(0, len(self._unparsed) - len(b"\r\n\r"))
        self._unparsed += chunk
        parsed_length = visible_length = 0
        for end in [match.end() for match in EVENT_END.finditer(self._unparsed, start)]:
            self._read_event(bytes(self._unparsed[parsed_length:end]), is_terminated=True)
            parsed_length = end
            if not self._is_ending:
                visible_length = end
        visible = bytes(self._unparsed[:visible_length])
        del self._unparsed[:parsed_length]
        if is_last:  # some servers omit `[DONE]`, or a last newline
            last_event = bytes(self._unparsed)
            self._read_event(last_event, is_terminated=last_event.endswith(b"\n\r"))
            self.is_complete |= self._has_finish_reason
        return visible

    def has_ended(self) -> bool:
        """Return whether an event has completed or failed the reply."""
        return self.is_complete or bool(self.failed_event)

    def has_unknown_format(self) -> bool:
        """Return whether there are data events, and none is one of OpenAI or Anthropic."""
        return self._has_data and not (self._has_choices_field or self._has_known_type)

    def is_event_too_large(self) -> bool:
        """Return whether the unfinished event is too large to keep."""
        return len(self._unparsed) > MAX_PARSED_BYTES

    def _read_event(self, event: bytes, *, is_terminated: bool) -> None:
        may_end = MAY_END.search(event)
        if not may_end and (
            self.has_result or (self._has_known_type and b'"choices"' not in event)
        ):
            return
        fields = [line.partition(b":")[::2] for line in event.splitlines()]
        text = b"\n".join(value for name, value in fields if name == b"data").strip()
        data = load_object(text)
        kind = dict(fields).get(b"event", b"").strip().decode(errors="replace")
        kind = str(data.get("type") or kind)
        if kind not in IDLE_EVENTS:
            self._has_data |= bool(data) or (is_terminated and text not in (b"", b"{}", b"[DONE]"))
        self._has_choices_field |= has_chat_format(data)
        self._has_known_type |= bool(KNOWN_EVENT.fullmatch(kind))
        self.has_result |= has_choice(data)
        self._is_ending |= self._holds_unknown_format and self.has_unknown_format()
        if may_end:
            self.is_complete |= text == b"[DONE]"
            self._read_possible_end(event, kind, data)

    def _read_possible_end(self, event: bytes, kind: str, data: dict[str, Any]) -> None:
        response = data["response"] if isinstance(data.get("response"), dict) else {}
        # The error of a server's own tool, such as a search, is part of a successful reply.
        if kind in FAILED_EVENTS or (is_failure(data) and "." not in kind):
            self.failed_event = self.failed_event or event
        self.is_aborted |= is_aborted(data)
        self.tool_names.update(list_tool_names(response or data))
        self._has_finish_reason |= bool(_list_finish_reasons(data))
        if kind in FINAL_EVENTS and data:
            self.is_complete = self.has_result = True
        self._is_ending |= self.has_ended() or self._has_finish_reason or kind == "message_delta"
