"""Why a job's latest attempt failed or waited.

The column `reason` is text for an operator. Some texts also affect later attempts, and earlier
releases read and write the same ones. Only this module interprets them.
"""

import re
from enum import Enum, auto
from typing import Final, NamedTuple

from leasekit.records.events.model import BLOCKED_DETAIL

HELD_UP_TEXT: Final = "the lease database held it up, and its limit passed"  # more can follow
_BLOCKED_PATTERN: Final = rf"{BLOCKED_DETAIL} \(wait (\d{{1,9}})\)"  # see `blocked.describe_wait`


class ReasonKind(Enum):
    """What a reason means for the next attempt."""

    OTHER = auto()
    WORKER_DIED = auto()
    HELD_UP = auto()  # `limit` passed while the attempt waited for the lease database
    BLOCKED = auto()  # the attempt did not get a lock in the application's database


class Reason(NamedTuple):
    """A decoded value of the column `reason`."""

    text: str | None
    kind: ReasonKind = ReasonKind.OTHER
    lock_waits: int = 0  # how many attempts in a row were blocked; `attempts` leaves them out


NO_REASON: Final = Reason(None)
WORKER_DIED: Final = Reason("its worker died", ReasonKind.WORKER_DIED)


def decode_reason(text: str | None) -> Reason:
    """Return the meaning of a text that is stored, or is about to be."""
    if text is None:
        return NO_REASON
    if text == WORKER_DIED.text:
        return WORKER_DIED
    if text.startswith(HELD_UP_TEXT):
        return Reason(text, ReasonKind.HELD_UP)
    lock_waits = int(found[1]) if (found := re.match(_BLOCKED_PATTERN, text)) else 0
    return Reason(text, ReasonKind.BLOCKED if lock_waits else ReasonKind.OTHER, lock_waits)
