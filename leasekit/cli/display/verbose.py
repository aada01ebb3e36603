"""Format events, and print those of this process to standard error for the -v option."""

import argparse
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from datetime import date, datetime
from typing import Final

from leasekit.cli.display.messages import print_message
from leasekit.records.events.logger import redirect_events
from leasekit.records.events.model import NewEvent

KIND_WIDTH: Final = len("taken_over")


class _VerboseAction(argparse.Action):
    is_enabled = False

    def __call__(self, *arguments: object, **options: object) -> None:
        _VerboseAction.is_enabled = True


def add_verbose_option(parser: argparse.ArgumentParser) -> None:
    """Add -v to a subcommand that can record events."""
    parser.add_argument(
        "-v",
        "--verbose",
        action=_VerboseAction,
        nargs=0,
        help="print each event, as `leases log` would show it",
    )


@contextmanager
def printing_events() -> Iterator[None]:
    """Keep events from the logger while a subcommand runs, and print them if it is given -v."""
    _VerboseAction.is_enabled = False
    with redirect_events(_print_event):
        yield


def logging_events() -> AbstractContextManager[None]:
    """Inside `printing_events`, pass the events to the logger too, for an application's sake."""
    return redirect_events(_print_event, keeps_logger=True)


def format_event(name: str, epoch: int, worker: str, kind: str, detail: str) -> str:
    """Return an event in one line, without its time. The caller must escape control characters."""
    return f"{name or '-'}  epoch {epoch or '-'}  {worker}  {kind:{KIND_WIDTH}}  {detail}".rstrip()


def format_time(time: datetime) -> str:
    """Return an event's local time, with its date unless that is today."""
    local = time.astimezone()
    return f"{local:%H:%M:%S}" if local.date() == date.today() else f"{local:%Y-%m-%d %H:%M:%S}"


def _print_event(event: NewEvent) -> None:
    if _VerboseAction.is_enabled:
        detail = event.clean_detail()
        print_message(format_event(event.name, event.epoch, event.worker, event.kind, detail))
