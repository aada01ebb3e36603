"""The entries of the API reference, and their Markdown."""

import re
from collections.abc import Iterable, Iterator
from typing import Literal, NamedTuple

Kind = Literal["Text", "Argument", "Attribute", "Raises", "Returns", "Yields"]
MANUAL_PAGE = re.compile(r"`?\bdocs/([\w/-]+\.md)`?")


class Row(NamedTuple):
    """A row of a table or, without a name, a paragraph or the description of a return value."""

    name: str
    text: str


class Section(NamedTuple):
    """One section of a docstring."""

    kind: Kind
    rows: list[Row]


class Entry(NamedTuple):
    """What the reference says about a function, an attribute, a class or one of its methods."""

    path: str  # as a user imports it, such as "leasekit.Held.effect"
    title: str
    level: int  # of its heading
    declaration: str  # a signature or a list of base classes, as Markdown; it can be empty
    sections: list[Section]
    is_method: bool = False


def render_entry(entry: Entry) -> Iterator[str]:
    """Yield the Markdown blocks of an entry."""
    yield f"{'#' * entry.level} `{entry.title}`"
    if entry.declaration:
        yield entry.declaration
    yield from render_sections(entry.sections)


def render_sections(sections: Iterable[Section]) -> Iterator[str]:
    """Yield the Markdown blocks of a docstring, with a link for each page that it names."""
    for kind, rows in sections:
        rows = [Row(name, MANUAL_PAGE.sub(r"[docs/\1](../\1)", text)) for name, text in rows]
        if kind == "Text":
            yield from (row.text for row in rows)
        elif kind in ("Returns", "Yields"):
            yield f"**{kind}:** {rows[0].text}"
        else:
            yield _table(kind, rows)


def _table(heading: Kind, rows: list[Row]) -> str:
    """Return a table in which equal descriptions share a row. A single row needs no table."""
    names: dict[str, list[str]] = {}
    for row in rows:
        names.setdefault(row.text, []).append(f"`{row.name}`")
    if len(names) == 1:
        ((text, group),) = names.items()
        label = f"{heading}s" if len(group) > 1 and heading != "Raises" else heading
        return f"**{label}** {', '.join(group)}: {text}"
    lines = [f"| {heading} | Description |", "|---|---|"]
    for text, group in names.items():
        cell = text.replace("|", r"\|")
        lines.append(f"| {', '.join(group)} | {cell} |")
    return "\n".join(lines)
