"""Write the message of a `Violation`: where the fault struck, what followed, and the remedy."""

import linecache
import operator
import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import takewhile
from typing import Final

from leasekit.errors import DEPARTURE_PREFIX
from leasekit.records.events.reader import Event
from leasekit.testing.schedule import Action, RunRecord
from leasekit.testing.tracing import Location, format_traceback
from leasekit.util.text import escape_unprintable

MAX_STATE_LENGTH: Final = 400  # characters
STATE_CONTEXT_LENGTH: Final = 80  # before the first difference between two long states
MAX_CELL_LENGTH: Final = 48
WITH_LINE: Final = re.compile(r"\s*(async )?with .*:\s*(#.*)?$")

ACTIONS: Final[Mapping[Action, str]] = {
    "paused": "is paused",
    "killed": "is killed",
    "expired": "its lease expires",
    "blocked": "waits for A",
    "resumed": "resumes",
    "hung": "hangs",
    "died": "dies",
}
EVENTS: Final = {
    "started": "claims the job: epoch {epoch}",
    "taken_over": "takes over: epoch {epoch}",
    "succeeded": "completes the job",
    "failed": "fails: {detail}",
    "requeued": "requeues the job: {detail}",
    "rejected": "cannot complete: stale epoch",
    "transaction_rejected": "is stopped by fence",
    "effect_started": "starts {step}",
    "effect_done": "records {step}",
    "effect_cleared": "withdraws {step}",
    "effect_unknown": "finds {step} unknown",
    "effect_rejected": "may not start {step}",
    "given_up": "gives up the job",
    "unknown": "leaves the job unknown",
}
STALE_WRITE_REMEDY: Final = """\
Remedy: a check of held.lost cannot prevent this. If the line
  writes a file, write to held.output instead;
  writes to a database, call fence first in the same transaction;
  calls a service, make the call with held.effect."""
DIFFERENCE_REMEDY: Final = """\
Remedy: B runs the handler from the start, and fence does not prevent that. If the handler
  writes to a database, call record_once in the transaction that writes the rows;
  calls a service, make the call with held.effect;
  writes a file, write the whole file to held.output.
If the difference is harmless, such as a generated ID, make observe leave it out."""
UNKNOWN_REMEDY: Final = """\
The job ended unknown, so its work can be incomplete. Make check accept that, or give held.effect
a check of its own, or repeat=True."""
UNFINISHED_REMEDY: Final = """\
Remedy: a worker must be able to continue from whatever an earlier one left behind, such as a lock
file or a row. Write files to held.output, and guard rows with fence and record_once."""
UNDISTURBED_ADVICE: Final = """\
If run_job succeeds with this handler: explore forks its workers, in an empty directory. They
cannot use the test's threads or connections. Connect in the handler, and create files in setup.
If the job is meant to end in Retry or GiveUp, pass that class as expect."""


def describe_stale_write(run: RunRecord, runs: Sequence[RunRecord]) -> str:
    """Report that A changed the state after B had completed the job."""
    return _join(
        "Stale write: worker A changed the state after worker B had completed the job.",
        _describe_place(run, runs, is_cause_earlier=False),
        _timeline(run),
        _compare(run.states[0], run.states[1], "as B left it", "after A resumed"),
        STALE_WRITE_REMEDY,
    )


def describe_difference(run: RunRecord, runs: Sequence[RunRecord], expected: object) -> str:
    """Report that the job is done, but not as in an undisturbed run."""
    ending = f"ended in {run.expect.__name__}" if run.expect else "is done"
    return _join(
        f"Repeated or lost work: the job {ending}, but the state differs from an undisturbed run.",
        _describe_place(run, runs, is_cause_earlier=True),
        _timeline(run),
        _compare(expected, run.states[-1], "undisturbed", f"after the {run.fault}"),
        DIFFERENCE_REMEDY,
    )


def describe_failure(run: RunRecord, runs: Sequence[RunRecord] = ()) -> str:
    """Report that the job did not end, or that `observe` or `check` raised an exception."""
    has_fault = bool(run.stack)
    when = f"after a {run.fault}" if has_fault else "without any fault"
    place = _describe_place(run, runs, is_cause_earlier=True) if has_fault else ""
    if run.error and not run.problem:
        state = f"State: {shorten(repr(run.states[-1]))}" if run.states else ""
        remedy = UNKNOWN_REMEDY if run.job_state == "unknown" else DIFFERENCE_REMEDY
        return _join(
            f"Failed check: {when}, check or observe rejected the state.",
            place,
            _timeline(run),
            state,
            format_traceback(run.error),
            remedy if has_fault else "",
        )
    state = run.job_state if run.job_state in ("unknown", "given up") else "still not done"
    if run.expect and not run.problem:
        heading = f"Unexpected ending: {when}, the job did not end in {run.expect.__name__}."
        return _join(heading, place, _timeline(run), run.finished.error)
    return _join(
        f"Unfinished job: {when}, {run.problem or f'the job is {state}'}.",
        place,
        _timeline(run),
        "" if run.problem else run.finished.error,
        "" if has_departed(run) else UNFINISHED_REMEDY if has_fault else UNDISTURBED_ADVICE,
    )


