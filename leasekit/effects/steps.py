"""What one holder remembers between its effects, and what it knows of the earlier attempts."""

from __future__ import annotations

import threading
from collections import defaultdict
from collections.abc import Hashable
from functools import partial
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

from leasekit.effects import graph_tasks, outlines, protocol, store
from leasekit.effects.binding import Arguments, Binding
from leasekit.effects.omitted import Omitted
from leasekit.jobs.operations import OperationScope
from leasekit.lease.calls import ActiveCall
from leasekit.lease.write_gate import WriteGate


class _EarlierStep(NamedTuple):
    """A tool's step that has, or may have, taken effect in an earlier attempt."""

    name: str
    epoch: int
    binding: Binding
    once_per: outlines.Outlines

    def may_be(self, arguments: Arguments, once_per: outlines.Outlines) -> bool:
        """Return whether a call, which names another step, can be the same one."""
        if once_per.keys() == self.once_per.keys():
            return all(outlines.is_alike(once_per[name], self.once_per[name]) for name in once_per)
        old, new = self.binding.digests, arguments.digests
        names = {*once_per, *self.once_per} & old.keys() & new.keys()
        return all(old[name] == new[name] for name in names)


class Steps:
    """Any thread can use it.

    Attributes:
        scope: Gives each step its key. None until the first one needs it.
        used: The call that is using each step, or None if `Held.effect` has used the step up.
        tools: The code of each tool, by its name.
        unset: `Arguments.unset` of the first call that has got each step's result.
        positions: What the steps have taken in LangGraph's tasks.
    """

    def __init__(self, epoch: int) -> None:
        self.scope: OperationScope | None = None
        self.used: dict[str, ActiveCall | None] = {}
        self.tools: dict[str, object] = {}
        self.unset: dict[str, dict[str, Omitted]] = {}
        self.positions = graph_tasks.Positions()
        self._is_loaded = epoch == 1
        self._lock = threading.Lock()
        self._stored: dict[str, store.BoundStep] = {}
        # By tool, and then by `_summarize`, so that a call passes over most of them at once.
        self._earlier: dict[str, dict[Hashable, list[_EarlierStep]]] = defaultdict(dict)
        self._matches: dict[str, _EarlierStep | None] = {}  # by the name that a call has
        self._claimed: set[str] = set()

    async def load(self, driver: protocol.Driver) -> None:
        """Read the steps of the earlier attempts, once."""
        if self._is_loaded:
            return
        read = partial(store.read_bound_steps, name=driver.name)
        stored = await protocol.run_with_retries(driver, read)
        with self._lock:
            if self._is_loaded:  # by a parallel call
                return
            for name, (state, epoch, binding) in stored.items():
                self.positions.add(name, binding)
                once_per = binding.once_per or outlines.parse(name)
                if state != "cleared" and (binding.digests or once_per is not None):
                    step = _EarlierStep(name, epoch, binding, once_per or {})
                    groups = self._earlier[name.partition("(")[0]]
                    groups.setdefault(_summarize(step.once_per), []).append(step)
            self._stored, self._is_loaded = stored, True

    def choose(self, name: str, arguments: Arguments) -> tuple[str, Arguments]:
        """Return the step of a tool's call, and the arguments with which it uses that.

        A release or a generated value can give an earlier attempt's call a new name. That call
        keeps its step, where it is replayed or is a conflict, instead of acting again.
        """
        if not self._earlier:
            return name, arguments
        with self._lock:
            if name not in self._matches:
                self._matches[name] = self._find_earlier(name, arguments)
            earlier = self._matches[name]
            self._claimed.add(earlier.name if earlier else name)
        if earlier is None:
            return name, arguments
        return earlier.name, arguments._replace(once_per=earlier.binding.once_per)

    def _find_earlier(self, name: str, arguments: Arguments) -> _EarlierStep | None:
        own = self._stored.get(name)
        if own and own.state != "cleared":
            return None
        once_per = arguments.once_per or outlines.parse(name) or {}
        summary, groups = _summarize(once_per), self._earlier.get(name.partition("(")[0], {})
        candidates = (
            step
            for key, group in groups.items()
            if key != summary
            for step in group
            # The attempt that made the call's own step has told it from those that existed.
            if step.name not in self._claimed and (own is None or step.epoch > own.epoch)
        )
        alike = (step for step in candidates if step.may_be(arguments, once_per))
        return min(
            alike, key=lambda step: len(step.binding.list_differences(arguments)), default=None
        )


def _summarize(once_per: outlines.Outlines) -> Hashable:
    return outlines.summarize(["dict", once_per])


_steps: Final[WeakKeyDictionary[WriteGate, Steps]] = WeakKeyDictionary()


def steps_of(gate: WriteGate) -> Steps:
    """Return the steps of the holder that uses `gate`. They live as long as the gate."""
    return _steps.get(gate) or _steps.setdefault(gate, Steps(gate.client.initial_epoch))
