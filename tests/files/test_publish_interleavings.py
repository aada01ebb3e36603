"""Model-check the steps that fence a file, over every interleaving of three holders."""

from __future__ import annotations

import random
import tempfile
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple
from unittest import mock

from leasekit.files.publish import STAGING_STEPS, StagedFile
from leasekit.lease.keeper import LeaseKeeper
from leases import Lease, LeaseLost

HOLDERS: Final = 3
NEWER_DIR_REMOVED: Final = "the staging directory of a newer holder is removed"
STALE_PUBLISH: Final = "a superseded holder publishes"
ORDER: Final = ("claim", *(step.__name__ for step in STAGING_STEPS))


class Holder(NamedTuple):
    """A live process that has claimed the file's lease."""

    steps_done: int = 1  # the claim is the first step
    has_dir: bool = False  # its staging directory exists
    listed: int = 0  # indexes of the holders whose directories it listed
    is_listing: bool = False
    is_superseded: bool = False  # a newer holder has started its work


class State(NamedTuple):
    """The holders from the oldest to the newest claim."""

    holders: tuple[Holder, ...] = ()
    last_has_lease: bool = False  # the last holder made the most recent claim

    def with_holder(self, index: int, holder: Holder) -> State:
        """Return the state with one holder replaced."""
        holders = (*self.holders[:index], holder, *self.holders[index + 1 :])
        return self._replace(holders=holders)

    def without_holder(self, index: int) -> State:
        """Remove a holder that will never publish. Any directory that it leaves is harmless."""
        below = (1 << index) - 1
        holders = tuple(
            holder._replace(listed=holder.listed & below | holder.listed >> 1 & ~below)
            for holder in self.holders[:index] + self.holders[index + 1 :]
        )
        return State(holders, self.last_has_lease and index < len(holders))


class Transition(NamedTuple):
    """One action, the resulting state, and the safety violation that it causes, if any."""

    name: str
    state: State
    violation: str = ""


def transitions(state: State, order: tuple[str, ...]) -> Iterator[Transition]:
    """Yield all possible transitions. A lease can expire at any time, so claims always succeed."""
    if len(state.holders) < HOLDERS:
        yield Transition("claim", State((*state.holders, Holder()), True))
    for index in range(len(state.holders)):
        yield Transition("killed", state.without_holder(index))
        yield from holder_transitions(state, index, order)


def holder_transitions(state: State, index: int, order: tuple[str, ...]) -> Iterator[Transition]:
    """Yield the possible transitions of one holder. The first one always makes progress."""
    holder = state.holders[index]
    name = order[holder.steps_done] if holder.steps_done < len(order) else "publish"
    if name == "publish":
        yield Transition(
            name,
            state.without_holder(index),
            STALE_PUBLISH * (holder.has_dir and holder.is_superseded),
        )
        return
    after = state.with_holder(
        index, holder._replace(steps_done=holder.steps_done + 1, is_listing=False)
    )
    if holder.steps_done + 1 == len(order):  # its work starts, superseding all older holders
        for older in range(index):
            after = after.with_holder(older, after.holders[older]._replace(is_superseded=True))
    if name == "create_staging_dir":
        yield Transition(
            name, after.with_holder(index, after.holders[index]._replace(has_dir=True))
        )
    elif name == "confirm_lease":
        held = state.last_has_lease and index == len(state.holders) - 1
        yield Transition(name, after if held else state.without_holder(index))
    elif name == "list_earlier_dirs":
        yield from listing_transitions(state, index, after)
    elif name == "remove_earlier_dirs":
        yield from removal_transitions(state, index, after)


def listing_transitions(state: State, index: int, after: State) -> Iterator[Transition]:
    """List the staging directories. One created during the listing may or may not appear."""
    holder = state.holders[index]
    others = [n for n, other in enumerate(state.holders) if other.has_dir and n != index]
    if not holder.is_listing:
        started = holder._replace(is_listing=True, listed=sum(1 << other for other in others))
        yield Transition("start listing", state.with_holder(index, started))
        return
    yield Transition("list_earlier_dirs", after)
    for other in others:
        if not holder.listed & 1 << other:
            extended = holder._replace(listed=holder.listed | 1 << other)
            yield Transition("list a new directory", state.with_holder(index, extended))


def removal_transitions(state: State, index: int, after: State) -> Iterator[Transition]:
    """Remove the listed directories one at a time, in any order."""
    holder = state.holders[index]
    if not holder.listed:
        yield Transition("remove_earlier_dirs", after)
    for other, other_holder in enumerate(state.holders):
        if holder.listed & 1 << other:
            remover = holder._replace(listed=holder.listed & ~(1 << other))
            removed = state.with_holder(other, other_holder._replace(has_dir=False)).with_holder(
                index, remover
            )
            yield Transition(
                "remove a directory",
                removed,
                NEWER_DIR_REMOVED * (other > index and other_holder.has_dir),
            )


