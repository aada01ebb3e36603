"""Track which acts of the earlier attempts a holder has yet to reach; see `replay_rule`.

An act is *reached* when the holder calls its step, or replays a call whose function made the act.
It is *missing* while it is required and not reached.

Most acts are required from the start. An act inside a LangGraph task is not, because a saver lets a
retry skip a finished task. It becomes required once that task is known to run again.
"""

import threading
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from leasekit.backends.base import Session
from leasekit.records.steps import store
from leasekit.records.steps.model import Caller
from leasekit.records.steps.stored_format import (
    ANY_STEP,
    Act,
    Arguments,
    BoundStep,
    SavedTask,
    TaskIds,
    are_parallel,
    digest,
    strip_prefix,
)


class RequiredActs:
    """The acts of one holder's earlier attempts. Any thread can use it.

    A job can have many thousands of acts, so no method that runs for each call scans them all.
    """

    def __init__(self, earlier: Mapping[str, BoundStep]) -> None:
        self._earlier = earlier
        self._acts: dict[str, Act] = {}
        self._missing: set[str] = set()  # required, and not reached
        # A cache for `precedes_missing`: the missing acts, sorted. It can include reached ones.
        self._newest_first: list[str] | None = None
        self._reached: set[str] = set()
        self._accepted: set[str] = set()  # the digests of the steps that the work may skip
        self._with_departure: set[str] = set()
        self._inside: dict[str, list[str]] = defaultdict(list)  # by the items of `Act.enclosing`
        self._replayed: set[str] = set()  # the items of `Act.enclosing` that were replayed
        self._saved: dict[str, dict[SavedTask, list[str]]] = defaultdict(dict)  # by thread
        self._running_threads: set[str] = set()
        self._lock = threading.Lock()

    def add(self, acts: Mapping[str, Act]) -> None:
        """Note the acts of the earlier attempts. A further call adds those that are new."""
        with self._lock:
            self._accepted.update(*(act.skipped for act in acts.values() if act.is_accepted))
            for step in acts.keys() - self._acts.keys():
                self._add(step, acts[step])
            if self._accepted:
                self._missing = {k for k in self._missing if digest(k) not in self._accepted}

    def _add(self, step: str, act: Act) -> None:
        self._acts[step] = act
        for outer in act.enclosing:
            self._inside[outer].append(step)
        if act.departure_epoch:
            self._with_departure.add(step)
        # The act of a LangGraph task is required only if that task runs again. Once an attempt has
        # skipped the act, however, the saver may have saved the task without it, so require it now.
        if act.task and not act.departure_epoch:
            task = SavedTask(*act.task)
            self._saved[task.thread].setdefault(task, []).append(step)
        elif self._replayed.isdisjoint(act.enclosing):
            self._require([step])

    def _require(self, steps: Iterable[str]) -> None:
        for step in steps:
            if step not in self._reached and digest(step) not in self._accepted:
                self._newest_first = None
                self._missing.add(step)

    # ---- What the holder does

    def note_task(self, task: SavedTask | None, task_ids: TaskIds) -> None:
        """Require the acts of a task that is running, and those of its later supersteps."""
        if not self._acts or task is None:
            return
        with self._lock:
            saved = self._saved[task.thread]
            for step in saved.pop(task, ()):
                # Only their IDs tell the subgraphs of two `@task` calls apart.
                if are_parallel(self._acts[step].task_ids, task_ids):
                    saved.setdefault(task, []).append(step)
                else:
                    self._require([step])
            if task.thread not in self._running_threads:
                self._running_threads.add(task.thread)
                for later in [each for each in saved if task.precedes(each)]:
                    self._require(saved.pop(later))

    def require(self, steps: Iterable[str]) -> None:
        """Require some acts, because the saver is known to lack their tasks."""
        with self._lock:
            self._require(steps)

    def reach(self, steps: Iterable[str]) -> set[str]:
        """Note that some steps are reached. Return those whose stored departure must be cleared."""
        reached = set(steps)
        with self._lock:
            self._reached |= reached
            self._missing -= reached
            outdated = self._with_departure & reached
            self._with_departure -= outdated
        return outdated

    def note_replay(self, step: str, refused: Arguments | None = None) -> set[str]:
        """Count the acts inside a replayed step as reached. Return what `reach` returns.

        `refused` has a tool's arguments if only their refusal was replayed. If a later call with
        corrected arguments has made acts too, those stay missing until that call is replayed.
        """
        inside, latest = self._list_inside(step), self._earlier.get(strip_prefix(step))
        if refused and latest and latest.binding.list_differences(refused):
            inside = [act for act in inside if self._order(act) < latest.order()]
        if not refused:
            self._replayed.add(digest(strip_prefix(step)))
        if latest and latest.may_have_hidden_acts():
            self.reach_hidden(ANY_STEP)
        return self.reach(inside)

    def reach_hidden(self, outer: str) -> None:
        """Stop requiring the hidden acts, because the holder can have skipped them rightly.

        The row of a hidden act has a placeholder where its enclosing step or task should be. Pass
        ANY_STEP as `outer` when a step that can enclose such acts is replayed. Pass ANY_SAVER when
        the holder uses a fenced saver, which can skip the tasks that have made them.
        """
        with self._lock:
            self._replayed.add(outer)
            self._missing.difference_update(self._inside.pop(outer, ()))

    # ---- What it has yet to do

    def has_missing(self, *, outside: Collection[str] = ()) -> bool:
        """Return whether any act is missing, apart from those inside the steps of `outside`."""
        inside = {act for step in outside for act in self.list_possibly_inside(step)}
        with self._lock:
            return not self._missing <= inside

    def has_reached(self, step: str) -> bool:
        """Return whether the holder has called an act, or has replayed a call around it."""
        return step in self._reached

    def list_missing(self, *, inside: str | None = None) -> list[str]:
        """Return the missing acts, or only those inside one step, oldest first."""
        if not self._missing:
            return []
        with self._lock:
            missing = self._missing
            steps = missing.intersection(self._list_inside(inside)) if inside else missing
            return sorted(steps, key=self._order)

    def list_missing_before(self, start: SavedTask) -> list[str]:
        """Return the missing acts of a LangGraph thread in the supersteps before `start`."""
        tasks = ((step, self._acts[step].task) for step in self.list_missing())
        saved = ((step, SavedTask(*task)) for step, task in tasks if task)
        return [
            step for step, task in saved if task.thread == start.thread and task.precedes(start)
        ]

    def precedes_missing(self, step: str) -> bool:
        """Return whether acts are missing, and all came after a step and outside its function."""
        inside = self.list_possibly_inside(step)
        with self._lock:
            missing = self._missing
            if not missing or not missing.isdisjoint(inside):
                return False
            if (stored := self._newest_first) is None:
                stored = sorted(missing & self._earlier.keys(), key=self._order, reverse=True)
                self._newest_first = stored
            while stored and stored[-1] not in missing:
                stored.pop()
            return not stored or self._order(stored[-1]) > self._order(step)

    def list_possibly_inside(self, step: str) -> list[str]:
        """Return the acts that a step's function can have called, at any depth."""
        stored = self._earlier.get(step)
        has_hidden = stored is not None and stored.may_have_hidden_acts()
        return [*self._list_inside(step), *(self._inside.get(ANY_STEP, ()) if has_hidden else ())]

    def _list_inside(self, step: str) -> list[str]:
        return self._inside.get(digest(strip_prefix(step)), []) if self._inside else []

    def _order(self, step: str) -> tuple[int, int]:
        """Return the key that sorts acts by their age.

        The steps of `record_once` sort first. A departure is stored with the last skipped act, and
        those steps have no row in the lease database that could store it.
        """
        return self._earlier[step].order() if step in self._earlier else (-1, 0)

    def is_new(self, step: str) -> bool:
        """Return whether a call of a step would neither replay nor resume an earlier one."""
        stored = self._earlier.get(step)
        return stored.needs_new_call() if stored else step not in self._acts

    def store_departure(self, session: Session, caller: Caller, skipped: list[str]) -> None:
        """Store that the caller has skipped some acts, in the last one's row if it has a row."""
        if skipped and skipped[-1] in self._earlier:
            store.note_departure(session, caller, skipped, self._acts[skipped[-1]])
