"""Capture the experiment's output."""

import contextlib
import io
from typing import Any


def printed(show: Any, *args: Any) -> str:
    """Return what a function prints."""
    with contextlib.redirect_stdout(io.StringIO()) as output:
        show(*args)
    return output.getvalue()
