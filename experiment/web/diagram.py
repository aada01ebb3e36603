"""Draw the README's diagram of a stale write, without and with fencing, as SVG.

The events come from `results.json`. All text is drawn on filled boxes, so that it is legible on
both light and dark backgrounds.
"""

from collections.abc import Iterator
from html import escape

from run_experiment import JsonObject

COLOR_A = "#8a4b00"
COLOR_B = "#1f57b8"
COLOR_ERROR = "#b0122b"
COLOR_NEUTRAL = "#6b675e"
COLOR_TITLE = "#3a3833"
TITLES = {
    "unfenced": (
        "Lease only: a paused worker silently overwrites newer data",
        "A lease is a lock that expires. Time runs from left to right.",
    ),
    "fenced": (
        "Lease with a fencing token: the storage rejects the stale write",
        "Each new lease gets a higher token, and the storage checks it on every write.",
    ),
}
DESCRIPTION = (
    "Two timelines. In both, worker A acquires a lease and is paused until the lease has expired."
    " Worker B takes over, writes its result and marks the job done. Then A resumes and writes."
    " With a lease only, A overwrites B's result. With fencing tokens, the storage rejects A's"
    " write because A's token is lower than B's."
)
EDGES = (130, 310, 490, 650, 780, 1000)  # the left edge of each call's column, then the right edge
CALL_COUNT = 5  # A's claim, B's three calls and A's write
ROW_COUNT = 4  # the title, A, B and the storage
BOX_HEIGHT = 66
GAP = 6
SCENARIO_HEIGHT = 312
LINE_HEIGHT = 27
BASELINE_OFFSET = 7


def draw_diagram(results: JsonObject) -> str:
    """Return the SVG diagram of the `unfenced` and `fenced` scenarios in the given results."""
    height = SCENARIO_HEIGHT + ROW_COUNT * (BOX_HEIGHT + GAP) - GAP
    size = f'viewBox="0 0 {EDGES[-1]} {height}"'
    lines = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img" aria-labelledby="told"',
        '  font-family="system-ui, sans-serif" font-size="22" fill="#fff">',
        f'<title id="told">{escape(DESCRIPTION)}</title>',
    ]
    for index, name in enumerate(TITLES):
        lines += draw_scenario(name, results["scenarios"][name]["events"], index * SCENARIO_HEIGHT)
    lines.append("</svg>\n")
    return "\n".join(lines)


def draw_scenario(name: str, events: list[JsonObject], top: int) -> Iterator[str]:
    """Draw one scenario, from A's claim to its stale write."""
    title_y, a_y, b_y, storage_y = (top + row * (BOX_HEIGHT + GAP) for row in range(ROW_COUNT))
    calls = events[:CALL_COUNT]
    fenced = name == "fenced"
    yield draw_box(0, EDGES[-1], title_y, COLOR_TITLE, *TITLES[name], heading=True)
    yield draw_box(0, EDGES[0] - GAP, a_y, COLOR_A, "Worker A")
    yield draw_box(0, EDGES[0] - GAP, b_y, COLOR_B, "Worker B")
    yield draw_box(0, EDGES[0] - GAP, storage_y, COLOR_NEUTRAL, "Storage")
    left, right = column_span(1, CALL_COUNT - 1)
    yield draw_box(left, right, a_y, COLOR_NEUTRAL, "is paused, and its lease expires")

    for column, event in enumerate(calls):
        left, right = column_span(column, column + 1)
        if event["actor"] == "A":
            color = COLOR_ERROR if event["answer"] == "written" else COLOR_A
            yield draw_box(left, right, a_y, color, *call_label(event, fenced))
        else:
            yield draw_box(left, right, b_y, COLOR_B, *call_label(event, fenced))

    writes = [column for column, event in enumerate(calls) if event["call"] == "write"]
    fence = calls[writes[0]]["arguments"].get("epoch")
    for column, next_write in zip(writes, [*writes[1:], CALL_COUNT], strict=True):
        event = calls[column]
        color = COLOR_B
        if event["answer"] == "stale":
            lines = [f"rejects A ({event['arguments']['epoch']} < {fence}),", "keeps B's result"]
        elif event["actor"] == "A":
            color = COLOR_ERROR
            lines = ["accepts A's write:", "B's result is lost"]
        else:
            lines = ["stores B's result"]
            if fenced:
                lines.append(f"and token {fence}")
        left, right = column_span(column, next_write)
        yield draw_box(left, right, storage_y, color, *lines)


def column_span(start: int, stop: int) -> tuple[int, int]:
    """Return the left and right edges of a box that covers the columns in `range(start, stop)`."""
    gap = GAP if stop < CALL_COUNT else 0
    return EDGES[start], EDGES[stop] - gap


def call_label(event: JsonObject, show_token: bool) -> tuple[str, str]:
    """Return the two-line label of a worker's call, with its token if `show_token` is true."""
    is_a = event["actor"] == "A"
    if event["call"] == "claim":
        detail = f"with token {event['answer']['epoch']}" if show_token else "the lease"
        if is_a:
            return "acquires lease", detail if show_token else "on a job"
        return "takes over", detail
    if event["call"] == "write":
        action = "resumes, writes" if is_a else "writes"
        if show_token:
            return action, f"with token {event['arguments']['epoch']}"
        return action, "its stale result" if is_a else "its result"
    return "marks", "job done"


def draw_box(
    left: int, right: int, top: int, color: str, *lines: str, heading: bool = False
) -> str:
    """Draw a box with centered lines of text. `heading` makes the first line bold."""
    bounds = f'x="{left}" y="{top}" width="{right - left}" height="{BOX_HEIGHT}"'
    elements = [f'<rect {bounds} rx="8" fill="{color}"/>']
    baseline = top + (BOX_HEIGHT - LINE_HEIGHT * (len(lines) - 1)) / 2 + BASELINE_OFFSET
    for index, line in enumerate(lines):
        position = f'x="{(left + right) / 2:g}" y="{baseline + index * LINE_HEIGHT:g}"'
        font = ' font-size="25" font-weight="600"' if heading and index == 0 else ""
        elements.append(f'<text {position} text-anchor="middle"{font}>{escape(line)}</text>')
    return "".join(elements)
