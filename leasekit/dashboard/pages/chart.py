"""The chart of the overview: a row of bars for each outcome, on a scale of its own."""

from collections import Counter
from collections.abc import Sequence
from datetime import datetime, timedelta
from string.templatelib import Template
from typing import Final

from leasekit.cli.display.verbose import format_time
from leasekit.dashboard.markup import Content, address
from leasekit.dashboard.summary import RecentHistory
from leasekit.records.events.model import FAILURE_KINDS
from leasekit.util.times import UNIX_EPOCH

MINUTE: Final = timedelta(minutes=1)
PERIODS: Final = {"hour": (60, 1), "day": (48, 30)}  # the number of bars, and the minutes in each
SERIES: Final = {"done": ("succeeded",), "failed": FAILURE_KINDS, "taken over": ("taken_over",)}
HEIGHT: Final = 100
MIN_HEIGHT: Final = 6  # so that one event beside thousands is visible


def draw_chart(history: RecentHistory, now: datetime, period: str) -> Content:
    """Return the chart of the last hour or day, with the links that choose between them."""
    bar_count, bar_minutes = PERIODS[period]
    first_minute = (now - UNIX_EPOCH) // MINUTE + 1 - bar_count * bar_minutes
    starts = [UNIX_EPOCH + (first_minute + n * bar_minutes) * MINUTE for n in range(bar_count)]
    rows = []
    for label, kinds in SERIES.items():
        counts = Counter[int]()
        for (minute, kind), count in history.counts.items():
            if kind in kinds and minute >= first_minute:  # it can be later than `now`
                counts[min((minute - first_minute) // bar_minutes, bar_count - 1)] += count
        rows.append(_draw_row(label, counts, starts))
    choices = [
        t"""<a href="{address("", period=each)}"
aria-current="{"true" if each == period else "false"}">Last {each}</a>"""
        for each in PERIODS
    ]
    note = f"A bar counts the attempts of jobs and holds in {bar_minutes} min."
    if history.pruned_until and history.pruned_until > starts[0]:
        note += f" The history has no events before {format_time(history.pruned_until)}."
    return t"""<nav class="tabs" aria-label="Period">{choices}</nav>
<div class="chart">{rows}<p class="axis"><span>{_format(starts[0])}</span><span>now</span></p></div>
<p class="muted">{note} Each row has its own scale.</p>"""


def _draw_row(label: str, counts: Counter[int], starts: Sequence[datetime]) -> Template:
    highest, bars = max(counts.values(), default=0), []
    for index, count in sorted(counts.items()):
        height = max(MIN_HEIGHT, round(HEIGHT * count / highest))
        bars.append(t"""<rect x="{index}.1" y="{HEIGHT - height}" width="0.8" height="{height}">
<title>{count:,} {label} from {_format(starts[index])}</title></rect>""")
    return t"""<p><strong>{counts.total():,}</strong> {label}</p>
<svg data-series="{label}" viewBox="0 0 {len(starts)} {HEIGHT}" preserveAspectRatio="none"
role="img" aria-label="{label}: at most {highest:,} in one bar">{bars}</svg>"""


def _format(time: datetime) -> str:
    return format_time(time).removesuffix(":00")
