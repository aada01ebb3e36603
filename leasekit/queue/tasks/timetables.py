"""Validate the options of a schedule, and choose its timetable."""

from datetime import UTC, timedelta, tzinfo
from datetime import timezone as fixed_offset
from typing import Final
lazy import zoneinfo

from leasekit.errors import MAX_DELAY_SECONDS
from leasekit.records.events.model import format_seconds
from leases import check_name, to_seconds
lazy from leasekit.queue.tasks.cron import Cron
lazy from leasekit.records.tasks.schedules import Timetable

MIN_INTERVAL_SECONDS: Final = 0.1  # a worker looks at the time about twice as often


class Interval:
    """A `Timetable` whose times are the multiples of an interval."""

    timezone: str | None = None

    def __init__(self, interval_ms: int) -> None:
        self.version = f"every {interval_ms} ms"
        is_exact = interval_ms % 1000 == 0  # in the units of `format_seconds`
        interval = format_seconds(interval_ms / 1000) if is_exact else f"{interval_ms}ms"
        self.expression = f"every {interval}"
        self._interval_ms = interval_ms

    def find_times(self, now: int) -> tuple[int, int]:
        """Return the latest time that is not after `now`, and the one that follows it."""
        latest = now - now % self._interval_ms
        return latest, latest + self._interval_ms


def check_schedule(
    cron: str | None, every: float | timedelta | None, timezone: str | tzinfo | None
) -> Timetable | None:
    """Validate those arguments of `Tasks.task`."""
    if cron is not None and every is not None:
        raise ValueError("a task has either cron or every, but not both")
    if cron is not None:
        check_name("cron", cron)
        zone = _find_zone(timezone)
        try:
            return Cron(cron, zone)
        except ValueError as error:
            raise ValueError(f"invalid cron expression {cron!r}: {error}") from None
    if timezone is not None:
        raise ValueError("timezone requires cron")
    if every is None:
        return None
    if not MIN_INTERVAL_SECONDS <= (seconds := to_seconds("every", every)) <= MAX_DELAY_SECONDS:
        raise ValueError(f"every must be from {MIN_INTERVAL_SECONDS} seconds to 100 years")
    return Interval(round(seconds * 1000))


def _find_zone(timezone: str | tzinfo | None) -> tzinfo:
    if timezone is None:
        return UTC
    # Other classes, such as those of pytz, can ignore `fold` or use a zone's historical offset.
    key = str(timezone) if isinstance(timezone, tzinfo) else timezone
    check_name("timezone", key)
    is_offset = isinstance(timezone, fixed_offset) and (key != "UTC" or timezone != UTC)
    if is_offset or key.upper() in ("EST", "MST"):
        raise ValueError(
            f"timezone {key!r} is a fixed offset, which ignores daylight saving time; name a "
            "place, as in 'America/New_York' or, for an offset, a zone such as 'Etc/GMT+5'"
        )
    try:
        return UTC if key == "UTC" else zoneinfo.ZoneInfo(key)
    except zoneinfo.ZoneInfoNotFoundError, ValueError, OSError:
        raise ValueError(
            f"unknown timezone {key!r}; use a name such as 'Europe/Berlin', and install the "
            "package tzdata if the system has no time zones"
        ) from None
