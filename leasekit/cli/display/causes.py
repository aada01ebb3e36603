"""Group the jobs that failed for the same reason, and suggest the commands that repair them."""

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from leasekit.errors import CONFLICT_PREFIX, DEPARTURE_PREFIX
from leasekit.queue.job_status import WAITING_STATES, Job, UnknownEffect
from leasekit.queue.status import Report
from leasekit.util.shell import format_command, quote
lazy from leasekit.records.jobs.values import REPR_SEPARATOR
lazy from leasekit.records.steps.stored_format import digest

MAX_CAUSES: Final = 1000  # further ones are only counted
MAX_NAMES_LENGTH: Final = 200  # characters in one command, unless its first name is longer
MAX_FIRST_JOBS: Final = 20  # of a cause
MAX_COMPARED_LENGTH: Final = 500  # characters of a reason
KEYS_DIGEST_LENGTH: Final = 8  # hexadecimal digits
RETRYING: Final = "to be retried"  # in place of the states "waiting" and "free again"
DIFFERENT_ERRORS: Final = "their errors differ, so these jobs can need different answers"
IF_DONE: Final = "if it took effect"
IF_NOT_DONE: Final = "if it did not, and its worker is dead and no request is in flight"
TO_CONTINUE: Final = "to continue"
RESULT_HINT: Final = " (put its result after --done as JSON, if the job reads it)"
# A word with a digit is usually an ID, a time or a size, but a status tells two causes apart.
STATUS_OR_NUMBER: Final = re.compile(
    r"(?i)((?:status|errno|signal|code|error)\W{1,3}\d{1,5}\b|\b[45]\d\d\b(?![.-]\d))"
    r"|\b[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}\b|\b[^\W\d]*\d\w*"
)


class CauseKey(NamedTuple):
    """What the jobs of a cause have in common."""

    state: str
    pattern: str  # the reason, without the parts that differ between jobs
    step: str = ""  # that `resolve` must settle, if any
    attempt: int = 0  # of that step
    took_effect: bool = False  # if so, the step lacks only its result


@dataclass
class FailureCause:
    """The jobs that failed in one way."""

    key: CauseKey
    reason: str  # of the first job
    count: int = 0
    first_jobs: list[Job] = field(default_factory=list)
    names: list[str] = field(default_factory=list)  # the first ones, which fit in a command
    names_length: int = 0
    intents: dict[str, UnknownEffect] = field(default_factory=dict)  # of all jobs, by their names

    def add(self, job: Job) -> None:
        """Count a job."""
        self.count += 1
        if self.count <= MAX_FIRST_JOBS:
            self.first_jobs.append(job)
        if self.names_length <= MAX_NAMES_LENGTH:
            self.names_length += len(quote(job.name)) + 1
            if self.names_length <= MAX_NAMES_LENGTH or not self.names:
                self.names.append(job.name)
        self.intents.update((job.name, each) for each in job.effects if each.step == self.key.step)

    def heading(self) -> str:
        """Return the count, the state and the reason. The caller must escape control characters."""
        return f"{self.count:,} {self.key.state}: {self.reason}"

    def needs_only_retry(self) -> bool:
        """Return whether `retry` repairs the jobs, without a decision about any of their steps."""
        needs_review = self.reason.startswith((CONFLICT_PREFIX, DEPARTURE_PREFIX))
        return self.key.state == "given up" and not (self.key.step or needs_review)

    def has_different_errors(self) -> bool:
        """Return whether the calls of an open step have failed in ways that the pattern masks."""
        errors = {
            _mask_name((intent.error or "").replace(intent.key, "#"), name)
            for name, intent in self.intents.items()
        }
        return len(errors) > 1


def find_causes(report: Report) -> tuple[list[FailureCause], int]:
    """Return the causes, the most frequent first, and the number of failures that they omit."""
    causes: dict[CauseKey, FailureCause] = {}
    omitted_count = 0
    for job in report.failed_jobs():
        for key, reason in list_causes(report, job):
            if key not in causes and len(causes) < MAX_CAUSES:
                causes[key] = FailureCause(key, reason)
            if key in causes:
                causes[key].add(job)
            else:
                omitted_count += 1
    ranked = sorted(causes.values(), key=lambda cause: (cause.key.state == RETRYING, -cause.count))
    return ranked, omitted_count


