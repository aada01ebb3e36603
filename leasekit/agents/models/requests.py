"""Split a request to a model into its outline and the parts that can vary between attempts.

    agent = Agent(name="support", instructions=f"It is now {datetime.now()}.")

Each attempt sends another time. Unless `TIME` recognizes it, the retry's request counts as new, and
the agent can act on a second reply.

This module knows the request formats of OpenAI and Anthropic.
"""

import json
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import dropwhile
from typing import Any, Final, NamedTuple

from leasekit.records.steps.stored_format import digest
from leases import raise_if_interrupt

MODEL_PATHS: Final = (
    "/completions",
    "/responses",
    "/responses/compact",
    "/messages",
    "/invoke",  # Anthropic on Bedrock
    ":rawPredict",  # and on Vertex
    ":streamRawPredict",
)
MODEL_FIELDS: Final = "model", "anthropic_version", "messages", "prompt"  # a body has one or more
CHAT_PATH: Final = "/chat/completions"
UNSUPPORTED_PATHS: Final = ":generateContent", ":streamGenerateContent", "-with-response-stream"
# The Agents SDK generates one for each run. It chooses a server, and does not affect the reply.
ROUTING_FIELD: Final = "prompt_cache_key"
INSTRUCTION_ROLES: Final = "system", "developer"
TIMES: Final = "the times in its instructions"

_MONTH: Final = (
    r"(?:Jan(?:uary)?|Feb(?:ruary)?|Mar(?:ch)?|Apr(?:il)?|May|June?|July?|Aug(?:ust)?"
    r"|Sep(?:t(?:ember)?)?|Oct(?:ober)?|Nov(?:ember)?|Dec(?:ember)?)\b\.?"
)
_WEEKDAY: Final = r"(?:Mon|Tues?|Wed(?:nes)?|Thu(?:rs)?|Fri|Sat(?:ur)?|Sun)(?:day)?\b"
_DAY: Final = r"\d{1,2}(?:st|nd|rd|th)?(?![\d:])"
_TIME_FORMS: Final = (
    r"\d{4}[-/.年]\d{1,2}[-/.月]\d{1,2}日?T?",
    r"\d{1,2}[-/.]\d{1,2}[-/.]\d{2,4}",
    r"\d{1,2}:\d\d(?::\d\d(?:[.,]\d+)?)?(?: ?[AaPp][Mm]\b)?(?: ?[+-]\d\d:?\d\d| [A-Z]{1,3}T\b)?",
    rf"(?:{_DAY} (?:of )?{_MONTH}|{_MONTH} +{_DAY})(?:,? \d{{4}})?|{_MONTH} \d{{4}}|{_WEEKDAY}",
    r"datetime\.date(?:time)?\([\d, ]+",
    r"[12]\d{9}(?:\d{3}){0,3}(?:\.\d+)?(?!\d)",  # Unix time
)
TIME: Final = re.compile(rf"(?<![0-9A-Za-z])(?:{'|'.join(_TIME_FORMS)})+")


class Output(NamedTuple):
    """What a request reports of one call of a tool."""

    name: str  # empty if it is unknown
    arguments: object  # None if only the server has them
    value: list[object]  # its content, and any flag

    def describe(self) -> str:
        """Return the description of the part to which it belongs."""
        return f"the output of the tool {self.name!r}" if self.name else "the output of a tool"


class ParsedRequest(NamedTuple):
    """What recording needs to know about a request."""

    url: str
    body: object  # without its parts
    outline: str  # a digest of those two
    parts: dict[str, str]  # their digests, by the digests of their descriptions
    compared: dict[str, str]  # the descriptions of those that are not ignored, by the same keys
    calls: list[tuple[str, str]]  # the call's ID and the tool's name for each output
    latest_outputs: list[Output]  # those that follow the model's last call
    question: str  # the user's latest text
    subject: str  # a digest that a fallback's request shares, even in another format
    model: str  # with the URL
    is_stream: bool
    history: str  # a digest of its instructions and messages
    find_opening: Callable[[], str]  # returns the history up to the user's latest text
    continues: str  # the ID of the last reply in its history, or else the history before that
    kept_conversation: str  # names the one that the server keeps, if any
    asks_again: bool  # whether its history already has the user's latest texts


