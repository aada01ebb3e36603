"""Read what `status` reports only for a given name: its payload, result, steps and history."""

from collections.abc import Container, Iterable, Sequence
from itertools import batched
from typing import Any, Final, NamedTuple

from leasekit.backends.base import Backend, Query, Row, with_list
from leasekit.backends.retry import suppress_refusal
from leasekit.errors import JobFailed, JobUnfinished, ResultUnavailable
from leasekit.queue.results import parse_result
from leasekit.records.events import sql as event_sql
from leasekit.records.events.reader import Event, has_history, parse_event, real_path
from leasekit.records.jobs import report_sql, values
from leasekit.records.steps.model import Effect
from leasekit.records.steps.step_order import StepOrder
from leasekit.records.steps.store import parse_effect
from leases import raise_if_interrupt

MAX_DISCARDABLE: Final = 3  # parallel agents can have got a reply after the rejected one
PAGE_SIZE: Final = 32  # names for one snapshot; each can have a payload and a result of 1 MiB
HISTORY: Final = (
    event_sql.GET_FIRST_ERROR,
    event_sql.GET_LAST_ERROR,
    event_sql.GET_OUTCOME,
    event_sql.LIST_RECENT,
)


class _StepFields(NamedTuple):
    step: str
    key: str
    state: str
    attempt: int
    result: Any
    error: str | None
    repeat: bool
    supplied: bool


class StepStatus(_StepFields):
    """One entry of `Details.steps`: a step of `Held.effect` that was started. A named tuple.

    Attributes:
        step: Name of the step.
        key: The key that the step's function received.
        state: `"done"` if it took effect, `"open"` if its call is running or has no known outcome,
            or `"cleared"` if it can be called again.
        attempt: The number of its latest call, from 1, which `resolve` requires.
        result: The recorded result, decoded from JSON, or `None`.
        error: How its latest call failed, or why its result was not stored. Otherwise `None`.
        repeat: Whether the step was last used with `repeat=True`, so that the work can call it
            again while it is open, and can finish without its result. The value becomes false if
            the step is left unfinished inside a tool, an effect or a LangGraph node whose result
            is recorded. A retry would not run that code again, so the work must not finish until
            the step is settled.
        supplied: Whether the result came from `resolve`, which can then correct it.
        conflict: Whether the latest attempt has called the step's tool or model with other
            arguments, and `resolve` has not accepted that. It is not part of the tuple.
        owed: Whether it is open although no call of it can have taken effect, because the work
            must still make that call. It is not part of the tuple either, nor are the next three.
        reply: Whether the result is a model's reply, which a client of `leasekit.agents` has
            compressed.
        discardable: Whether it is one of the latest three replies, and no call of a tool or an
            effect can be based on it, so that `resolve` accepts `again` while the work is not
            running or done.
        skipped: Whether the latest attempt has skipped it although the replay rule requires it,
            and `resolve` has not accepted that. Of several such steps, only the last is marked.
    """

    conflict: bool = False
    owed: bool = False
    reply: bool = False
    discardable: bool = False
    skipped: bool = False


class Details(NamedTuple):
    """The value of `Job.details`. A named tuple.

    The last four attributes come from the history. They omit what it has not recorded or no longer
    keeps, and everything before the name was last forgotten.

    Attributes:
        payload: The job's payload, or `None`.
        result: The job's result if it is done, or `None`.
        result_error: Why a job that is done has no result, or `None`.
        steps: A `StepStatus` for each effect, by the attempt that last called it and then by name.
        first_error: The first `Event` of an attempt that failed, timed out, was interrupted or was
            taken over, or `None`. For a recurring hold, the search starts after the success that
            precedes its latest run.
        last_error: The last such `Event`, or `None`.
        outcome: The `Event` that ended the latest attempt. `None` if there was no attempt, if it is
            running, or if its worker died.
        history: The last ten events, oldest first.
    """

    payload: Any = None
    result: Any = None
    result_error: str | None = None
    steps: tuple[StepStatus, ...] = ()
    first_error: Event | None = None
    last_error: Event | None = None
    outcome: Event | None = None
    history: tuple[Event, ...] = ()


