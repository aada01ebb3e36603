"""Format messages and print them to standard error."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from typing import Final

from leasekit.backends.lock_holder import explain_error

JOINERS: Final = "\u200c\u200d"  # Persian and Hindi are spelled with them; they steer nothing


def say(text: str) -> None:
    """Write one line to standard error; no name in it can steer a terminal."""
    if sys.stderr is None:  # closed from the start: its number may be another file's by now
        return
    line = f"leases: {plain(text)}\n".encode(sys.stderr.encoding, "backslashreplace")
    with suppress(OSError):  # the terminal may be gone
        os.write(2, line)


def told(error: Exception) -> str:
    """Return an error's message without the numbers of the system's own."""
    if isinstance(error, OSError) and error.strerror:
        return f"{error.strerror}: {error.filename!r}" if error.filename else error.strerror
    return explain_error(error)


def plain(text: str) -> str:
    """Return a text in which nothing can steer a terminal."""
    return "".join(c if c.isprintable() or c in JOINERS else ascii(c)[1:-1] for c in text)