def load_body(content: bytes) -> dict[str, Any] | list[Any] | str:
    """Return a request's JSON object or array, or else its text."""
    try:
        body = json.loads(content)
    except ValueError as error:
        raise_if_interrupt(error)
        body = None
    return body if isinstance(body, (dict, list)) else content.decode(errors="surrogateescape")


def has_known_format(path: str, body: object) -> bool:
    """Return whether `parse` suits a request. Another service can have one of MODEL_PATHS."""
    is_for_model = isinstance(body, dict) and any(field in body for field in MODEL_FIELDS)
    return is_for_model and path.endswith(MODEL_PATHS)


def parse(
    url: str,
    body: dict[str, Any],
    tool_names: Mapping[str, str],
    ignored: Collection[str],
    sent_calls: Sequence[tuple[str, str]] = (),
) -> ParsedRequest:
    """Remove the parts from `body`.

    `tool_names` has the calls that the server remembers. If `body` is normalized, `sent_calls` is
    the field `calls` of the original.
    """
    body.pop(ROUTING_FIELD, None)
    items = _list_dicts(body.get("messages") or body.get("input"))
    call_ids, outputs, latest_outputs = _remove_outputs(items, tool_names)
    names = _find_sent_names(call_ids, sent_calls) or [each.name for each in outputs]
    outputs = [each._replace(name=name) for each, name in zip(outputs, names, strict=True)]
    values: dict[str, list[object]] = defaultdict(list)
    for output in outputs:
        values[output.describe()].append(output.value)
    times, instructions = values[TIMES], []
    for owner, field in _list_instructions(body, items):
        instructions.append("".join(TIME.sub("", text_of(owner[field])).split()))
        owner[field] = _remove_times(owner[field], times)
    compared = [TIMES, *(each.describe() for each in outputs if each.name not in ignored)]
    question = _find_question(body, items)
    messages = items or [{"role": "user", "content": question}]
    texts, new_texts = _list_user_texts(messages)
    previous_id = str(body.get("previous_response_id") or "")
    return ParsedRequest(
        url=url,
        body=body,
        outline=_digest_json([url, body]),
        parts={digest(description): _digest_json(each) for description, each in values.items()},
        compared={digest(description): description for description in compared},
        calls=list(zip(call_ids, names, strict=True)),
        latest_outputs=latest_outputs,
        question=question,
        subject=_digest_json(["".join(instructions), question, len(outputs)]),
        model=f"{url} {body.get('model')}",
        is_stream=bool(body.get("stream")),
        history=_digest_history(instructions, messages),
        find_opening=lambda: _digest_history(instructions, _list_up_to_question(messages)),
        continues=previous_id or _digest_history(instructions, _list_before_reply(messages)),
        kept_conversation=str(body.get("conversation") or ""),
        asks_again=bool(new_texts) and all(texts.count(each) > 1 for each in new_texts),
    )


def parse_opaque(url: str, body: object, *, sent_body: object) -> ParsedRequest:
    """Describe a request of an unknown format. It has no parts, and all of it is its question."""
    outline = _digest_json([url, body])
    fields = dict(body) if isinstance(body, dict) else {"content": body}
    model = fields.pop("model", None)
    return ParsedRequest(
        url=url,
        body=body,
        outline=outline,
        parts={},
        compared={},
        calls=[],
        latest_outputs=[],
        question=json.dumps(sent_body),
        subject=_digest_json(fields),
        model=f"{url} {model}",
        is_stream=False,
        history=outline,
        find_opening=lambda: outline,
        continues="",
        kept_conversation="",
        asks_again=False,
    )


def _find_sent_names(call_ids: list[str], sent_calls: Sequence[tuple[str, str]]) -> list[str]:
    """Find each output's tool by its ID or, if `normalize` has removed that, by its position."""
    names = dict(sent_calls)
    if len(names) == len(sent_calls) and all(each in names for each in call_ids):
        return [names[each] for each in call_ids]
    return [name for _, name in sent_calls] if len(sent_calls) == len(call_ids) else []


def _digest_json(value: object) -> str:
    return digest(json.dumps(value, sort_keys=True))


def _digest_history(instructions: list[str], items: list[dict[str, Any]]) -> str:
    """A framework can add instructions to a conversation, and move its marks for a cache."""
    return _digest_json([instructions[:1], [text_of(each.get("content")) for each in items]])