class DetailsReader:
    """Reads the details of names without modifying the database."""

    def __init__(self, backend: Backend, *, has_queue: bool) -> None:
        self._backend = backend
        self._has_queue = has_queue
        self._has_history = has_history(backend)

    def read(self, names: Iterable[str], listed: Container[str]) -> dict[str, Details]:
        """Return the details of each name. One that is not listed can also be an edited file."""
        details: dict[str, Details] = {}
        for page in batched(names, PAGE_SIZE, strict=False):
            details |= zip(page, self._read_histories(page), strict=True)
            others = [name for name in page if name not in listed and not details[name].history]
            files = [self._backend.local_host + real_path(name) for name in others]
            details |= zip(others, self._read_histories(files), strict=True)
            if self._has_queue:
                self._add_records(page, details)
        return details

    def _add_records(self, names: Sequence[str], details: dict[str, Details]) -> None:
        list_steps, parameters = with_list(report_sql.LIST_STEPS, names)
        _, (jobs, step_rows) = self._backend.scan(
            with_list(report_sql.LIST_VALUES, names),
            (f"{list_steps} {report_sql.STEP_ORDER}", parameters),
        )
        for name, payload, *columns in jobs:
            with_payload = details[name]._replace(payload=decode_stored(payload))
            details[name] = self._with_result(with_payload, name, tuple(columns))
        steps: dict[str, list[Row]] = {}
        for row in step_rows:
            steps.setdefault(row[0], []).append(row[1:])
        for name, rows in steps.items():
            details[name] = details[name]._replace(steps=_parse_steps(rows))

    def _with_result(self, details: Details, name: str, row: Row) -> Details:
        try:
            return details._replace(result=parse_result(self._backend, name, [row]))
        except JobUnfinished, JobFailed:
            return details
        except ResultUnavailable as error:
            return details._replace(result_error=error.reason)
        except ValueError as error:
            raise_if_interrupt(error)
            return details._replace(result_error=str(error))

    def _read_histories(self, names: Sequence[str]) -> list[Details]:
        queries: list[Query] = [
            (f"{{frequent}} {each}", {"name": name}) for name in names for each in HISTORY
        ]
        if queries and self._has_history:
            with suppress_refusal():
                results = self._backend.read(*queries).results
                return list(map(_parse_history, batched(results, len(HISTORY), strict=True)))
            self._has_history = False
        return [Details()] * len(names)


def _parse_history(results: Sequence[list[Row]]) -> Details:
    *singles, recent = results
    first_error, last_error, outcome = (next(map(parse_event, rows), None) for rows in singles)
    history = tuple(map(parse_event, reversed(recent)))
    return Details(first_error=first_error, last_error=last_error, outcome=outcome, history=history)


def _parse_steps(rows: Iterable[Row]) -> tuple[StepStatus, ...]:
    statuses, bound = {}, {}
    for step, fence, *columns in rows:
        effect = parse_effect(columns)
        statuses[step], bound[step] = _describe_step(step, fence, effect), effect.as_bound_step()
    step_order = StepOrder(bound)
    replies = sorted((each.order(), step) for step, each in bound.items() if each.has_reply())
    for _, step in replies:
        statuses[step].reply = True
    for _, step in replies[-MAX_DISCARDABLE:]:
        statuses[step].discardable = step_order.find_later(bound[step]) is None
    return tuple(statuses.values())


def _describe_step(step: str, fence: int, effect: Effect) -> StepStatus:
    status = StepStatus(
        step=step,
        key=effect.key,
        state=effect.state,
        attempt=effect.attempt,
        result=decode_stored(effect.result),
        error=effect.result_error,
        repeat=bool(effect.may_repeat),
        supplied=effect.is_supplied(),
    )
    if effect.binding and effect.binding.conflict_epoch == fence and not effect.binding.accepts_any:
        status.conflict = True
    if (act := effect.act) and act.departure_epoch == fence and not act.is_accepted:
        status.skipped = effect.state == "done" or effect.has_open_call()
    status.owed = effect.lacks_call()
    return status


def decode_stored(text: str | None) -> Any:
    """Return a stored value, or its text if a manual change has made it invalid."""
    try:
        return values.decode("the value", text)
    except ValueError as error:
        raise_if_interrupt(error)
        return text
