"""Job and queue names: their limits, and their form in messages."""

from typing import Final

from leasekit.backends.base import FILE_SCHEME
from leases import check_name

NAME_PLACEHOLDER: Final = "{name}"
MAX_NAME_BYTES: Final = 16 * 1024  # in UTF-8; well below the limit of an environment variable
MAX_QUEUE_NAME_LENGTH: Final = 100  # characters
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


def check_queue_name(queue: str) -> None:
    """Raise TypeError or ValueError unless `queue` is a valid name for a queue."""
    check_name("queue", queue)
    if len(queue) > MAX_QUEUE_NAME_LENGTH:
        raise ValueError(f"queue must not be longer than {MAX_QUEUE_NAME_LENGTH} characters")


def check_length(name: str) -> None:
    """Raise ValueError if `name` exceeds MAX_NAME_BYTES."""
    if len(name) > MAX_NAME_BYTES or len(name.encode(errors="replace")) > MAX_NAME_BYTES:
        raise ValueError(f"job name is longer than {MAX_NAME_BYTES} bytes: {name[:40]!r}...")


def quoted(name: str) -> str:
    """Return `name` for use in a message, shortened if it is very long."""
    if len(name) > MAX_QUOTED_LENGTH:
        return f"{name[:MAX_QUOTED_LENGTH]!r}... ({len(name)} characters)"
    return repr(name)
