"""Follow the calls of `leases effect` that a supervised command makes, through their markers."""

import os
import time
from contextlib import suppress

from leasekit.cli.process.effect_context import WAIT_PREFIX
from leasekit.holds.gate import WriteGate
from leasekit.holds.participants import Participant
from leasekit.records.jobs.lock_waits import MIN_WAIT_SECONDS
lazy from leasekit.cli.process.command_rule import CommandRule
lazy from leasekit.holds.effects.steps import caller_of


class CommandWatch(Participant):
    """Takes part in the work for a command, whose first step creates the directory of markers."""

    outlasts_work = True

    def __init__(self, gate: WriteGate, steps_dir: str) -> None:
        self._steps_dir = steps_dir
        # The replay rule applies only to a retry, and only until the command has ended.
        is_retry = gate.kind != "recurring" and gate.client.initial_epoch > 1
        self._gate_of_retry = gate if is_retry else None
        self._departure: Exception | None = None
        gate.participants.add(self)

    def is_waiting(self) -> bool:
        """Return whether the lease database is holding up a call; see `mark_wait`."""
        with suppress(OSError), os.scandir(self._steps_dir) as entries:
            for entry in entries:
                with suppress(FileNotFoundError):
                    is_marker = entry.name.startswith(WAIT_PREFIX)
                    if is_marker and time.time() - entry.stat().st_mtime >= MIN_WAIT_SECONDS:
                        return True
        return False

    def find_departure(self) -> Exception | None:
        """Return the replay rule's error if that rule is holding a call back, or was at the end."""
        if (gate := self._gate_of_retry) and os.path.isdir(self._steps_dir):
            return CommandRule(caller_of(gate), self._steps_dir).find_departure()
        return self._departure

    def check_command_end(self, *, has_succeeded: bool) -> None:
        """Apply the replay rule once the command has ended, before its markers are removed."""
        if (gate := self._gate_of_retry) and os.path.isdir(self._steps_dir):
            rule = CommandRule(caller_of(gate), self._steps_dir)
            self._departure = rule.check_at_end(gate, has_succeeded=has_succeeded)
        self._gate_of_retry = None
