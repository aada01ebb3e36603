"""Name where a retry's request to a model differs from the first attempt's, without any value."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Final
from urllib.parse import parse_qs

from leasekit.agent_replay.recording import ComparedRequest

MAX_LISTED_PATHS: Final = 10
_ABSENT: Final = object()


def describe_difference(
    first: Mapping[str, ComparedRequest], retry: Mapping[str, ComparedRequest]
) -> str:
    """Describe the retry's first changed request, if any. Later ones can follow from its reply.

    A request with a new step is compared with the most similar one that was not made again.
    """
    skipped = [request for step, request in first.items() if step not in retry]
    for step, request in retry.items():
        candidates = [first[step]] if step in first else skipped
        differences = [list(_compare_requests(each, request)) for each in candidates]
        if paths := min(differences, key=len, default=None):
            text = ", ".join(paths[:MAX_LISTED_PATHS])
            if len(paths) > MAX_LISTED_PATHS:
                text += f" and {len(paths) - MAX_LISTED_PATHS:,} more"
            return f"The request {step!r} differs in {text}."
    return ""


def _compare_requests(old: ComparedRequest, new: ComparedRequest) -> Iterator[str]:
    old_address, _, old_query = old.url.partition("?")
    new_address, _, new_query = new.url.partition("?")
    parameters = list(_compare_json("query", _parse_query(old_query), _parse_query(new_query)))
    if old_address != new_address or (old_query != new_query and not parameters):
        yield "url"
    yield from parameters
    yield from _compare_json("body", old.body, new.body)
    yield from (name for name, digest in new.parts.items() if old.parts.get(name) != digest)


def _parse_query(query: str) -> dict[str, tuple[str, ...]]:
    return {name: tuple(values) for name, values in parse_qs(query).items()}


def _compare_json(path: str, old: object, new: object) -> Iterator[str]:
    """A tuple counts as one value."""
    if isinstance(old, list) and isinstance(new, list):
        old, new = dict(enumerate(old)), dict(enumerate(new))
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old | new:
            inner = f"{path}.{key}" if str(key).isidentifier() else f"{path}[{json.dumps(key)}]"
            yield from _compare_json(inner, old.get(key, _ABSENT), new.get(key, _ABSENT))
    elif repr(old) != repr(new):  # 1, 1.0 and True have different digests
        yield path