def violations(order: tuple[str, ...], visited: set[State]) -> Iterator[str]:
    """Yield the violations that `order` allows, and add each reachable state to `visited`."""
    pending = [State()]
    while pending:
        for transition in transitions(pending.pop(), order):
            if transition.violation:
                yield transition.violation
            elif transition.state not in visited:
                visited.add(transition.state)
                pending.append(transition.state)


def order_without(name: str) -> tuple[str, ...]:
    """Return the order with one step left out."""
    return tuple(step for step in ORDER if step != name)


class StagingOrderTest(unittest.TestCase):
    """Any holder can be killed or lose its lease at any step."""

    def test_implemented_order_is_safe(self) -> None:
        visited = set[State]()
        self.assertEqual([*violations(ORDER, visited)], [])
        self.assertEqual(len(visited), 8_909)  # holders are identified only by claim order

    def test_skipping_confirmation_removes_a_newer_directory(self) -> None:
        self.assertIn(NEWER_DIR_REMOVED, violations(order_without("confirm_lease"), set()))

    def test_listing_after_confirmation_removes_a_newer_directory(self) -> None:
        self.assertIn(
            NEWER_DIR_REMOVED,
            violations(
                (
                    "claim",
                    "create_staging_dir",
                    "confirm_lease",
                    "list_earlier_dirs",
                    "remove_earlier_dirs",
                ),
                set(),
            ),
        )

    def test_skipping_removal_lets_a_stale_holder_publish(self) -> None:
        self.assertIn(STALE_PUBLISH, violations(order_without("remove_earlier_dirs"), set()))

    def test_creating_the_directory_after_confirmation_lets_a_stale_holder_publish(self) -> None:
        self.assertIn(
            STALE_PUBLISH,
            violations(
                (
                    "claim",
                    "list_earlier_dirs",
                    "confirm_lease",
                    "create_staging_dir",
                    "remove_earlier_dirs",
                ),
                set(),
            ),
        )


class FakeKeeper(LeaseKeeper):
    """A keeper without a database, whose lease is valid until the next one is created."""

    latest_epoch = 0
    busy_timeout_seconds = 0

    def __init__(self) -> None:
        FakeKeeper.latest_epoch += 1
        self._epoch = FakeKeeper.latest_epoch
        self.lease = Lease("file", "A", self._epoch, 1)

    def confirm(self) -> None:
        """Raise LeaseLost unless this is the newest claim."""
        if self._epoch != FakeKeeper.latest_epoch:
            raise self.describe_loss()

    def describe_loss(self) -> LeaseLost:
        return LeaseLost("file", self._epoch, FakeKeeper.latest_epoch)


class ModelFidelityTest(unittest.TestCase):
    """The model agrees with `StagedFile` on a real file system."""

    def test_random_schedules_match_the_model(self) -> None:
        rng = random.Random(1)
        outcomes = set[str]()
        for _ in range(50):
            with tempfile.TemporaryDirectory() as folder, mock.patch("os.fsync"):
                outcomes |= self.replay(Path(folder, "report.md"), rng)
        self.assertEqual(outcomes, {"published", "lost while staging", "lost while publishing"})

    def replay(self, file: Path, rng: random.Random) -> set[str]:
        """Run a random schedule on both, compare them after each step, and return the outcomes."""
        state, outputs, outcomes = State(), list[StagedFile](), set[str]()
        for _ in range(40):
            index = rng.randrange(HOLDERS)
            if index >= len(outputs):
                state = next(transitions(state, ORDER)).state
                outputs.append(StagedFile(file, None))
                outputs[-1].keeper = FakeKeeper()
            elif rng.random() < 0.1:
                state = state.without_holder(index)
                outputs.pop(index)
            elif state.holders[index].steps_done == len(ORDER):
                has_dir = state.holders[index].has_dir
                state = state.without_holder(index)
                outcomes.add(self.publish(outputs.pop(index), file, has_dir))
            else:
                step = STAGING_STEPS[state.holders[index].steps_done - 1]
                state = finish_step(state, index)
                if len(state.holders) == len(outputs):
                    step(outputs[index])
                else:
                    self.assertRaises(LeaseLost, step, outputs.pop(index))
                    outcomes.add("lost while staging")
            for holder, output in zip(state.holders, outputs, strict=True):
                if holder.steps_done > ORDER.index("create_staging_dir"):
                    self.assertEqual(output.path.parent.is_dir(), holder.has_dir)
        return outcomes

    def publish(self, output: StagedFile, file: Path, has_dir: bool) -> str:
        """Assert that publishing succeeds only if the staging directory still exists."""
        if not has_dir:
            self.assertRaises(LeaseLost, output.publish)
            return "lost while publishing"
        output.path.write_text(str(output.path))
        output.publish()
        self.assertEqual(file.read_text(), str(output.path))
        return "published"


def finish_step(state: State, index: int) -> State:
    """Run one holder's next step to completion, without interleaving."""
    count, steps_done = len(state.holders), state.holders[index].steps_done
    while len(state.holders) == count and state.holders[index].steps_done == steps_done:
        state = next(holder_transitions(state, index, ORDER)).state
    return state
