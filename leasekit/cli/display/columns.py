"""Fit text into the columns of a terminal."""

import re
from collections.abc import Iterator
from shutil import get_terminal_size
from typing import Final
from unicodedata import combining, east_asian_width

MIN_COLUMNS: Final = 80
MIN_LINES: Final = 24
ELLIPSIS: Final = "..."
TIME_UNITS: Final = (86400, "d"), (3600, "h"), (60, "min")
WORD: Final = r"(?:'[^']*'|`[^`]*`|\S)+"  # what is quoted must stay in one piece, to be copied


def screen_size() -> tuple[int, int]:
    """Return the columns and the lines of the terminal, or those of a standard one if more."""
    columns, lines = get_terminal_size()
    return max(MIN_COLUMNS, columns), max(MIN_LINES, lines)


def width_of(text: str) -> int:
    """Return the number of terminal columns that `text` occupies."""
    if text.isascii():
        return len(text)
    return sum(2 if east_asian_width(c) in ("W", "F") else 1 for c in text if not combining(c))


def pad(text: str, width: int) -> str:
    """Append spaces until `text` has that width."""
    return text + " " * (width - width_of(text))


def truncate(text: str, width: int) -> str:
    """Return the longest prefix of `text` that fits in `width` columns."""
    while width_of(text) > width:
        text = text[:width] if len(text) > width else text[:-1]
    return text


def shorten(text: str, width: int) -> str:
    """Remove the end of text that is too wide."""
    return text if width_of(text) <= width else truncate(text, width - len(ELLIPSIS)) + ELLIPSIS


def wrap(text: str, indent: str) -> Iterator[str]:
    """Yield the lines of text for the terminal, and indent all but the first."""
    columns = screen_size()[0]
    line, *words = re.findall(WORD, text)
    for word in words:
        if width_of(f"{line} {word}") > columns:
            yield line
            line = indent + word
        else:
            line += f" {word}"
    yield line


def elide_middle(text: str, width: int) -> str:
    """Remove the middle of text that is too wide."""
    if width_of(text) > width:
        tail = truncate(text[::-1], width // 2)[::-1]
        text = truncate(text, width - width_of(tail) - len(ELLIPSIS)) + ELLIPSIS + tail
    return text


def format_duration(seconds: float | None) -> str:
    """Format a duration, rounded to the largest unit that fits."""
    if seconds is None:
        return ""
    for unit_seconds, unit in TIME_UNITS:
        if seconds >= unit_seconds:
            return f"{seconds / unit_seconds:.0f} {unit}"
    return f"{seconds:.0f} s"
