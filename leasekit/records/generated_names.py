"""The names that the library gives to the jobs of tasks, and why those jobs can be removed whole.

    welcome/@20270108T122618.123456Z-9f3c2b1a8d7e     when it was added, and random digits
    clean_up/@20270108T030000Z-scheduled              its time

A forgotten name usually keeps its epoch and its generation forever. The library never generates a
name twice, so such a job keeps nothing. A program can still use the name again, and two rules tell
that work from the removed job without any stored row:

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
_SUFFIX: Final = r"/@[0-9]{8}T[0-9]{6}(\.[0-9]{6})?Z-([0-9a-f]{12}|scheduled)\Z"


def new_name(task: str) -> str:
    """Return a unique name. The names of one task sort by time, which keeps the indexes compact."""
    seconds, microseconds = divmod(time.time_ns() // 1000, 1_000_000)
    return f"{task}{MARK}{_format(seconds)}.{microseconds:06}Z-{os.urandom(6).hex()}"


def name_at(task: str, time_ms: int) -> str:
    """Return the name of the run that is scheduled for a Unix time."""
    seconds, milliseconds = divmod(time_ms, 1000)
    fraction = f".{milliseconds:03}000" if milliseconds else ""
    return f"{task}{MARK}{_format(seconds)}{fraction}Z-scheduled"


def has_generated_form(name: str) -> bool:
    """Return whether the library could have generated a name."""
    return MARK in name and re.search(_SUFFIX, name) is not None


@lru_cache(1)
def _format(seconds: int) -> str:
    return time.strftime("%Y%m%dT%H%M%S", time.gmtime(seconds))
