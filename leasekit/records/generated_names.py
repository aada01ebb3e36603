"""The names that the library gives to the jobs of tasks, and why those jobs can be removed whole.

    welcome/@20270108T122618.123456Z-9f3c2b1a8d7e               when it was added, and random digits
    resize/@20270108T122618.123000Z-5d41402abc4b2a76b9719d91    when its parent was, and a digest
    clean_up/@20270108T030000Z-scheduled                        its time
    clean_up/@20270108T030000Z-scheduled-7c211433f020           the same, and a digest of its queue

A forgotten name usually keeps its epoch and its generation forever. The library never generates the
name of a removed job again, so such a job keeps nothing unless it may have a stale handler. A
program can still use the name again, and two rules tell that work from the removed job without any
stored row:

- Its first epoch exceeds the current time in milliseconds, as after `leases reconcile`. A job is
  removed only if its epochs are lower.
- It has the empty generation, whereas a job whose name the library has generated has GENERATION.

The first rule applies to every name of this form, so no form ends in a bare time, as a program's
own names can.
"""

import os
import re
import time
from functools import lru_cache
from typing import Final

GENERATION: Final = "generated"
MARK: Final = "/@"
_TIME: Final = r"/@[0-9]{8}T[0-9]{6}(\.[0-9]{6})?Z"
_SCHEDULED: Final = "scheduled(-[0-9a-f]{12})?"
_SUFFIX: Final = rf"{_TIME}-(([0-9a-f]{{12}}){{1,2}}|{_SCHEDULED})\Z"


def new_name(task: str) -> str:
    """Return a unique name. The names of one task sort by time, which keeps the indexes compact."""
    seconds, microseconds = divmod(time.time_ns() // 1000, 1_000_000)
    return f"{task}{MARK}{_format(seconds)}.{microseconds:06}Z-{os.urandom(6).hex()}"


def child_name(task: str, parent_time_ms: int, digest: str) -> str:
    """Return the name of a child. Any number share a time, so it has twice as many digits."""
    seconds, milliseconds = divmod(parent_time_ms, 1000)
    return f"{task}{MARK}{_format(seconds)}.{milliseconds:03}000Z-{digest[:24]}"


def name_at(task: str, time_ms: int, digest: str = "") -> str:
    """Return the name of the run that is scheduled for a Unix time."""
    seconds, milliseconds = divmod(time_ms, 1000)
    fraction = f".{milliseconds:03}000" if milliseconds else ""
    suffix = f"-{digest[:12]}" if digest else ""
    return f"{task}{MARK}{_format(seconds)}{fraction}Z-scheduled{suffix}"


def has_generated_form(name: str) -> bool:
    """Return whether the library could have generated a name."""
    return MARK in name and re.search(_SUFFIX, name) is not None


def is_scheduled(name: str) -> bool:
    """Return whether a name has the form of `name_at`."""
    return re.search(rf"{_TIME}-{_SCHEDULED}\Z", name) is not None


def has_own_time(name: str) -> bool:
    """Return whether a name has the form of `new_name`, whose time is when its job was added."""
    return re.search(rf"{_TIME}-[0-9a-f]{{12}}\Z", name) is not None


def time_in(name: str) -> str:
    """Return the time in a generated name, as text that sorts in order."""
    return name.rpartition(MARK)[2].partition("Z")[0]


@lru_cache(1)
def _format(seconds: int) -> str:
    return time.strftime("%Y%m%dT%H%M%S", time.gmtime(seconds))
