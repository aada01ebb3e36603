"""Apply the options of a client: which requests it records, and what it compares of them."""

import inspect
import json
import re
from collections.abc import Callable, Iterable, Mapping
from copy import deepcopy
from typing import Any, Final, NamedTuple

from leasekit.agents.models import requests
from leasekit.agents.models.requests import ParsedRequest
from leasekit.util.callables import check_function
from leases import raise_if_interrupt

Normalize = Callable[[str, Any], tuple[str, Any]]
NOT_IN_PATH: Final = re.compile(r"[?*]|://")


class Matching(NamedTuple):
    """The options `ignore_outputs`, `record` and `normalize`."""

    ignored_outputs: frozenset[str]
    listed_paths: tuple[str, ...]
    normalize: Normalize | None

    def may_record(self, path: str) -> bool:
        """Return whether a POST to a path can be a model's call."""
        return path.endswith(requests.MODEL_PATHS + self.listed_paths)

    def select(self, url: str, path: str, content: bytes) -> SelectedRequest | None:
        """Return a POST as a model's call, if it is one."""
        is_listed = path.endswith(self.listed_paths)
        body = requests.load_body(content)
        is_opaque = not requests.has_known_format(path, body)
        if is_opaque and not is_listed:
            return None
        return SelectedRequest(self, url, path, body, is_listed, is_opaque)


def check_options(
    ignore_outputs: Iterable[str], record: Iterable[str], normalize: Normalize | None
) -> Matching:
    """Raise TypeError or ValueError for an invalid option."""
    names = _check_strings("ignore_outputs", ignore_outputs, "tools' names")
    paths = _check_strings("record", record, "path suffixes")
    for path in paths:
        if not path.rstrip("/") or NOT_IN_PATH.search(path):
            raise ValueError(
                "record takes path suffixes such as '/api/chat', without a host, a query or a "
                f"wildcard, not {path!r}"
            )
    if normalize is not None:
        check_function("normalize", normalize)
        if inspect.iscoroutinefunction(normalize):
            raise TypeError("normalize must not be a coroutine function")
    return Matching(frozenset(names), tuple(each.rstrip("/") for each in paths), normalize)


def _check_strings(option: str, value: Iterable[str], description: str) -> list[str]:
    if isinstance(value, Iterable) and not isinstance(value, str):
        strings = list(value)
        if all(isinstance(each, str) for each in strings):
            return strings
    raise TypeError(f"{option} must be a list of {description}, not {value!r}")


class SelectedRequest(NamedTuple):
    """A request to record, as it is sent."""

    matching: Matching
    url: str
    path: str
    body: Any  # as `requests.load_body` returns it
    is_listed: bool  # whether `record` has its path
    is_opaque: bool  # whether its format is unknown

    def parse(self, tool_names: Mapping[str, str]) -> ParsedRequest:
        """Like `requests.parse`, which changes the body.

        Only the digests that are compared come from the result of `normalize`. It can remove what
        shows a tool's name, or that the request reports a refusal.
        """
        ignored, normalize = self.matching.ignored_outputs, self.matching.normalize
        url, body = (self.url, self.body) if normalize is None else self._apply(normalize)
        if self.is_opaque:
            return requests.parse_opaque(url, body, sent_body=self.body)
        if normalize is None:
            return requests.parse(url, body, tool_names, ignored)
        sent = requests.parse(self.url, self.body, tool_names, ignored)
        stable = requests.parse(url, body, tool_names, ignored, sent.calls)
        return sent._replace(
            url=stable.url,
            body=stable.body,
            outline=stable.outline,
            parts=stable.parts,
            compared=stable.compared,
            asks_again=stable.asks_again,
        )

    def _apply(self, normalize: Normalize) -> tuple[str, Any]:
        kind = type(self.body)
        match normalize(self.url, deepcopy(self.body)):
            case (str() as url, body) if isinstance(body, kind):
                try:
                    return url, json.loads(json.dumps(body))  # a copy, which parsing can change
                except (TypeError, ValueError) as error:
                    raise_if_interrupt(error)
                    raise TypeError(f"normalize must return a body of JSON: {error}") from None
        raise TypeError(f"normalize must return (url, body): a str and a {kind.__name__}")
