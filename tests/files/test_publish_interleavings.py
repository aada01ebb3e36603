"""The order of steps that fences a file, searched over all that three holders can do to each other.

python3 -m unittest tests.files.test_publish_interleavings
"""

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
ROBBED: Final = "the place of a newer one is taken"
STALE: Final = "an older one publishes"
ORDER: Final = ("claim", *(step.__name__ for step in STAGING_STEPS))


class Holder(NamedTuple):
    """Somebody who has claimed the file, and lives."""

    done: int = 1  # how many steps
    placed: bool = False  # the place it made is still there
    listed: int = 0  # whose places it has listed: the bit n for the nth oldest
    looking: bool = False
    late: bool = False  # somebody newer has begun to work


class State(NamedTuple):
    """The holders from the oldest to the newest claim."""

    holders: tuple[Holder, ...] = ()
    newest: bool = False  # whether the last of them is the newest there ever was

    def put(self, number: int, holder: Holder) -> State:
        """Change one holder."""
        holders = (*self.holders[:number], holder, *self.holders[number + 1 :])
        return self._replace(holders=holders)

    def drop(self, number: int) -> State:
        """Forget a holder that will never publish; its place may stay, and does no harm."""
        below = (1 << number) - 1
        holders = tuple(
            holder._replace(listed=holder.listed & below | holder.listed >> 1 & ~below)
            for holder in self.holders[:number] + self.holders[number + 1 :]
        )
        return State(holders, self.newest and number < len(holders))


class Move(NamedTuple):
    """What a holder can do next, and the state that leads to; or what it breaks."""

    name: str
    state: State
    broken: str = ""


def moves(state: State, order: tuple[str, ...]) -> Iterator[Move]:
    """Return all that can happen next. Any lease may have run out, so a claim is always granted."""
    if len(state.holders) < HOLDERS:
        yield Move("claim", State((*state.holders, Holder()), True))
    for number in range(len(state.holders)):
        yield Move("killed", state.drop(number))
        yield from steps(state, number, order)


def steps(state: State, number: int, order: tuple[str, ...]) -> Iterator[Move]:
    """Return what the next step of one holder can come to, first what leads on."""
    holder = state.holders[number]
    name = order[holder.done] if holder.done < len(order) else "publish"
    if name == "publish":
        yield Move(name, state.drop(number), STALE * (holder.placed and holder.late))
        return
    after = state.put(number, holder._replace(done=holder.done + 1, looking=False))
    if holder.done + 1 == len(order):  # from now on it works, and everybody older is too late
        for older in range(number):
            after = after.put(older, after.holders[older]._replace(late=True))
    if name == "create_staging_dir":
        yield Move(name, after.put(number, after.holders[number]._replace(placed=True)))
    elif name == "confirm_lease":
        held = state.newest and number == len(state.holders) - 1
        yield Move(name, after if held else state.drop(number))
    elif name == "list_earlier_dirs":
        yield from look(state, number, after)
    elif name == "remove_earlier_dirs":
        yield from clear(state, number, after)


def look(state: State, number: int, after: State) -> Iterator[Move]:
    """List the places that are there; of those made meanwhile, any may be in the list."""
    holder = state.holders[number]
    others = [n for n, other in enumerate(state.holders) if other.placed and n != number]
    if not holder.looking:
        begun = holder._replace(looking=True, listed=sum(1 << other for other in others))
        yield Move("begin to look", state.put(number, begun))
        return
    yield Move("list_earlier_dirs", after)
    for other in others:
        if not holder.listed & 1 << other:
            more = holder._replace(listed=holder.listed | 1 << other)
            yield Move("see one more", state.put(number, more))


def clear(state: State, number: int, after: State) -> Iterator[Move]:
    """Take the listed places away, one after the other."""
    holder = state.holders[number]
    if not holder.listed:
        yield Move("remove_earlier_dirs", after)
    for other, theirs in enumerate(state.holders):
        if holder.listed & 1 << other:
            left = holder._replace(listed=holder.listed & ~(1 << other))
            taken = state.put(other, theirs._replace(placed=False)).put(number, left)
            yield Move("take one away", taken, ROBBED * (other > number and theirs.placed))


