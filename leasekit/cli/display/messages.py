"""Format messages, print them to standard error, and manage standard output."""

import io
import os
import sys
from contextlib import suppress
from typing import Any

from leasekit.backends.sqlite.lock_holder import explain_error
from leasekit.util.redaction import redact_message
from leasekit.util.text import escape_unprintable


def print_message(text: str) -> None:
    """Write one line to standard error, with passwords hidden and control characters escaped."""
    if sys.__stderr__ is None:  # closed at startup, so descriptor 2 may now belong to another file
        return
    # A misplaced database URL can be taken for a name.
    text = escape_unprintable(redact_message(text))
    line = f"leases: {text}\n".encode(sys.__stderr__.encoding, "backslashreplace")
    with suppress(OSError):  # the terminal may be gone
        os.write(2, line)


def configure_output(**options: Any) -> None:
    """Reconfigure standard output, unless it is closed or has been replaced."""
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(**options)


def flush_output() -> None:
    """Flush standard output. Unlike an empty `print`, this leaves an unused stream alone."""
    if sys.stdout is not None:  # it was closed at startup
        sys.stdout.flush()


def describe_error(error: Exception) -> str:
    """Return an error's message for users, without an `[Errno N]` prefix."""
    if isinstance(error, OSError) and error.strerror:
        return f"{error.strerror}: {error.filename!r}" if error.filename else error.strerror
    return explain_error(error)
