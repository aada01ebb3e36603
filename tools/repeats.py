"""Replace what an entry of the API reference repeats with a link to the entry that has it.

An entry repeats something in two ways:

- An argument or an exception has the same name and description as one earlier on the page.
- The entry has an *original*, as a coroutine has its synchronous version, and a description only
  abridges the original's.

Attributes are never replaced, because a table of them defines a format.
"""

import re
from collections.abc import Mapping

from tools.entries import Entry, Kind, Row, Section

MIN_LINKED_WORDS = 8  # a shorter description is quicker to read than to look up
SAME_CONTRACT = re.compile(r"\ASame contract as `[\w.]+`( in `\w+`)?\.\s*")


class Repeats:
    """Shortens entries, which must be passed to `shorten` in the order of the reference.

    Args:
        entries: Every entry, by its path.
        links: The `PAGE#ANCHOR` of every entry, by its path.
        originals: Maps the path of a function to that of its original. The path of a module or a
            class stands for each member that both have.
    """

    def __init__(
        self, entries: Mapping[str, Entry], links: Mapping[str, str], originals: Mapping[str, str]
    ) -> None:
        self._entries = entries
        self._links = links
        self._originals = originals
        self._first_on_page: dict[tuple[str, Kind, Row], Entry] = {}
        self._linked_to: dict[tuple[str, Kind, str], Entry] = {}

    def shorten(self, entry: Entry) -> Entry:
        """Return the entry with links in place of what it repeats."""
        original = self._find_original(entry)
        if original and _has_same_contract(entry, original):
            return entry._replace(sections=self._list_additions(entry, original))
        sections = [
            Section(kind, [self._shorten_row(entry, original, kind, row) for row in rows])
            for kind, rows in entry.sections
        ]
        return entry._replace(sections=sections)

    def list_differences(self, entry: Entry) -> Entry | None:
        """Return what the entry adds to its original, or None for a method that adds nothing."""
        original = self._find_original(entry)
        if original is None:
            return self.shorten(entry)
        if _has_same_contract(entry, original):
            sections = self._list_additions(entry, original)
            if entry.is_method and len(sections) == 1:
                return None
        else:
            sections = [
                Section(kind, own_rows)
                for kind, rows in entry.sections
                if (own_rows := [row for row in rows if not _is_covered(original, kind, row)])
            ]
            sections = self.shorten(entry._replace(sections=sections)).sections
            rest = Row("", f"Otherwise as {self._link(entry, original)}.")
            sections.append(Section("Text", [rest]))
        has_same_signature = entry.declaration.replace("async ", "", 1) == original.declaration
        declaration = "" if has_same_signature else entry.declaration
        return entry._replace(declaration=declaration, sections=sections)

    def _find_original(self, entry: Entry) -> Entry | None:
        if entry.path in self._originals:
            return self._entries[self._originals[entry.path]]
        parent, _, name = entry.path.rpartition(".")
        if parent in self._originals:
            return self._entries.get(f"{self._originals[parent]}.{name}")
        return None

    def _list_additions(self, entry: Entry, original: Entry) -> list[Section]:
        """Return a link to the original, and the paragraphs and exceptions that it lacks."""
        link = Row("", f"Same contract as {self._link(entry, original)}.")
        (_, (_summary, *details)), *others = entry.sections
        details = [Row("", SAME_CONTRACT.sub("", row.text)) for row in details]
        sections = [Section("Text", [link])]
        for kind, rows in Section("Text", details), *others:
            added = [row for row in rows if row.text and not _is_covered(original, kind, row)]
            if added and kind in ("Text", "Raises"):
                sections.append(Section(kind, added))
        return sections

    def _shorten_row(self, entry: Entry, original: Entry | None, kind: Kind, row: Row) -> Row:
        is_long = len(row.text.split()) >= MIN_LINKED_WORDS
        if kind in ("Text", "Attribute") or not (row.name or is_long):
            return row
        home = entry
        if original and _is_covered(original, kind, row):
            home = self._linked_to.get((original.path, kind, row.name), original)
        elif row.name and is_long:
            home = self._first_on_page.setdefault((self._page(entry), kind, row), entry)
        if home is entry:
            return row
        self._linked_to[entry.path, kind, row.name] = home
        return row._replace(text=f"As for {self._link(entry, home)}.")

    def _page(self, entry: Entry) -> str:
        return self._links[entry.path].partition("#")[0]

    def _link(self, source: Entry, target: Entry) -> str:
        page = self._page(source)
        label = target.title if self._page(target) == page else target.path
        return f"[`{label}`]({self._links[target.path].removeprefix(page)})"


def _has_same_contract(entry: Entry, original: Entry) -> bool:
    """Return whether the original's summary, arguments and return value serve for the entry.

    They do for a method with the same signature, which implements the same protocol.
    """
    if entry.is_method and entry.declaration == original.declaration:
        return True
    return all(_is_covered(original, kind, row) for kind, rows in entry.sections for row in rows)


def _is_covered(original: Entry, kind: Kind, row: Row) -> bool:
    """Return whether each sentence of `row` is, or starts, a sentence of the original's row."""
    if row.text == f"As for `{original.title}`.":
        return True
    known = [
        sentence
        for section in original.sections
        for other in section.rows
        if section.kind == kind and other.name == row.name
        for sentence in _sentences(other.text)
    ]
    return all(
        any(f"{whole},".startswith(f"{sentence},") for whole in known)
        for sentence in _sentences(row.text)
    )


def _sentences(text: str) -> list[str]:
    return " ".join(text.split()).removesuffix(".").split(". ")