def search(order: tuple[str, ...], found: set[State]) -> Iterator[str]:
    """Visit every state that an order of steps can lead to; say what breaks on the way."""
    waiting = [State()]
    while waiting:
        for move in moves(waiting.pop(), order):
            if move.broken:
                yield move.broken
            elif move.state not in found:
                found.add(move.state)
                waiting.append(move.state)


def without(name: str) -> tuple[str, ...]:
    """Return the order with one step left out."""
    return tuple(step for step in ORDER if step != name)


class OrderTest(unittest.TestCase):
    """Every state of three holders, of whom any may be killed, or lose its lease, at any moment."""

    def test_the_order_of_the_code_holds(self) -> None:
        found = set[State]()
        self.assertEqual([*search(ORDER, found)], [])
        self.assertEqual(len(found), 8_909)  # the holders' names don't count

    def test_without_confirming_a_newer_place_is_taken(self) -> None:
        self.assertIn(ROBBED, search(without("confirm_lease"), set()))

    def test_listing_after_confirming_takes_a_newer_place(self) -> None:
        self.assertIn(
            ROBBED,
            search(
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

    def test_without_clearing_an_older_one_publishes(self) -> None:
        self.assertIn(STALE, search(without("remove_earlier_dirs"), set()))

    def test_a_place_made_after_confirming_escapes(self) -> None:
        self.assertIn(
            STALE,
            search(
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


class Claim(LeaseKeeper):
    """A lease on the file in a table that knows the newest claim alone."""

    newest = 0
    busy_timeout_seconds = 0

    def __init__(self) -> None:
        Claim.newest += 1
        self._number = Claim.newest
        self.lease = Lease("file", "A", self._number, 1)

    def confirm(self) -> None:
        """Raise LeaseLost unless this is the newest claim."""
        if self._number != Claim.newest:
            raise self.describe_loss()

    def describe_loss(self) -> LeaseLost:
        """Return the error."""
        return LeaseLost("file", self._number, Claim.newest)


class CodeTest(unittest.TestCase):
    """What the search takes a step for is what the code does in a real folder."""

    def test_random_schedules_end_as_the_search_says(self) -> None:
        dice = random.Random(1)
        endings = set[str]()
        for _ in range(50):
            with tempfile.TemporaryDirectory() as folder, mock.patch("os.fsync"):
                endings |= self.replay(Path(folder, "report.md"), dice)
        self.assertEqual(endings, {"published", "lost as it began", "lost at the end"})

    def replay(self, file: Path, dice: random.Random) -> set[str]:
        """Let holders take their steps in any order, and compare the places after each."""
        state, outputs, endings = State(), list[StagedFile](), set[str]()
        for _ in range(40):
            number = dice.randrange(HOLDERS)
            if number >= len(outputs):
                state = next(moves(state, ORDER)).state
                outputs.append(StagedFile(file, None))
                outputs[-1].keeper = Claim()
            elif dice.random() < 0.1:
                state = state.drop(number)
                outputs.pop(number)
            elif state.holders[number].done == len(ORDER):
                placed = state.holders[number].placed
                state = state.drop(number)
                endings.add(self.publish(outputs.pop(number), file, placed))
            else:
                take = STAGING_STEPS[state.holders[number].done - 1]
                state = whole_step(state, number)
                if len(state.holders) == len(outputs):
                    take(outputs[number])
                else:
                    self.assertRaises(LeaseLost, take, outputs.pop(number))
                    endings.add("lost as it began")
            for holder, output in zip(state.holders, outputs, strict=True):
                if holder.done > ORDER.index("create_staging_dir"):
                    self.assertEqual(output.path.parent.is_dir(), holder.placed)
        return endings

    def publish(self, output: StagedFile, file: Path, placed: bool) -> str:
        """Replace the file where the place is still there; otherwise be refused."""
        if not placed:
            self.assertRaises(LeaseLost, output.publish)
            return "lost at the end"
        output.path.write_text(str(output.path))
        output.publish()
        self.assertEqual(file.read_text(), str(output.path))
        return "published"


def whole_step(state: State, number: int) -> State:
    """Take one step without anybody else between its parts."""
    count, done = len(state.holders), state.holders[number].done
    while len(state.holders) == count and state.holders[number].done == done:
        state = next(steps(state, number, ORDER)).state
    return state
