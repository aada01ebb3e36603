"""Store the exception of a refused tool call, so that a replay leads the framework the same way."""

from collections.abc import Iterable, Iterator
from typing import Any

from leasekit.errors import GiveUp, NotPerformed, Retry
from leasekit.holds.calls import ORIGIN_ATTRIBUTE
from leasekit.records.jobs import values
from leasekit.records.steps.stored_format import Digests, Refusal
from leasekit.util.text import storable_text
from leases import suppress_errors


def describe(error: Exception, arguments: Digests) -> Refusal:
    """Return what to store. Like any stored error, its strings are redacted and truncated."""
    state = None
    # A step that has taken effect would otherwise postpone its job, or give it up, for good.
    if not isinstance(error, (Retry, GiveUp)) and all(map(_is_storable, error.args)):
        attributes = {k: _to_stored(v) for k, v in vars(error).items() if _is_storable(v)}
        attributes.pop(ORIGIN_ATTRIBUTE, None)
        state = [list(map(_to_stored, error.args)), attributes]
    return Refusal(arguments, _name_of(type(error)), _to_stored(message_of(error)), state)


def message_of(error: Exception) -> str:
    """Return an exception's text, or nothing if its `__str__` is faulty."""
    with suppress_errors(Exception):
        return str(error)
    return ""


def rebuild(refusal: Refusal, listed: Iterable[type[Exception]]) -> Exception:
    """Return an exception of the original type if that is possible, and otherwise NotPerformed."""
    for kind in _with_subclasses(listed):
        if refusal.state and _name_of(kind) == refusal.type_name:
            args, attributes = refusal.state
            with suppress_errors(Exception):
                error = kind.__new__(kind, *args)  # its constructor can have other parameters
                error.args = tuple(args)
                vars(error).update(attributes)
                str(error)  # which fails if it needs an attribute that was not stored
                return error
    return NotPerformed(refusal.message)


def _is_storable(value: object) -> bool:
    if isinstance(value, str):
        return True
    text, error = values.to_result(value)
    return error is None and _to_stored(text) == text


def _to_stored(value: Any) -> Any:
    return storable_text(value, is_replayed=True) if isinstance(value, str) else value


def _name_of(kind: type[Exception]) -> str:
    return f"{kind.__module__}.{kind.__qualname__}"


def _with_subclasses(kinds: Iterable[type[Exception]]) -> Iterator[type[Exception]]:
    for kind in kinds:
        yield kind
        yield from _with_subclasses(kind.__subclasses__())
