"""Parse durations on the command line."""

from __future__ import annotations

import re
from argparse import ArgumentTypeError
from typing import Final

UNIT_MILLISECONDS: Final = {
    **dict.fromkeys(("ms", "msec", "msecs", "millisecond", "milliseconds"), 1),
    **dict.fromkeys(("s", "sec", "secs", "second", "seconds"), 1000),
    **dict.fromkeys(("m", "min", "mins", "minute", "minutes"), 60_000),
    **dict.fromkeys(("h", "hr", "hrs", "hour", "hours"), 3_600_000),
    **dict.fromkeys(("d", "day", "days"), 86_400_000),
    **dict.fromkeys(("w", "week", "weeks"), 604_800_000),
}
NUMBER: Final = r"[0-9]{1,9}(?:\.[0-9]{1,9})?|\.[0-9]{1,9}"
TERM: Final = rf"({NUMBER})\s*([A-Za-z]+)\s*"


def parse_duration(text: str) -> float:
    """Return the seconds in a duration such as "90", "30 s" or "1h30m"."""
    duration = text.strip()
    if re.fullmatch(NUMBER, duration):
        return float(duration)
    invalid = ArgumentTypeError(f"invalid duration {text!r} (examples: 90, 500ms, 5min, 1h30m, 1w)")
    if not re.fullmatch(f"(?:{TERM})+", duration):
        raise invalid
    milliseconds = 0.0
    for number, unit in re.findall(TERM, duration):
        # Other tools read "M" as months, and `forget --before 1M` must not mean one minute.
        if unit == "M" or unit.lower() not in UNIT_MILLISECONDS:
            raise invalid
        milliseconds += float(number) * UNIT_MILLISECONDS[unit.lower()]
    return milliseconds / 1000


def parse_duration_or_forever(text: str) -> float:
    """Return the seconds in a duration, or infinity for "forever"."""
    return float("inf") if text.strip().lower() == "forever" else parse_duration(text)