def _is_from_model(item: dict[str, Any]) -> bool:
    if "role" in item:
        return bool(item["role"] == "assistant")
    return not str(item.get("type")).endswith(("_output", "_response"))


def _list_before_reply(items: list[dict[str, Any]]) -> list[dict[str, Any]]:
    up_to_reply = dropwhile(lambda each: not _is_from_model(each), reversed(items))
    return [*dropwhile(_is_from_model, up_to_reply)][::-1]


def _list_up_to_question(items: list[dict[str, Any]]) -> list[dict[str, Any]]:
    def is_no_question(item: dict[str, Any]) -> bool:
        return item.get("role") != "user" or not text_of(item.get("content"))

    return [*dropwhile(is_no_question, reversed(items))][::-1]


def _list_user_texts(items: list[dict[str, Any]]) -> tuple[list[str], list[str]]:
    """Return each block of the user's text, and those that no other item follows."""
    texts: list[str] = []
    earlier_count = 0
    for item in items:
        content = item.get("content")
        blocks = [text_of([each]) for each in _list_dicts(content)] or [text_of(content)]
        if item.get("role") == "user" and any(blocks):
            texts += filter(None, blocks)
        elif item.get("role") not in INSTRUCTION_ROLES:
            earlier_count = len(texts)
    return texts, texts[earlier_count:]


def _list_dicts(value: object) -> list[dict[str, Any]]:
    return [each for each in value if isinstance(each, dict)] if isinstance(value, list) else []


def _remove_outputs(
    items: list[dict[str, Any]], tool_names: Mapping[str, str]
) -> tuple[list[str], list[Output], list[Output]]:
    """Return the IDs of all outputs, those outputs, and the ones after the model's last call."""
    call_ids: list[str] = []
    calls: dict[str, Output] = {}
    outputs: list[Output] = []
    earlier_count = 0
    for item in items:
        for each in item, *_list_dicts(item.get("tool_calls")), *_list_dicts(item.get("content")):
            kind = str(each.get("type"))
            if kind == "tool_result":
                call_id, fields = each.get("tool_use_id"), ["content", "is_error"]
            elif each.get("role") in ("tool", "function"):
                call_id, fields = each.get("tool_call_id"), ["content"]
            elif kind.endswith("_call_output"):
                call_id, fields = each.get("call_id"), ["output"]
            else:
                call = each[kind] if isinstance(each.get(kind), dict) else each
                if "role" not in call and (name := call.get("name")):
                    arguments = call.get("arguments") or call.get("input")
                    calls[str(each.get("call_id") or each.get("id"))] = Output(name, arguments, [])
                    earlier_count = len(outputs)
                continue
            name = tool_names.get(str(call_id)) or each.get("name") or ""
            output = calls.get(str(call_id)) or Output(name, None, [])
            value = [each.pop(field, None) for field in fields]
            outputs.append(Output(str(output.name), output.arguments, value))
            call_ids.append(str(call_id))
    return call_ids, outputs, outputs[earlier_count:]


def _list_instructions(
    body: dict[str, Any], items: list[dict[str, Any]]
) -> Iterator[tuple[dict[str, Any], str]]:
    yield from ((body, field) for field in ("instructions", "system") if field in body)
    for item in items:
        if item.get("role") in INSTRUCTION_ROLES and "content" in item:
            yield item, "content"


def _remove_times(content: object, times: list[object]) -> object:
    if isinstance(content, str):
        times += TIME.findall(content)
        return tuple(TIME.split(content))  # `check_replay` would name the items of a list
    for block in _list_dicts(content):
        if "text" in block:
            block["text"] = _remove_times(block["text"], times)
    return content


def text_of(content: object) -> str:
    """Return the text of a message's or an output's content."""
    if isinstance(content, str):
        return content
    return "".join(str(each["text"]) for each in _list_dicts(content) if "text" in each)


def _find_question(body: dict[str, Any], items: list[dict[str, Any]]) -> str:
    contents = [each.get("content") for each in reversed(items) if each.get("role") == "user"]
    return next(filter(None, map(text_of, [*contents, body.get("input"), body.get("prompt")])), "")
