"""Five-field cron expressions, with the meaning that Debian's cron gives them."""

import re
from collections.abc import Iterator, Sequence
from datetime import date, datetime, time, timedelta, tzinfo
from itertools import count, product
from typing import Final, NamedTuple

MONTHS: Final = """
january february march april may june july august september october november december
"""
WEEKDAYS: Final = "sunday monday tuesday wednesday thursday friday saturday"
NICKNAMES: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}
LONGEST_MONTHS: Final = 31, 29, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31
ITEM: Final = r"(?:\*|(?P<first>\w{1,9})(?:-(?P<last>\w{1,9}))?)(?:/(?P<step>\d{1,3}))?"


class _Field(NamedTuple):
    name: str
    lowest: int
    highest: int
    words: Sequence[str] = ()  # for the values from the lowest; three letters of each serve too

    def parse(self, text: str) -> set[int]:
        """Return the values in a list of items such as `5`, `mon-fri` or `*/15`."""
        return {*self._parse_item(item) for item in text.lower().split(",")}

    def _parse_item(self, item: str) -> range:
        if not (match := re.fullmatch(ITEM, item, re.ASCII)):
            raise ValueError(f"{item!r} is not a valid {self.name}")
        first = self._parse_value(match["first"]) if match["first"] else self.lowest
        last = self.highest if match["step"] or not match["first"] else first
        if match["last"]:
            last = self._parse_value(match["last"])
            if match["last"] in ("sun", "sunday") and first:  # as in sat-sun
                last = self.highest
        step = int(match["step"] or 1)
        if first > last:
            raise ValueError(f"the range {item!r} is backwards")
        if not 1 <= step <= self.highest - self.lowest + 1:  # */90 would mean every 60 minutes
            raise ValueError(f"the step of {item!r} is out of range; for an interval, use every=")
        return range(first, last + 1, step)

    def _parse_value(self, text: str) -> int:
        for value, word in enumerate(self.words, self.lowest):
            if text in (word, word[:3]):
                return value
        if not (text.isdecimal() and self.lowest <= int(text) <= self.highest):
            names = f", or a name such as {self.words[1][:3]!r}" if self.words else ""
            raise ValueError(
                f"the {self.name} must be from {self.lowest} to {self.highest}{names}, not {text!r}"
            )
        return int(text)


FIELDS: Final = (
    _Field("minute", 0, 59),
    _Field("hour", 0, 23),
    _Field("day of the month", 1, 31),
    _Field("month", 1, 12, MONTHS.split()),
    _Field("day of the week", 0, 7, WEEKDAYS.split()),
)


class Cron:
    """A `Timetable` for a cron expression. Raise ValueError if that is invalid or has no time."""

    def __init__(self, expression: str, zone: tzinfo) -> None:
        texts = NICKNAMES.get(expression.strip().lower(), expression).split()
        if len(texts) != len(FIELDS):
            raise ValueError(
                "it must have five fields (minute, hour, day, month and weekday), or be one of "
                + ", ".join(NICKNAMES)
            )
        fields = map(_Field.parse, FIELDS, texts, strict=True)
        minutes, hours, self._days, self._months, weekdays = fields
        self.expression = " ".join(texts)
        self.timezone: str | None = str(zone)
        self.version = f"{self.expression} {zone}"
        self._zone = zone
        self._times = [time(hour, minute) for hour, minute in product(hours, minutes)]
        self._weekdays = {weekday % 7 for weekday in weekdays}
        any_minute, any_hour, any_day, _, any_weekday = (text.startswith("*") for text in texts)
        self._has_fixed_times = not (any_minute or any_hour)
        if not (any_day or any_weekday):
            raise ValueError(
                "cron would run on the days that match either day field, and Celery on those that "
                "match both; for either, stack two decorators, and for both, restrict one field "
                "and test the other in the function"
            )
        self._found = 0, 0
        longest_month = max(LONGEST_MONTHS[month - 1] for month in self._months)
        if min(self._days) > longest_month:
            raise ValueError("none of its months has such a day")

    def find_times(self, now: int) -> tuple[int, int]:
        """Return the latest time that is not after `now`, and the one that follows it."""
        if not self._found[0] <= now < self._found[1]:
            today = datetime.fromtimestamp(now // 1000, self._zone).date()
            latest = next(each for each in self._walk(today, -1) if each <= now)
            following = next(each for each in self._walk(today, 1) if each > now)
            self._found = latest, following
        return self._found

    def _walk(self, start: date, step: int) -> Iterator[int]:
        """Yield the times from a day onwards, or backwards."""
        for day in filter(self._has_day, (start + timedelta(days) for days in count(0, step))):
            local_times = (datetime.combine(day, each, self._zone) for each in self._times)
            seconds = {*self._to_unix_times(local) for local in local_times}
            yield from (round(each * 1000) for each in sorted(seconds, reverse=step < 0))

    def _has_day(self, day: date) -> bool:
        has_weekday = day.isoweekday() % 7 in self._weekdays
        return has_weekday and day.month in self._months and day.day in self._days

    def _to_unix_times(self, local: datetime) -> Sequence[float]:
        """If the clocks repeat or skip a fixed time, it runs once. Others follow the clocks."""
        first, second = local.timestamp(), local.replace(fold=1).timestamp()
        if first <= second:
            return [first] if self._has_fixed_times else [first, second]
        if not self._has_fixed_times:
            return []
        return self._to_unix_times(local + timedelta(minutes=1))  # until the end of the gap
