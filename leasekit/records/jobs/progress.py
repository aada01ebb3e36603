"""The progress of a job, and the JSON object in which its row has it.

That object has the epoch of its attempt, so a claim need not clear it.
"""

from typing import Final, NamedTuple
lazy import json

from leasekit.backends.base import Parameters
from leasekit.util.text import storable_text
from leases import LARGEST

MAX_NOTE_LENGTH: Final = 500  # characters


class Progress(NamedTuple):
    """The value of `Job.progress`: what an attempt has passed to `Held.progress`. A named tuple.

    Attributes:
        done: How much is done.
        total: How much there is in all, or `None`.
        note: Text for people. It can be empty.
    """

    done: float
    total: float | None
    note: str


def check_progress(done: float, total: float | None, note: str) -> Progress:
    """Validate the arguments of `Held.progress`."""
    if not isinstance(note, str):
        raise TypeError(f"note must be a str, not {type(note).__name__}")
    total = None if total is None else _check_amount("total", total)
    return Progress(_check_amount("done", done), total, note)


def _check_amount(argument: str, amount: float) -> float:
    """Return a plain number, also for a `Decimal` or one of NumPy."""
    if type(amount) not in (int, float):
        if isinstance(amount, str) or not hasattr(amount, "__float__"):
            raise TypeError(f"{argument} must be a number, not {type(amount).__name__}")
        amount = float(amount)
    if not 0 <= amount <= LARGEST:
        raise ValueError(f"{argument} must be from 0 to 2**63 - 1")
    return amount


def to_parameters(name: str, epoch: int, progress: Progress) -> Parameters:
    """Return those of SET_PROGRESS, for the attempt that has started in `epoch`."""
    note = progress.note and storable_text(progress.note, MAX_NOTE_LENGTH)
    text = json.dumps({"epoch": epoch, **progress._asdict(), "note": note})
    return {"name": name, "epoch": epoch, "progress": text}


def parse_progress(text: str | None, epoch: int) -> Progress | None:
    """Return the progress in a job's row, unless it is that of an earlier attempt."""
    if text is None:
        return None
    fields = json.loads(text)
    return Progress(**fields) if fields.pop("epoch") == epoch else None
