"""Turn template strings into HTML. Only `render` escapes, and only it makes markup out of text."""

import html
import json
import re
from collections.abc import Iterable
from string.templatelib import Template
from typing import Final
from urllib.parse import urlencode

from leasekit.records.jobs.values import REPR_SEPARATOR
from leasekit.util.redaction import SECRET_VARIABLES
from leasekit.util.text import escape_unprintable, storable_text

MAX_NAME_LENGTH: Final = 200  # characters in a link
# It can have several lines. A traceback continues after the remedy of EffectResultUnavailable.
QUOTED_RESULT: Final = re.compile(rf"(?s){REPR_SEPARATOR}.*?(?=; supply one with `leases |\Z)")

# Templates are markup. Everything else is text, and None is nothing.
type Content = Template | str | float | Iterable[Content] | None


def render(content: Content) -> str:
    """Return HTML. A template must put each attribute's value in quotes."""
    match content:
        case None:
            return ""
        case Template():
            return "".join(
                part if isinstance(part, str) else render(_format(part.value, part.format_spec))
                for part in content
            )
        case str() | int() | float():
            # Another control character could hide text, or reverse it.
            text = re.sub(r"[^\n\t]+", lambda part: escape_unprintable(part[0]), str(content))
            return html.escape(text)
        case _:
            return "".join(map(render, content))


def _format(value: Content, format_spec: str) -> Content:
    return format(value, format_spec) if format_spec else value


def address(page: str, **parameters: str | int | None) -> str:
    """Return a relative address. All pages are in one directory, so any prefix works."""
    query = urlencode({key: value for key, value in parameters.items() if value is not None})
    return f"./{page}?{query}" if query else f"./{page}"


def link_to(name: str) -> Template:
    """Return a link to the page of a job or a hold."""
    text = escape_unprintable(cut(name, MAX_NAME_LENGTH))
    return t'<a class="name" href="{address("job", name=name)}">{text}</a>'


def badge(state: str) -> Template:
    """Return the state of a job or a worker, which the style sheet colours."""
    return t'<span class="badge" data-state="{state}">{state}</span>'


def section(heading: str, content: Content) -> Template:
    """Return a part of a page."""
    return t"<section><h2>{heading}</h2>{content}</section>"


def table(headings: Iterable[str], rows: Iterable[tuple[Content, ...]]) -> Template:
    """Return a table. On a narrow screen, each cell is shown under the label in its attribute."""
    labels = list(headings)
    head = [t'<th scope="col">{label}</th>' for label in labels]
    body = []
    for row in rows:
        cells = zip(labels, row, strict=True)
        body.append(t"<tr>{[t'<td data-label="{key}">{cell}</td>' for key, cell in cells]}</tr>")
    return t'<table class="list"><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>'


def with_code(message: str) -> list[Content]:
    """Mark what a message of the command has in backticks."""
    parts = enumerate(re.split("`([^`]+)`", message))
    return [t"<code>{part}</code>" if index % 2 else part for index, part in parts]


def sentence(message: str) -> list[Content]:
    """Like `with_code`, for a message that begins with one of the command's own words."""
    return with_code(message[:1].upper() + message[1:])


def cut(text: str, length: int) -> str:
    """Return the start of a long text."""
    return text if len(text) <= length else f"{text[:length]}..."


def error_text(error: str, *, has_values: bool = False) -> str:
    """Return an error. It can quote a result, which appears only on request."""
    hidden = f"{REPR_SEPARATOR}[shown with the results]"
    return storable_text(error if has_values else QUOTED_RESULT.sub(hidden, error))


def value_text(value: object) -> str:
    """Return the start of a payload or a result as JSON, redacted as the history is."""
    return storable_text(json.dumps(_hide_secrets(value), ensure_ascii=False, indent=2))


def _hide_secrets(value: object) -> object:
    """Replace what has the name of a secret. The patterns for text would find only a string."""
    if isinstance(value, list):
        return list(map(_hide_secrets, value))
    if not isinstance(value, dict):
        return value
    return {
        key: "***"
        if key.lower().replace("-", "_").endswith(SECRET_VARIABLES)
        else _hide_secrets(item)
        for key, item in value.items()
    }