def list_causes(report: Report, job: Job) -> Iterator[tuple[CauseKey, str]]:
    """Yield the key and the reason of each of a job's causes. Each open intent is one."""
    state = RETRYING if job.state in WAITING_STATES else job.state
    for effect in job.effects:
        failure = f"failed with {effect.error}" if effect.error else "did not return"
        reason = f"step {effect.step!r} {failure}"
        yield CauseKey(state, _to_pattern(reason, job.name), effect.step, effect.attempt), reason
    if job.effects or not job.reason:
        return
    for step, attempt, error in report.missing_results.get(job.name, ()):
        if has_failed_without_result(job, step, error):
            problem = error.partition(REPR_SEPARATOR)[0]
            key = CauseKey(state, problem, step, attempt, took_effect=True)
            yield key, f"step {step!r} took effect, but {problem}"
            return
    yield CauseKey(state, _to_pattern(job.reason, job.name)), job.reason


def has_failed_without_result(job: Job, step: str, error: str) -> bool:
    """Return whether a step's missing result failed the job, whose handler can also catch that."""
    reason = job.reason or ""
    return repr(step) in reason and error.partition(REPR_SEPARATOR)[0] in reason


def _to_pattern(reason: str, name: str) -> str:
    text = _mask_name(reason.partition(REPR_SEPARATOR)[0], name)
    return STATUS_OR_NUMBER.sub(lambda match: match[1] or "#", text[:MAX_COMPARED_LENGTH])


def _mask_name(text: str, name: str) -> str:
    text = text.replace(repr(name), "#")
    return text if name.isdecimal() else _mask_word(text, name)  # it could be an exit status


def _mask_word(text: str, word: str) -> str:
    """Replace `word` unless it is part of a longer one. Compiling a pattern per job is slow."""
    start = text.find(word)
    while start >= 0:
        before, after = text[:start], text[start + len(word) :]
        if not (before[-1:].isalnum() or after[:1].isalnum()):
            text = f"{before}#{after}"
        start = text.find(word, start + 1)
    return text


def suggest_repair(
    cause: FailureCause, filters: Sequence[str], db: str | None
) -> list[tuple[str, str]]:
    """Return the commands for a cause, each after the condition under which to run it."""
    key, names = cause.key, cause.names
    is_partial = cause.count > len(names)
    selection = ["--same-reason", *filters]
    if key.step and is_partial and key.state == "unknown":
        selection += "--count", str(cause.count), "--keys", digest_keys(cause.intents.values())
        return suggest_resolve(names[:1], key.step, key.attempt, db, *selection, is_open=True)
    if key.step:
        suggestions = suggest_resolve(names, key.step, key.attempt, db, is_open=not key.took_effect)
        prefix = f"for the first {len(names)}, " if is_partial else ""
        return [(prefix + condition, command) for condition, command in suggestions]
    if key.state != "given up":
        return []
    if not cause.needs_only_retry():
        return [("", format_command("status", names, db=db))]
    if not is_partial:
        return [("", format_command("retry", names, db=db))]
    return [("", format_command("retry", names[:1], *selection, db=db))]


def digest_keys(intents: Iterable[UnknownEffect]) -> str:
    """Return the value of `resolve --keys`, which changes if one job takes another's place."""
    return digest(" ".join(sorted(each.key for each in intents)))[:KEYS_DIGEST_LENGTH]


def format_filters(queue: str | None, prefix: str | None) -> list[str]:
    """Return the words that pass those options of `leases status` on to a suggested command."""
    options = {"--queue": queue, "--prefix": prefix}
    return [f"{option}={value}" for option, value in options.items() if value is not None]


def suggest_resolve(
    names: Sequence[str], step: str, attempt: int, db: str | None, *selection: str, is_open: bool
) -> list[tuple[str, str]]:
    """Like `suggest_repair`, for a step that has an open intent or lacks its result.

    `selection` has the options that select further jobs.
    """

    def resolve(decision: str) -> str:
        options = "--attempt", str(attempt), *selection, decision
        return format_command("resolve", [*names, step], *options, db=db)

    if len(names) > 1 or selection:
        done = "if all took effect, and their jobs can do without the results"
        again = "if none did, and their workers are dead and no request is in flight"
        missing = "if the jobs can do without the results (or see `leases status NAME`)"
    else:
        done, again, missing = IF_DONE + RESULT_HINT, IF_NOT_DONE, TO_CONTINUE + RESULT_HINT
    if is_open:
        return [(done, resolve("--done")), (again, resolve("--again"))]
    return [(missing, resolve("--done"))]


def format_suggestions(suggestions: Sequence[tuple[str, str]]) -> Iterator[str]:
    """Yield indented lines, with each command on a line of its own."""
    for condition, command in suggestions:
        if condition:
            yield f"  {condition}:"
        yield f"    {command}"
