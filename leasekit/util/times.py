"""Convert the Unix times in milliseconds that the database stores."""

from datetime import UTC, datetime, timedelta
from typing import Final

UNIX_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
MILLISECOND: Final = timedelta(milliseconds=1)


def from_unix_ms(time_ms: int) -> datetime:
    """Return the time in UTC."""
    return UNIX_EPOCH + time_ms * MILLISECOND


def to_datetime(time_ms: int) -> datetime | None:
    """Like `from_unix_ms`, for a column in which 0 stands for no time."""
    return from_unix_ms(time_ms) if time_ms else None


def format_utc(time: datetime) -> str:
    """Return a time in UTC as --json prints it."""
    return time.isoformat(timespec="milliseconds").replace("+00:00", "Z")
