"""Tell two items with the same step of `record_once` from work that has started again.

    for row in rows:
        with suppress(ValueError), connection:  # a bad row rolls back, and the loop goes on
            fence(connection, held)
            if record_once(connection, held, row.customer):  # skips a customer's second row
                save(row)

That program loses rows, so a step that comes twice is an error. After a rollback, however, a step
can also come twice because the program is retrying its whole loop, which is correct. Such a program
goes on to reach the step that was rolled back, whereas the loop above never does. A step that is
repeated after a rollback is therefore only a *suspect*, and the end of the work decides.
"""

from collections.abc import Hashable
from dataclasses import dataclass, field

from leasekit.errors import mark_final
from leasekit.holds.participants import Participant, Role

type StepKey = tuple[Hashable, str]  # a database and a step


def _reused_step_error(step: str) -> ValueError:
    """Return the error for a step that one attempt has used twice."""
    message = (
        f"step {step!r} was already used in this attempt; give each item its own step or, if the "
        "same item can come again, pass skip_repeats=True to record_once"
    )
    return mark_final(ValueError(message))


@dataclass(eq=False)
class UsedSteps(Participant):
    """The steps that one holder has given to `record_once`."""

    role = Role.REUSED_STEP

    _all: set[StepKey] = field(default_factory=set)
    _recent: set[StepKey] = field(default_factory=set)  # used since the latest failure
    _uncommitted: set[StepKey] = field(default_factory=set)  # inserted since the latest `fence`
    _undone: set[StepKey] = field(default_factory=set)  # rolled back, and not reached again
    _retried: set[StepKey] = field(default_factory=set)  # rolled back, and reached again
    _suspect: str | None = None  # the first step that was repeated while `_undone` was not empty
    _refusal: ValueError | None = None  # the first that `refuse` has returned

    def has_seen(self, key: StepKey) -> bool:
        """Return whether this attempt has used a step."""
        return key in self._all

    def is_recent(self, key: StepKey) -> bool:
        """Return whether this attempt has used a step, and nothing has failed since."""
        return key in self._recent

    def add(self, key: StepKey, *, is_new: bool) -> None:
        """Note a step, and whether it was inserted."""
        if key in self._undone:
            self._retried |= self._undone
            self._undone.clear()
            self._suspect = None
        self._all.add(key)
        self._recent.add(key)
        if is_new:
            self._uncommitted.add(key)

    def refuse(self, step: str) -> ValueError:
        """Return the error for a reused step. It fails the work even if the caller catches it."""
        error = _reused_step_error(step)
        self._refusal = self._refusal or error
        return error

    def suspect(self, step: str) -> bool:
        """Note a step that has come again after a failure. Return whether it is a suspect."""
        if self._undone:
            self._suspect = self._suspect or step
        return bool(self._undone)

    def allow_restart(self) -> None:
        """Note a failure, after which the program may start again and repeat its steps."""
        self._recent.clear()

    def note_fence(self, *, has_rolled_back: bool) -> None:
        """Note how the previous transaction has ended."""
        if has_rolled_back:
            self.allow_restart()
            self._undone |= self._uncommitted - self._retried
        self._uncommitted = set()

    def check_end(self) -> ValueError | None:
        """Return the error for work that ends after it has skipped the second of two items."""
        refusal, self._refusal = self._refusal, None  # whose traceback refers to the gate
        return refusal or (None if self._suspect is None else _reused_step_error(self._suspect))
