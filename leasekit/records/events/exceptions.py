"""Describe the exceptions of failed attempts: in one line with their causes, and as a traceback."""

import os
from collections.abc import Iterator
from typing import Final
lazy import traceback

import leasekit.errors
from leasekit.util.redaction import redact_credentials
from leasekit.util.text import storable_text
from leases import raise_if_interrupt

MAX_CAUSES: Final = 3  # in one line: the nearest ones, and the original one
MAX_TRACEBACK_LENGTH: Final = 4000  # characters
MAX_ENTRY_LENGTH: Final = 1000  # of one frame or message in a traceback
OMISSION: Final = "  ...\n"
_OWN_FRAME: Final = f'File "{os.path.dirname(leasekit.errors.__file__)}{os.sep}'


def describe_exception(error: BaseException, summary: str = "") -> str:
    """Return an exception's type and message, or else `summary`, followed by its causes."""
    text = summary or _format_message(error)
    causes = _list_causes(error)
    del causes[MAX_CAUSES - 1 : -1]
    for relation, cause in causes:
        description = _format_message(cause)
        if description.partition(": ")[2] not in text or ": " not in description:
            text += f"; {relation} {description}"
    return text


def name_type(error: BaseException) -> str:
    """Return the name of an exception's type, after that of its module unless it is built in."""
    kind = type(error)
    name = f"{kind.__module__}.{kind.__qualname__}".removeprefix("builtins.")
    return name.encode("ascii", "backslashreplace").decode()  # which any database can store


def list_members(error: BaseException) -> tuple[BaseException, ...]:
    """Return the members of an exception group, and otherwise nothing."""
    return error.exceptions if isinstance(error, BaseExceptionGroup) else ()


def walk_exceptions(
    error: BaseException | None, *, includes_caught: bool = True
) -> Iterator[BaseException]:
    """Yield an exception, its causes and members, and optionally those that it has replaced."""
    pending, seen = [error], set()
    for each in pending:  # breadth first
        if isinstance(each, BaseException) and id(each) not in seen:
            seen.add(id(each))
            yield each
            caught = each.__context__ if includes_caught else None
            pending += each.__cause__, caught, *list_members(each)


def quotes_secret(error: BaseException) -> bool:
    """Return whether the message of an exception, or of a cause, has a secret.

    A row's values do not count, or an error tracker would get no exception for any SQL error.
    """
    return any(
        redact_credentials(each) != each for each in map(_format_message, walk_exceptions(error))
    )


def _list_causes(error: BaseException) -> list[tuple[str, BaseException]]:
    """Follow the chain that Python prints, and the first member of an exception group."""
    causes: list[tuple[str, BaseException]] = []
    seen = {id(error)}
    while True:
        if members := list_members(error):
            relation, error = "caused by", members[0]
        elif error.__cause__ is not None:
            relation, error = "caused by", error.__cause__
        elif error.__context__ is not None and not error.__suppress_context__:
            relation, error = "while handling", error.__context__
        if id(error) in seen:
            return causes
        seen.add(id(error))
        causes.append((relation, error))


def _format_message(error: BaseException) -> str:
    try:
        return " ".join("".join(traceback.format_exception_only(error)).split())
    except Exception as failure:  # from its `__getattr__`, which an SDK may forward to a response
        raise_if_interrupt(failure)
        return type(error).__qualname__


def format_traceback(error: BaseException | None) -> str:
    """Return a traceback without passwords and this package's frames, and of bounded length.

    It is empty unless the exception passed through other code. A long one loses its middle, because
    the original cause is at the start and the final exception at the end.
    """
    if error is None:
        return ""
    try:
        entries = traceback.format_exception(error)
    except Exception as failure:  # as in `_format_message`
        raise_if_interrupt(failure)
        return ""
    entries = [entry for entry in entries if not entry.lstrip(" |").startswith(_OWN_FRAME)]
    if not any(entry.lstrip(" |").startswith('File "') for entry in entries):
        return ""
    entries = [storable_text(entry.rstrip("\n"), MAX_ENTRY_LENGTH) + "\n" for entry in entries]
    if sum(map(len, entries)) > MAX_TRACEBACK_LENGTH:
        half = (MAX_TRACEBACK_LENGTH - len(OMISSION)) // 2
        entries = [*_take(entries, half), OMISSION, *_take(entries[::-1], half)[::-1]]
    return "".join(entries).rstrip("\n")


def _take(entries: list[str], length: int) -> list[str]:
    """Return the first entries that together have at most that length."""
    for count, entry in enumerate(entries):
        length -= len(entry)
        if length < 0:
            return entries[:count]
    return entries
