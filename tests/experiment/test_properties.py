"""Pin each guarantee by moments at its edge: one that breaks it, and the nearest that don't."""

from __future__ import annotations

import unittest

from experiment.checker.properties import (
    History,
    Observation,
    late,
    overwrite,
    split,
    stuck,
    twice,
    update_history,
    window,
)

NOTHING = History()
OLD, NEW = "old", "".join(["n", "ew"])  # the same value, though not the same object


def moment(
    past: History = NOTHING, epoch: int = 0, tick: int = 0, deadline: int = 9
) -> Observation:
    """Return the moment after a call; `epoch` is that of a write that was accepted."""
    return Observation(past, tick, None, None, epoch, deadline)


class GuaranteesTest(unittest.TestCase):
    def test_split_is_another_value_than_the_result_and_nobody_told(self) -> None:
        for result, value, broken in (
            ("new", OLD, True),
            (OLD, "new", True),
            ("new", NEW, False),
            (None, OLD, False),
            (OLD, None, False),
            (None, None, False),
        ):
            for named in (False, True):
                now = Observation(History(mismatch_reported=named), 0, result, value)
                self.assertIs(split(now), broken and not named, now)

    def test_overwrite_is_a_write_below_an_accepted_one(self) -> None:
        for epoch, broken in ((0, False), (1, True), (999, True), (1000, False), (1001, False)):
            self.assertIs(
                overwrite(moment(History(highest_written_epoch=int("1000")), epoch)), broken, epoch
            )
        self.assertIs(overwrite(moment(epoch=1)), False)

    def test_window_is_a_write_below_an_announced_takeover(self) -> None:
        for epoch, broken in ((0, False), (1, True), (999, True), (1000, False), (1001, False)):
            self.assertIs(window(moment(History((2, int("1000"))), epoch)), broken, epoch)
        self.assertIs(window(moment(epoch=1)), False)

    def test_late_is_a_write_at_or_after_its_deadline(self) -> None:
        for tick, broken in ((8, False), (9, True), (10, True)):
            self.assertIs(late(moment(epoch=1, tick=tick)), broken, tick)
            self.assertIs(late(moment(epoch=0, tick=tick)), False, tick)

    def test_twice_is_an_epoch_that_was_announced_before(self) -> None:
        past = History(acquired_epochs=(1, 3))
        broken = [twice(moment(past)._replace(acquired_epoch=epoch)) for epoch in range(5)]
        self.assertEqual(broken, [False, True, False, True, False])

    def test_stuck_is_anything_but_the_fresh_workers_own_work(self) -> None:
        self.assertIs(stuck("new", NEW, "new"), False)
        for result, value in (("new", OLD), (OLD, "new"), (OLD, OLD), (None, "new"), ("new", None)):
            self.assertIs(stuck(result, value, "new"), True)

    def test_what_was_broken_announced_and_accepted_is_remembered(self) -> None:
        self.assertEqual(NOTHING, ((), 0, False, ()))
        self.assertEqual(update_history(Observation(NOTHING, 0, None, None)), NOTHING)
        second = update_history(
            Observation(History(mismatch_reported=True), 5, None, None, 2, 9, 2)
        )
        self.assertEqual(second, ((2,), 2, True, ()))
        first = update_history(Observation(second, 12, None, None, 1, 9, 1))
        self.assertEqual(first, ((1, 2), 2, True, ("overwrite", "window", "late")))
        self.assertEqual(update_history(Observation(first, 13, None, None)), first)
        self.assertEqual(
            update_history(Observation(first, 13, None, None, acquired_epoch=2)).broken[-1], "twice"
        )
