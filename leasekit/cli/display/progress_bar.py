"""Draw the progress of a job on the terminal, while `leases result` waits for it."""

import os
import sys
from contextlib import suppress
from typing import Final

from leasekit.backends.base import Backend
from leasekit.backends.retry import DATABASE_ERRORS
from leasekit.cli.display.activity import format_progress
from leasekit.cli.display.columns import shorten, width_of
from leasekit.cli.display.progress import is_in_foreground
from leasekit.records.jobs.progress import Progress, parse_progress
from leasekit.records.jobs.report_sql import GET_PROGRESS
from leasekit.util.text import escape_unprintable

BAR_WIDTH: Final = 20
DEFAULT_COLUMNS: Final = 80  # of a terminal that does not know its size


class ProgressBar:
    """Redraws one line of standard error, which must be a terminal."""

    def __init__(self, backend: Backend, name: str) -> None:
        self._backend = backend
        self._name = name
        self._shown = ""

    def update(self) -> None:
        """Read the progress, and draw it. The caller's own query reports any error."""
        with suppress(*DATABASE_ERRORS, OSError):
            for row in self._backend.read((GET_PROGRESS, {"name": self._name})).results[0]:
                progress = parse_progress(*row)
                self._draw(_format_bar(progress) if progress else "")

    def close(self) -> None:
        """Erase the line."""
        with suppress(OSError):
            self._draw("")

    def _draw(self, line: str) -> None:
        line = shorten(line, (os.get_terminal_size(2).columns or DEFAULT_COLUMNS) - 1)
        if line != self._shown and is_in_foreground():
            erasure = " " * (width_of(self._shown) - width_of(line))
            print(f"\r{line}{erasure}\r", end="", file=sys.stderr, flush=True)
            self._shown = line


def _format_bar(progress: Progress) -> str:
    text = escape_unprintable(format_progress(progress))
    if not progress.total:
        return text
    filled = "#" * int(BAR_WIDTH * min(progress.done / progress.total, 1))
    return f"[{filled:-<{BAR_WIDTH}}] {text}"
