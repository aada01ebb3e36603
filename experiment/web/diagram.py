"""Draw the README's diagram of a stale write, without and with fencing, as SVG.

The events come from `results.json`. All text is drawn on filled boxes, so that it is legible on
both light and dark backgrounds.
"""

from __future__ import annotations

from collections.abc import Iterator
from html import escape

from run_experiment import Document

COLOR_A, COLOR_B, COLOR_ERROR, COLOR_NEUTRAL, COLOR_TITLE = (
    "#8a4b00",
    "#1f57b8",
    "#b0122b",
    "#6b675e",
    "#3a3833",
)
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
LANES = {"Worker A": COLOR_A, "Worker B": COLOR_B, "Storage": COLOR_NEUTRAL}
EDGES = (130, 310, 490, 650, 780, 1000)  # the left edge of each call's column, then the right edge
BOX_HEIGHT, GAP, SCENARIO_HEIGHT = 66, 6, 312
LINE_HEIGHT, BASELINE_OFFSET = 27, 7


def draw_diagram(archive: Document) -> str:
    """Return the SVG diagram of the `unfenced` and `fenced` scenarios in the given results."""
    drawn = [
        piece
        for place, name in enumerate(TITLES)
        for piece in draw_scenario(
            name, archive["scenarios"][name]["events"], place * SCENARIO_HEIGHT
        )
    ]
    size = f'viewBox="0 0 1000 {SCENARIO_HEIGHT + 4 * BOX_HEIGHT + 3 * GAP}"'
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" {size} role="img" aria-labelledby="told"',
            '  font-family="system-ui, sans-serif" font-size="22" fill="#fff">',
            f'<title id="told">{escape(DESCRIPTION)}</title>',
            *drawn,
            "</svg>\n",
        ]
    )


def draw_scenario(name: str, events: list[Document], top: int) -> Iterator[str]:
    """Draw one scenario, from A's claim to its stale write."""
    rows = [top + row * (BOX_HEIGHT + GAP) for row in range(4)]
    calls = events[:5]  # A's claim, B's three calls, A's write
    fenced = name == "fenced"
    yield draw_box(0, EDGES[-1], rows[0], COLOR_TITLE, *TITLES[name], heading=True)
    for row, (label, color) in zip(rows[1:], LANES.items(), strict=True):
        yield draw_box(0, EDGES[0] - GAP, row, color, label)
    yield draw_box(
        EDGES[1], EDGES[4] - GAP, rows[1], COLOR_NEUTRAL, "is paused, and its lease expires"
    )
    for place, event in enumerate(calls):
        is_a = event["actor"] == "A"
        harm = is_a and event["answer"] == "written"
        color = COLOR_ERROR if harm else COLOR_A if is_a else COLOR_B
        row, end = rows[1 if is_a else 2], EDGES[place + 1] - GAP * (place < 4)
        yield draw_box(EDGES[place], end, row, color, *call_label(event, fenced))
    writes = [place for place, event in enumerate(calls) if event["call"] == "write"]
    fence = calls[writes[0]]["arguments"].get("epoch")
    for place, until in zip(writes, [*writes[1:], 5], strict=True):
        event = calls[place]
        if event["answer"] == "stale":
            epoch = event["arguments"]["epoch"]
            color, lines = COLOR_B, [f"rejects A ({epoch} < {fence}),", "keeps B's result"]
        elif event["actor"] == "A":
            color, lines = COLOR_ERROR, ["accepts A's write:", "B's result is lost"]
        else:
            color, lines = COLOR_B, ["stores B's result"]
            if fenced:
                lines.append(f"and token {fence}")
        yield draw_box(EDGES[place], EDGES[until] - GAP * (until < 5), rows[3], color, *lines)


def call_label(event: Document, numbered: bool) -> tuple[str, str]:
    """Return the two-line label of a worker's call, with its token if `numbered` is true."""
    is_a = event["actor"] == "A"
    if event["call"] == "claim":
        detail = f"with token {event['answer']['epoch']}" if numbered else "the lease"
        if is_a:
            return "acquires lease", detail if numbered else "on a job"
        return "takes over", detail
    if event["call"] == "write":
        action = "resumes, writes" if is_a else "writes"
        if numbered:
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
