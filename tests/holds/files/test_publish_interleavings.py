"""Model-check the steps that fence a file, over every interleaving of three holders."""

import random
import tempfile
import unittest
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Final, NamedTuple
from unittest import mock

from leasekit.holds.files.listing import StagingIndex
from leasekit.holds.files.publish import STAGING_STEPS, StagedFile
from leases import LeaseLost
from tests.holds.files.output_fixtures import FakeLeaseClient
from tests.support.slow import slow

HOLDERS: Final = 3
NEWER_DIR_REMOVED: Final = "the staging directory of a newer holder is removed"
STALE_PUBLISH: Final = "a superseded holder publishes"
RECREATE: Final = "creates its directory again"
TRUST_STAGING: Final = "publish straight from the staging directory"
ORDER: Final = ("claim", *(step.__name__ for step in STAGING_STEPS))


class Holder(NamedTuple):
    """A live process that has claimed the file's lease."""

    steps_done: int = 1  # the claim is the first step
    has_dir: bool = False  # its fence directory exists, and so did its staging directory
    has_recreated: bool = False  # the work has created the latter again
    listed: frozenset[int] = frozenset()  # indexes of the holders whose directories it listed
    is_listing: bool = False
    is_superseded: bool = False  # a newer holder has started its work


class State(NamedTuple):
    """The holders from the oldest to the newest claim."""

    holders: tuple[Holder, ...] = ()
    last_has_lease: bool = False  # the last holder made the most recent claim

    def with_holder(self, index: int, **changes: object) -> State:
        """Return the state with some fields of one holder changed."""
        holders = list(self.holders)
        holders[index] = holders[index]._replace(**changes)
        return self._replace(holders=tuple(holders))

    def without_holder(self, index: int) -> State:
        """Remove a holder that will never publish. Any directory that it leaves is harmless."""
        holders = []
        for holder in self.holders[:index] + self.holders[index + 1 :]:
            renumbered = (
                other - 1 if other > index else other for other in holder.listed - {index}
            )
            holders.append(holder._replace(listed=frozenset(renumbered)))
        return State(tuple(holders), self.last_has_lease and index < len(holders))


class Transition(NamedTuple):
    """One action, the resulting state, and the safety violation that it causes, if any."""

    name: str
    state: State
    violation: str = ""


def transitions(state: State, order: tuple[str, ...]) -> Iterator[Transition]:
    """Yield all possible transitions. A lease can expire at any time, so claims always succeed."""
    if len(state.holders) < HOLDERS:
        yield Transition("claim", State((*state.holders, Holder()), last_has_lease=True))
    for index in range(len(state.holders)):
        yield Transition("killed", state.without_holder(index))
        yield from holder_transitions(state, index, order)


def holder_transitions(state: State, index: int, order: tuple[str, ...]) -> Iterator[Transition]:
    """Yield the possible transitions of one holder. The first one always makes progress."""
    holder = state.holders[index]
    name = order[holder.steps_done] if holder.steps_done < len(order) else "publish"
    if name == "publish":
        has_source = holder.has_dir or (holder.has_recreated and TRUST_STAGING in order)
        violation = STALE_PUBLISH if has_source and holder.is_superseded else ""
        yield Transition(name, state.without_holder(index), violation)
        if not (holder.has_dir or holder.has_recreated):
            yield Transition(RECREATE, state.with_holder(index, has_recreated=True))
        return
    after = state.with_holder(index, steps_done=holder.steps_done + 1, is_listing=False)
    if holder.steps_done + 1 == len(order):  # its work starts, superseding all older holders
        for older in range(index):
            after = after.with_holder(older, is_superseded=True)
    if name == "create_staging_dir":
        yield Transition(name, after.with_holder(index, has_dir=True))
    elif name == TRUST_STAGING:
        yield Transition(name, after)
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
    others = frozenset(n for n, other in enumerate(state.holders) if other.has_dir and n != index)
    if not holder.is_listing:
        yield Transition("start listing", state.with_holder(index, is_listing=True, listed=others))
        return
    yield Transition("list_earlier_dirs", after)
    for other in others - holder.listed:
        extended = state.with_holder(index, listed=holder.listed | {other})
        yield Transition("list a new directory", extended)


