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
    JOB_KINDS,
    OPERATOR_KINDS,
    REJECTION_KINDS,
    is_problem,
)
from leasekit.records.events.reader import Event, parse_event
from leases import LARGEST

MAX_EVENTS: Final = 200  # on one page
MAX_LANES: Final = 6
MAX_EVENTS_ACROSS: Final = 7  # if time runs from left to right
MAX_DETAIL_ACROSS: Final = 100  # characters, likewise
MAX_DETAIL_LENGTH: Final = 200
OPERATORS: Final = -1  # in place of an epoch
ACCOUNTS: Final = {
    "succeeded": "succeeded, and that outcome was recorded.",
    "transaction_rejected": "tried to write, and its transaction was rejected.",
    "effect_rejected": "tried to start a step, which was rejected and not called.",
    "rejected": "ended, and its outcome was rejected.",
}
SILENCE: Final = "That worker has recorded no end, so it is dead, or still paused or cut off."
LEGEND: Final = (
    "Each worker that gets the lease has a higher epoch. If one stops renewing its lease, as when "
    "it is paused or killed, another takes over, and the library rejects what the earlier one "
    "still writes through it. Until that one ends, its lane is hatched."
)


@dataclass
class Lane:
    """The events of one epoch."""

    epoch: int
    events: list[Event] = field(default_factory=list)
    takeover: Event | None = None  # by the next epoch

    def worker(self) -> str:
        """Return who held the lease. Another worker can have given its job up."""
        return next((each.worker for each in self.events if each.event not in JOB_KINDS), "")

    def has_lost_before(self, event: Event) -> bool:
        """Return whether the takeover precedes an event."""
        return self.takeover is not None and self.takeover.number < event.number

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


def draw_timeline(events: Sequence[Event], *, has_later: bool) -> Template:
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
    is_short = len(events) <= MAX_EVENTS_ACROSS
    is_across = is_short and all(len(each.detail) <= MAX_DETAIL_ACROSS for each in events)
    drawing = t"""<div class="scroll" tabindex="0" role="group" aria-label="Lanes">
<table class="timeline {"across" if is_across else "down"}">
<thead><tr><th scope="col">Time</th>{head}</tr></thead><tbody>{rows}</tbody></table></div>"""
    if not any(each.event in ("taken_over", *REJECTION_KINDS) for each in events):
        return drawing
    story = [t"<li>{line}</li>" for line in _tell(lanes, events, has_later=has_later)]
    return t'<ul class="story">{story}</ul>{drawing}<p class="muted">{LEGEND}</p>'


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
        # The page can begin after the start of an attempt, or with the event of a stale worker.
        is_latest = lane.epoch > (holder.epoch if holder else OPERATORS)
        if is_latest and event.event not in (*REJECTION_KINDS, *JOB_KINDS):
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
    if lane.has_lost_before(event) and (is_between or not lane.ending()):
        return t'<td class="stale"></td>'
    return (
        t'<td class="continues"></td>' if is_between and lane.epoch != OPERATORS else t"<td></td>"
    )


def _choose_tone(event: Event) -> str:
    if event.event in ("succeeded", "taken_over"):
        return event.event
    return "problem" if is_problem(event.event, event.detail) else "plain"


def _tell(lanes: Sequence[Lane], events: Sequence[Event], *, has_later: bool) -> Iterator[Content]:
    """Say in order who has lost a lease, what was rejected, and who has succeeded."""
    by_epoch = {lane.epoch: lane for lane in lanes}
    told = set[tuple[int, str]]()  # a stale worker can be rejected many times
    for event in events:
        lane, who = by_epoch[_lane_of(event)], _name_holder(event.worker, event.epoch)
        if (event.epoch, event.event) in told:
            continue
        if event.event == "taken_over":
            words: Content = "took over."
            if loser := next((each for each in lanes if each.takeover is event), None):
                silence = None if has_later or loser.ending() else SILENCE
                words = t"took over from {_name_holder(loser.worker(), loser.epoch)}. {silence}"
        elif event.event == "effect_done" and lane.has_lost_before(event):
            words = "returned from a call that it had started earlier. That result was recorded."
        elif event.event in ACCOUNTS:
            words = ACCOUNTS[event.event]
        else:
            continue
        told.add((event.epoch, event.event))
        yield t"At {format_time(event.time)}, {who} {words}"


def _name_holder(worker: str, epoch: int) -> Template:
    return t"<strong>{worker}</strong> (epoch {epoch})"
