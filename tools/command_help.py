"""Render the help of the subcommands as Markdown, with what several of them share printed once."""

import re
import textwrap
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from experiment.report.markdown import code_block

COMMON_TITLE = "Common options and variables"
COMMON_LINK = f"#{COMMON_TITLE.lower().replace(' ', '-')}"
# The other lists, such as the exit statuses, are of use only if they are complete.
SHARED_LISTS = "options:", "environment:", "environment passed to COMMAND:"
WIDTH = 80


class Item(NamedTuple):
    """An option or a variable, whatever its line breaks, or else a whole paragraph."""

    heading: str  # one of SHARED_LISTS, or empty for a paragraph
    term: str  # such as "-q, --quiet"; a paragraph's first sentence
    text: str


def render_subcommands(helps: Mapping[str, str]) -> Iterator[str]:
    """Yield the Markdown blocks for the output of `--help`, which is given by subcommand."""
    parsed = {name: list(_parse(text)) for name, text in helps.items()}
    common = _find_common(item for items in parsed.values() for item, _ in items)
    yield f"### {COMMON_TITLE}"
    yield "Each subcommand names those that apply to it, and its own `--help` prints them in full."
    yield code_block(_join(_lay_out(common)))
    for name, items in parsed.items():
        yield f"### `leases {name}`"
        if names := [_name(item) for item, _ in items if item in common]:
            yield f"These [common parts]({COMMON_LINK}) apply too: {', '.join(names)}."
        yield code_block(_join((item, lines) for item, lines in items if item not in common))


def _parse(help_text: str) -> Iterator[tuple[Item, str]]:
    """Yield each item with the lines that it has in the help."""
    for paragraph in help_text.rstrip().split("\n\n"):
        heading, _, body = paragraph.partition("\n")
        if heading not in SHARED_LISTS:
            yield Item("", " ".join(paragraph.split()).partition(". ")[0], paragraph), paragraph
            continue
        for lines in re.split(r"\n(?=  \S)", body):
            # Two spaces or a line break follow an option, but one space can follow a variable.
            separator = r"  |\n" if heading == "options:" else " "
            term, text = re.split(separator, lines.lstrip(), maxsplit=1)
            yield Item(heading, term, " ".join(text.split())), lines


def _find_common(items: Iterable[Item]) -> list[Item]:
    """Return the items that occur more than once. Of those with one term, only the commonest."""
    common: dict[tuple[str, str], Item] = {}
    for item, count in Counter(items).most_common():
        is_other_list = not item.heading and "\n " in item.text
        if count > 1 and not is_other_list:
            common.setdefault((item.heading, item.term), item)
    return sorted(common.values(), key=lambda item: (*SHARED_LISTS, "").index(item.heading))


def _lay_out(items: list[Item]) -> Iterator[tuple[Item, str]]:
    """Yield each item with new lines, in which the descriptions are aligned."""
    column = max((len(item.term) for item in items if item.heading), default=0) + 4
    wrapper = textwrap.TextWrapper(WIDTH, subsequent_indent=" " * column, break_on_hyphens=False)
    for item in items:
        line = f"  {item.term}".ljust(column) + item.text
        yield item, wrapper.fill(line) if item.heading else item.text


def _join(items: Iterable[tuple[Item, str]]) -> str:
    """Return the lines of the items, with a heading for each list that has any."""
    paragraphs: list[str] = []
    heading = ""
    for item, lines in items:
        if not item.heading:
            paragraphs.append(lines)
        elif item.heading == heading:
            paragraphs[-1] += f"\n{lines}"
        else:
            paragraphs.append(f"{item.heading}\n{lines}")
        heading = item.heading
    return "\n\n".join(paragraphs)


def _name(item: Item) -> str:
    if not item.heading:
        return f'the paragraph "{item.term}"'
    return f"`{item.term.rpartition(', ')[2].split()[0]}`"  # an option's long form