def has_departed(run: RunRecord) -> bool:
    """Return whether the replay rule has given the job up. Its error has the remedy."""
    return run.job_state == "given up" and DEPARTURE_PREFIX in run.finished.error


def shorten(text: str, start: int = 0, length: int = MAX_STATE_LENGTH) -> str:
    """Return a part of `text`, and mark what is missing."""
    end = start + length
    return f"{'...' if start else ''}{text[start:end]}{'...' if len(text) > end else ''}"


def _join(*paragraphs: str) -> str:
    lines = "\n\n".join(filter(None, paragraphs)).split("\n")
    return "\n".join(map(escape_unprintable, lines))


def _describe_place(run: RunRecord, runs: Sequence[RunRecord], *, is_cause_earlier: bool) -> str:
    """Show the line that A was about to run or, if that is more telling, the one before it."""
    subject = f"A was {'paused' if run.fault == 'pause' else 'killed'}"
    kind = run.point.kind if run.point else "line"
    if kind == "effect":
        return _format_stack(f"{subject} as this function returned to held.effect:", run.stack)
    if is_cause_earlier or kind == "return":
        position = next(index for index, other in enumerate(runs) if other is run)
        earlier = [other for other in runs[:position] if other.stack and other.point != run.point]
        if earlier:
            when = "when the handler had returned, after" if kind == "return" else "after"
            return _format_stack(f"{subject} {when} {_name_line(earlier[-1])}:", earlier[-1].stack)
    when = "when this handler had returned" if kind == "return" else f"before {_name_line(run)}"
    return _format_stack(f"{subject} {when}:", run.stack)


def _name_line(run: RunRecord) -> str:
    """Python visits a `with` line again to leave the block, which can commit or flush."""
    file, line, _ = run.stack[-1]
    if run.point and run.point.visit % 2 == 0 and WITH_LINE.match(linecache.getline(file, line)):
        return "the end of this block"
    return "this line"


def _format_stack(heading: str, stack: Iterable[Location]) -> str:
    lines = [heading]
    for file, line, function in stack:
        shown = file.removeprefix(os.getcwd() + os.sep)
        lines.append(f'  File "{shown}", line {line}, in {function}')
        if source := linecache.getline(file, line).strip():
            lines.append(f"    {source}")
    return "\n".join(lines)


def _timeline(run: RunRecord) -> str:
    """Return one row for each step, in the column of its worker."""
    rows = [(worker, _describe_step(what)) for worker, what in run.timeline]
    width = max((len(text) for worker, text in rows if worker == "A"), default=1) + 2
    heading = f"  {'A':{width}}B" if run.stack else "  A"
    lines = (f"  {'' if worker == 'A' else ' ' * width}{text}" for worker, text in rows)
    return "\n".join([heading, *lines])


def _describe_step(what: Action | Event) -> str:
    if isinstance(what, str):
        return ACTIONS[what]
    step = re.split(r", attempt \d+$| was not called: ", what.detail)[0]
    template = EVENTS.get(what.event, what.event)
    text = template.format(epoch=what.epoch, detail=what.detail, step=step)
    return shorten(escape_unprintable(text), length=MAX_CELL_LENGTH)


def _compare(expected: object, actual: object, expected_label: str, actual_label: str) -> str:
    """Show two states or, if they are long, the parts around their first difference."""
    texts = repr(expected), repr(actual)
    start = 0
    if max(map(len, texts)) > MAX_STATE_LENGTH:
        if isinstance(expected, dict) and isinstance(actual, dict):
            texts = (
                repr(dict(_differing(expected, actual))),
                repr(dict(_differing(actual, expected))),
            )
        common_length = sum(takewhile(bool, map(operator.eq, *texts, strict=False)))
        start = max(0, common_length - STATE_CONTEXT_LENGTH)
    labels = f"Expected ({expected_label}):", f"Actual ({actual_label}):"
    width = max(map(len, labels))
    pairs = zip(labels, texts, strict=True)
    return "\n".join(f"{label:{width}} {shorten(text, start)}" for label, text in pairs)


def _differing(
    state: dict[object, object], other: dict[object, object]
) -> Iterator[tuple[object, object]]:
    return ((key, value) for key, value in state.items() if key not in other or other[key] != value)
