"""The timeline of one name: a lane for each epoch, and one for the actions of operators.

It is a table with a row for each event. The style sheet turns a short one on its side.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from string.templatelib import Template
from typing import Final

from leasekit.backends.base import Backend, Parameters
from leasekit.backends.retry import retry_briefly
from leasekit.cli.display.verbose import format_time
from leasekit.dashboard.markup import Content, cut, error_text
from leasekit.records.events import sql
from leasekit.records.events.model import (
    ENDING_KINDS,
    OPERATOR_KINDS,
    REJECTION_KINDS,
    STARTING_KINDS,
    is_problem,
)
from leasekit.records.events.reader import Event, parse_event
from leases import LARGEST

MAX_EVENTS: Final = 200  # on one page
MAX_LANES: Final = 6
MAX_EVENTS_ACROSS: Final = 7  # if time runs from left to right
MAX_DETAIL_LENGTH: Final = 300  # characters
OPERATORS: Final = -1  # in place of an epoch
LEGEND: Final = (
    "Each worker that gets the lease has a higher epoch. If one stops renewing its lease, as when "
    "it is paused or killed, another takes over, and the library rejects what the earlier one "
    "still writes through it."
)


@dataclass
class Lane:
    """The events of one epoch."""

    epoch: int
    events: list[Event] = field(default_factory=list)
    takeover: Event | None = None  # by the next epoch

    def worker(self) -> str:
        """Return who held the lease."""
        return self.events[0].worker

    def ending(self) -> Event | None:
        """Return the event that ended the attempt, unless it is running or its worker has died."""
        return next((each for each in self.events if each.event in ENDING_KINDS), None)


def read_events(backend: Backend, name: str, before: int | None) -> tuple[list[Event], bool]:
    """Return the latest events that fit on a page, and whether there are earlier ones."""
    parameters: Parameters = {"name": name, "before": before or LARGEST, "count": MAX_EVENTS + 1}
    (rows,) = retry_briefly(partial(backend.read, (sql.LIST_EARLIER, parameters))).results
    events, lanes = list[Event](), set[int]()
    for event in map(parse_event, rows[:MAX_EVENTS]):
        lanes.add(_lane_of(event))
        if len(lanes) > MAX_LANES:
            break
        events.append(event)
    return events[::-1], len(events) < len(rows)


def name_event(event: Event) -> str:
    """Return an event's kind as words."""
    return event.event.replace("_", " ")


def draw_timeline(events: Sequence[Event]) -> Template:
    """Return the account of each takeover and rejection, and then the lanes."""
    lanes = _find_lanes(events)
    head = [
        t'<th scope="col">Actions</th>'
        if lane.epoch == OPERATORS
        else t'<th scope="col">Epoch {lane.epoch}<small>{lane.worker()}</small></th>'
        for lane in lanes
    ]
    rows = [
        t"""<tr><th scope="row">{format_time(event.time)}</th>
{[_draw_cell(lane, event) for lane in lanes]}</tr>"""
        for event in events
    ]
    direction = "across" if len(events) <= MAX_EVENTS_ACROSS else "down"
    story = [t"<li>{line}</li>" for line in _tell(lanes)]
    return t"""{t'<ul class="story">{story}</ul>' if story else None}
<div class="scroll" tabindex="0" role="group" aria-label="Lanes">
<table class="timeline {direction}"><thead><tr><th scope="col">Time</th>{head}</tr></thead>
<tbody>{rows}</tbody></table></div><p class="muted">{LEGEND}</p>"""


def _lane_of(event: Event) -> int:
    return OPERATORS if event.event in OPERATOR_KINDS or not event.epoch else event.epoch


def _find_lanes(events: Sequence[Event]) -> list[Lane]:
    lanes: dict[int, Lane] = {}
    holder: Lane | None = None
    for event in events:
        lane = lanes.setdefault(_lane_of(event), Lane(_lane_of(event)))
        lane.events.append(event)
        if event.event == "taken_over" and holder and not holder.ending():
            holder.takeover = event
        if event.event in STARTING_KINDS:
            holder = lane
    return sorted(lanes.values(), key=lambda lane: (lane.epoch == OPERATORS, lane.epoch))


def _draw_cell(lane: Lane, event: Event) -> Template:
    if _lane_of(event) == lane.epoch:
        detail = cut(error_text(event.detail), MAX_DETAIL_LENGTH)
        return t"""<td><div class="event {_choose_tone(event)}">
<strong>{name_event(event)}</strong> {detail}</div></td>"""
    if event is lane.takeover:
        return t'<td><div class="event stalled">has lost the lease</div></td>'
    is_between = lane.events[0].number < event.number < lane.events[-1].number
    if not is_between or lane.epoch == OPERATORS:
        return t"<td></td>"
    is_stale = lane.takeover is not None and lane.takeover.number < event.number
    return t'<td class="{"stale" if is_stale else "continues"}"></td>'


def _choose_tone(event: Event) -> str:
    if event.event in ("succeeded", "taken_over"):
        return event.event
    return "problem" if is_problem(event.event, event.detail) else "plain"


def _tell(lanes: Sequence[Lane]) -> Iterator[Content]:
    """Say who has lost a lease and who has finished, if a takeover or a rejection is shown."""
    kinds = {event.event for lane in lanes for event in lane.events}
    if kinds.isdisjoint(("taken_over", *REJECTION_KINDS)):
        return
    for lane in lanes:
        who = t"<strong>{lane.worker()}</strong> (epoch {lane.epoch})"
        rejections = [each for each in lane.events if each.event in REJECTION_KINDS]
        ending = lane.ending()
        parts: list[Content] = []
        if takeover := lane.takeover:
            successor = f"{takeover.worker} (epoch {takeover.epoch})"
            parts.append(
                f"lost its lease, and {successor} took over at {format_time(takeover.time)}."
            )
        if rejections:
            when = format_time(rejections[0].time)
            parts.append(f"{' It ' if parts else ''}tried to write at {when}, and was rejected.")
        elif takeover and not ending:
            parts.append(" It has recorded no end, so it is dead, or still paused or cut off.")
        if ending and ending.event == "succeeded":
            parts.append(
                f" succeeded at {format_time(ending.time)}, and that outcome was recorded."
            )
        if parts:
            yield t"{who} {parts}"
