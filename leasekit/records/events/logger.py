"""Pass events to the `leasekit` logger or, in the `leases` command, to its own listener."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import cache
from typing import Final
lazy import logging

from leasekit.records.events.exceptions import quotes_secret
from leasekit.records.events.model import WARNING_KINDS, NewEvent
from leasekit.util.redaction import redact_message
from leasekit.util.text import escape_unprintable
from leases import suppress_errors

INFO: Final = 20  # as in `logging`
WARNING: Final = 30

Listener = Callable[[NewEvent], None]
_listeners: Final[list[tuple[Listener, bool]]] = []  # the last one applies; see `redirect_events`


def log_event(event: NewEvent, warning: str = "", error: BaseException | None = None) -> None:
    """Log an event. A `warning` replaces its message, and raises its level to WARNING."""
    if _listeners:
        listener, keeps_logger = _listeners[-1]
        listener(event)
        if not keeps_logger:
            return
    level = WARNING if warning or event.kind in WARNING_KINDS else INFO
    if level == INFO and "logging" not in sys.modules:  # nothing can have enabled that level
        return
    logger = get_logger()
    if not logger.isEnabledFor(level):
        return
    detail = event.clean_detail()
    fields = {  # `LogRecord.name` is the name of the logger
        "lease_name": event.name,
        "lease_epoch": event.epoch,
        "lease_worker": event.worker,
        "lease_event": event.kind,
        "lease_detail": detail,
    }
    summary = f"{event.name!r}, epoch {event.epoch}: {event.kind}"
    message = warning or (f"{summary} ({detail})" if detail else summary)
    message = escape_unprintable(message)
    logger.log(level, "%s", message, exc_info=error, extra=fields)


@contextmanager
def redirect_events(listener: Listener, *, keeps_logger: bool = False) -> Iterator[None]:
    """Pass the events of all threads to `listener`, instead of the logger or beside it."""
    _listeners.append((listener, keeps_logger))
    try:
        yield
    finally:
        _listeners.pop()


@cache
def warn_once(message: str, *args: str) -> None:
    """Log a warning, unless this process has logged the same one."""
    get_logger().warning(message, *args)


@cache
def get_logger() -> logging.Logger:
    """Return the `leasekit` logger."""
    logger = logging.getLogger("leasekit")
    logger.addFilter(_redact)
    return logger


def _redact(record: logging.LogRecord) -> bool:
    """Hide the secrets in a record. A handler can print `exc_info`, so that may have to go."""
    message = record.getMessage()
    if record.exc_info and (error := record.exc_info[1]):
        with suppress_errors(Exception):  # from its `__getattr__`; the handler reports that
            record.exc_text = redact_message(logging.Formatter().formatException(record.exc_info))
        if quotes_secret(error):
            message = f"{message}\n{record.exc_text}"
            record.exc_info = record.exc_text = None
    if (redacted := redact_message(message)) != record.getMessage():
        record.msg, record.args = "%s", (redacted,)
    return True