def removal_transitions(state: State, index: int, after: State) -> Iterator[Transition]:
    """Remove the listed directories one at a time, in any order."""
    holder = state.holders[index]
    if not holder.listed:
        yield Transition("remove_earlier_dirs", after)
    for other in sorted(holder.listed):
        removed = state.with_holder(other, has_dir=False)
        removed = removed.with_holder(index, listed=holder.listed - {other})
        violation = NEWER_DIR_REMOVED if other > index and state.holders[other].has_dir else ""
        yield Transition("remove a directory", removed, violation)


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

    @slow
    def test_implemented_order_is_safe(self) -> None:
        visited = set()
        self.assertEqual(list(violations(ORDER, visited)), [])
        self.assertEqual(len(visited), 9_665)  # holders are identified only by claim order

    def test_skipping_confirmation_removes_a_newer_directory(self) -> None:
        self.assertIn(NEWER_DIR_REMOVED, violations(order_without("confirm_lease"), set()))

    def test_listing_after_confirmation_removes_a_newer_directory(self) -> None:
        order = (
            "claim",
            "create_staging_dir",
            "confirm_lease",
            "list_earlier_dirs",
            "remove_earlier_dirs",
        )
        self.assertIn(NEWER_DIR_REMOVED, violations(order, set()))

    def test_skipping_removal_lets_a_stale_holder_publish(self) -> None:
        self.assertIn(STALE_PUBLISH, violations(order_without("remove_earlier_dirs"), set()))

    def test_publishing_without_the_fence_directory_lets_a_stale_holder_publish(self) -> None:
        self.assertIn(STALE_PUBLISH, violations(("claim", TRUST_STAGING, *ORDER[1:]), set()))

    def test_creating_the_directory_after_confirmation_lets_a_stale_holder_publish(self) -> None:
        order = (
            "claim",
            "list_earlier_dirs",
            "confirm_lease",
            "create_staging_dir",
            "remove_earlier_dirs",
        )
        self.assertIn(STALE_PUBLISH, violations(order, set()))


@slow
class ModelFidelityTest(unittest.TestCase):
    """The model agrees with `StagedFile` on a real file system."""

    def test_random_schedules_match_the_model(self) -> None:
        self.check_schedules([None])

    def test_random_schedules_match_with_indexed_and_listing_holders(self) -> None:
        with (
            mock.patch("leasekit.holds.files.listing.MIN_ENTRIES", 0),
            closing(StagingIndex()) as first,
            closing(StagingIndex()) as second,
        ):
            self.check_schedules([None, first, second])

    def check_schedules(self, indexes: Sequence[StagingIndex | None]) -> None:
        """Replay random schedules in which each holder uses one of `indexes`."""
        rng = random.Random(1)
        outcomes = set()
        for _ in range(200):
            with tempfile.TemporaryDirectory() as folder, mock.patch("os.fsync"):
                outcomes |= self.replay(Path(folder, "report.md"), rng, indexes)
        self.assertEqual(
            outcomes, {"published", "lost while staging", "lost while publishing", RECREATE}
        )

    def replay(
        self, file: Path, rng: random.Random, indexes: Sequence[StagingIndex | None]
    ) -> set[str]:
        """Run a random schedule on both, compare them after each step, and return the outcomes."""
        state = State()
        outputs = []
        outcomes = set()
        for _ in range(40):
            index = rng.randrange(HOLDERS)
            if index >= len(outputs):  # a new holder claims the lease
                state = next(transitions(state, ORDER)).state
                outputs.append(StagedFile(file, None))
                outputs[-1].client = FakeLeaseClient()
                outputs[-1].index = rng.choice(indexes)
            elif rng.random() < 0.1:  # the holder is killed
                state = state.without_holder(index)
                outputs.pop(index)
            elif can_recreate(state, index) and rng.random() < 0.5:
                state = state.with_holder(index, has_recreated=True)
                outputs[index].path.parent.mkdir()
                outputs[index].path.write_text("stale")
                outcomes.add(RECREATE)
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
                if (
                    holder.steps_done > ORDER.index("create_staging_dir")
                    and not holder.has_recreated
                ):
                    self.assertEqual(output.path.parent.is_dir(), holder.has_dir)
        for output in outputs:
            output.clean_up()
        return outcomes

    def publish(self, output: StagedFile, file: Path, has_dir: bool) -> str:
        """Assert that publishing succeeds only if no other holder has removed the directories."""
        if not has_dir:
            self.assertRaises(LeaseLost, output.publish)
            return "lost while publishing"
        output.path.write_text(str(output.path))
        output.publish()
        self.assertEqual(file.read_text(), str(output.path))
        return "published"


def can_recreate(state: State, index: int) -> bool:
    """Return whether a holder's work is running without its staging directory."""
    return any(each.name == RECREATE for each in holder_transitions(state, index, ORDER))


def finish_step(state: State, index: int) -> State:
    """Run one holder's next step to completion, without interleaving."""
    count = len(state.holders)
    steps_done = state.holders[index].steps_done
    while len(state.holders) == count and state.holders[index].steps_done == steps_done:
        state = next(holder_transitions(state, index, ORDER)).state
    return state
