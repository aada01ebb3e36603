"""Job names: their limits, their form in messages, and the output paths made from them."""

from __future__ import annotations

import os
from typing import Final

from leasekit.backends.base import FILE_SCHEME
from leases import check_name

NAME: Final = "{name}"
MAX_NAME_BYTES: Final = 16 * 1024  # in UTF-8; well below the limit of an environment variable
MAX_QUOTED_LENGTH: Final = 300  # characters


def check_job_name(name: str) -> None:
    """Raise TypeError or ValueError unless `name` is valid for a new job."""
    if isinstance(name, str):
        check_length(name)  # first, because the other checks copy the name
    check_name("name", name)
    if name.startswith(FILE_SCHEME):
        raise ValueError(
            f"name must not start with {FILE_SCHEME}, which is reserved for files: {quoted(name)}"
        )


def check_length(name: str) -> None:
    """Raise ValueError if `name` exceeds MAX_NAME_BYTES."""
    if len(name) > MAX_NAME_BYTES or len(name.encode(errors="replace")) > MAX_NAME_BYTES:
        raise ValueError(f"job name is longer than {MAX_NAME_BYTES} bytes: {name[:40]!r}...")


def quoted(name: str) -> str:
    """Return `name` for use in a message, shortened if it is very long."""
    if len(name) > MAX_QUOTED_LENGTH:
        return f"{name[:MAX_QUOTED_LENGTH]!r}... ({len(name)} characters)"
    return repr(name)


def output_path(pattern: str, name: str) -> str:
    """Return the path of a job's output, without validating it."""
    return pattern.replace(NAME, _without_leading_dot(name))


def prepare_output_path(pattern: str, name: str) -> str:
    """Validate and return the path of a job's output, and create its parent directories."""
    parts = _without_leading_dot(name).replace(os.sep, "/").split("/")
    if not {"", ".", ".."}.isdisjoint(parts):
        problem = "it has '.', '..' or an empty part"
        raise ValueError(f"{quoted(name)} can't be part of a path: {problem}")
    from leasekit.files.publish import check_windows_path  # slow to import

    path = output_path(pattern, name)
    check_windows_path(path)
    os.makedirs(os.path.dirname(path), exist_ok=True)
    return path


def _without_leading_dot(name: str) -> str:
    """Remove the "./" that `find .` puts before each path."""
    return name[2:] if name.startswith(("./", f".{os.sep}")) else name
