"""The table of jobs in `leases status`. It never shortens a name, so that users can copy it."""

from collections.abc import Callable, Iterator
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
from leasekit.queue.job_status import LEASED_STATES, StatusRow
from leasekit.records.jobs.progress import parse_progress
from leasekit.records.schema import DEFAULT_QUEUE
from leasekit.util.text import escape_unprintable

Cells = tuple[str, str, str, str]  # the name, the queue, those of a fixed width, and the detail

HEADINGS: Final[Cells] = "name", "queue", "state       attempts  time left", "worker or error"
MAX_QUEUE_WIDTH: Final = 20  # on a terminal; a longer name shifts the rest of its row


def format_table(list_rows: Callable[[], Iterator[StatusRow]], now: int) -> Iterator[str]:
    """Yield the headings, and then one line for each job."""
    name_width, queue_width = _measure(list_rows())
    name_width = min(name_width, MIN_COLUMNS)
    yield _join(HEADINGS, name_width, queue_width)
    for row in list_rows():
        yield _join(_to_cells(row, now), name_width, queue_width)


def fit_table(rows: list[StatusRow], now: int) -> Iterator[list[str]]:
    """Yield the lines of the headings, and then those of each job, for the terminal's width.

    A long name gets a line of its own. So do all workers and errors, unless they all fit.
    """
    columns = screen_size()[0]
    # The counts show the queue of a task.
    name_width, queue_width = _measure(
        row._replace(queue=None) if row.task else row for row in rows
    )
    queue_width = min(queue_width, MAX_QUEUE_WIDTH)
    others_width = len(_join(("", "", HEADINGS[2], ""), 0, queue_width))
    name_width = min(name_width, columns - others_width)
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


def _measure(rows: Iterator[StatusRow]) -> tuple[int, int]:
    """Return the widths of the names and of the queues. That is 0 if all are in the default one."""
    name_width, queues = len(HEADINGS[0]), set[str | None]()
    for row in rows:
        name_width = max(name_width, width_of(escape_unprintable(row.name)))
        queues.add(row.queue)
    if queues <= {None, DEFAULT_QUEUE}:
        return name_width, 0
    names = (escape_unprintable(queue or "") for queue in (*queues, HEADINGS[1]))
    return name_width, max(map(width_of, names))


def _join(cells: Cells, name_width: int, queue_width: int) -> str:
    name, queue, fixed, detail = cells
    queue = f"{pad(escape_unprintable(queue), queue_width)}  " if queue_width else ""
    return f"{pad(name, name_width)}  {queue}{fixed}  {detail}".rstrip()


def _to_cells(row: StatusRow, now: int) -> Cells:
    attempts = "" if row.queue is None and row.state in ("held", "unknown") else row.attempts
    fixed = f"{row.state:10}  {attempts:>8}  {format_duration(row.seconds_left(now)):>9}"
    detail = _describe_work(row, now) if row.state in LEASED_STATES else row.reason
    return escape_unprintable(row.name), row.queue or "", fixed, escape_unprintable(detail or "")


def _describe_work(row: StatusRow, now: int) -> str:
    text = row.holder or ""
    if row.started_at:
        text += f" for {format_duration(max(0, now - row.started_at) / 1000)}"
    if progress := parse_progress(row.progress, row.epoch):
        text += f", {format_progress(progress)}"
    return text
