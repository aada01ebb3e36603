"""The table of jobs in `leases status`. It never shortens a name, so that users can copy it."""

from collections.abc import Callable, Iterable, Iterator
from functools import lru_cache
from itertools import chain
from operator import itemgetter
from typing import Final

from leasekit.cli.display.activity import format_progress
from leasekit.cli.display.columns import (
    MIN_COLUMNS,
    format_duration,
    pad,
    screen_size,
    shorten,
    width_of,
)
from leasekit.queue.job_status import LEASED_STATES, WAITING_STATES, StatusRow
from leasekit.queue.status import Report
from leasekit.records.jobs.progress import parse_progress
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.util.text import escape_unprintable

Cells = tuple[str, str, str, str]  # the name, the queue, those of a fixed width, and the detail

HEADINGS: Final[Cells] = "name", "queue", "state       attempts  time left", "worker or error"
MAX_QUEUE_WIDTH: Final = 20  # on a terminal; a longer name shifts the rest of its row


def format_table(list_rows: Callable[[], Iterator[StatusRow]], report: Report) -> Iterator[str]:
    """Yield the headings, and then one line for each of the rows and each other waiting job."""
    names = chain(map(itemgetter(0), list_rows()), map(itemgetter(0), report.other_waiting))
    name_width = min(_measure_names(names), MIN_COLUMNS)
    queue_width = _measure_queues({queue for queue, _, _ in report.totals})
    yield _join(HEADINGS, name_width, queue_width)
    for row in list_rows():
        yield _join(_to_cells(row, report.now), name_width, queue_width)

    @lru_cache  # most rows differ only in their names
    def format_end(queue: str, attempts: int, due: int) -> str:
        seconds = (due - report.now) / 1000 if due > report.now else None
        return _join(("", queue, _format_fixed("waiting", attempts, seconds), ""), 0, queue_width)

    for name, queue, attempts, due in report.other_waiting:
        yield pad(escape_unprintable(name), name_width) + format_end(queue, attempts, due)


def fit_table(rows: list[StatusRow], now: int) -> Iterator[list[str]]:
    """Yield the lines of the headings, and then those of each job, for the terminal's width.

    A long name gets a line of its own. So do all workers and errors, unless they all fit.
    """
    columns = screen_size()[0]
    queue_width = 0  # the counts show the queue of a task
    if any(row.queue not in (None, DEFAULT_QUEUE) for row in rows if not row.task):
        queue_width = min(_measure_queues({row.queue for row in rows}), MAX_QUEUE_WIDTH)
    others_width = len(_join(("", "", HEADINGS[2], ""), 0, queue_width))
    name_width = min(_measure_names(row.name for row in rows), columns - others_width)
    all_cells = [HEADINGS, *(_to_cells(row, now) for row in rows)]
    room = columns - name_width - others_width - len("  ")
    has_room = all(width_of(detail) <= room for *_, detail in all_cells)
    for cells in all_cells:
        name, queue, fixed, detail = cells
        lines = [name] if width_of(name) > name_width else []
        start = "" if lines else name, queue, fixed, detail if has_room else ""
        lines.append(_join(start, name_width, queue_width))
        if detail and not has_room and cells is not HEADINGS:
            lines.append(shorten(f"  {detail}", columns))
        yield lines


def _measure_names(names: Iterable[str]) -> int:
    return max(map(width_of, map(escape_unprintable, chain([HEADINGS[0]], names))))


def _measure_queues(queues: set[str | None]) -> int:
    """Return the width of that column, or 0 if all jobs are in the default queue."""
    if queues <= {None, DEFAULT_QUEUE}:
        return 0
    return max(len(HEADINGS[1]), _measure_names(filter(None, queues)))


def _join(cells: Cells, name_width: int, queue_width: int) -> str:
    name, queue, fixed, detail = cells
    queue = f"{pad(escape_unprintable(queue), queue_width)}  " if queue_width else ""
    return f"{pad(name, name_width)}  {queue}{fixed}  {detail}".rstrip()


def _to_cells(row: StatusRow, now: int) -> Cells:
    attempts = "" if row.queue is None and row.state in ("held", "unknown") else row.attempts
    fixed = _format_fixed(row.state, attempts, row.seconds_left(now))
    detail = _describe_work(row, now) if row.state in LEASED_STATES else row.reason
    if row.state in WAITING_STATES and row.worker:
        detail = f"the lease of {row.worker} has expired"
    return escape_unprintable(row.name), row.queue or "", fixed, escape_unprintable(detail or "")


def _format_fixed(state: str, attempts: int | str, seconds_left: float | None) -> str:
    return f"{state:10}  {attempts:>8}  {format_duration(seconds_left):>9}"


def _describe_work(row: StatusRow, now: int) -> str:
    text = row.holder or ""
    if row.started_at:
        text += f" for {format_duration(max(0, now - row.started_at) / 1000)}"
    if progress := parse_progress(row.progress, row.epoch):
        text += f", {format_progress(progress)}"
    return text
