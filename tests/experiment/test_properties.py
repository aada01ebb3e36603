"""Test each property at the boundary between holding and being violated."""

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

EMPTY_HISTORY = History()
OLD, NEW = "old", "".join(["n", "ew"])  # the same value, though not the same object


def observe(
    history: History = EMPTY_HISTORY, epoch: int = 0, tick: int = 0, deadline: int = 9
) -> Observation:
    """Return an observation. A nonzero `epoch` means that a write was accepted."""
    return Observation(history, tick, None, None, epoch, deadline)


class PropertiesTest(unittest.TestCase):
    def test_split_is_an_unreported_mismatch(self) -> None:
        for result, value, broken in (
            ("new", OLD, True),
            (OLD, "new", True),
            ("new", NEW, False),
            (None, OLD, False),
            (OLD, None, False),
            (None, None, False),
        ):
            for reported in (False, True):
                observation = Observation(History(mismatch_reported=reported), 0, result, value)
                self.assertIs(split(observation), broken and not reported, observation)

    def test_overwrite_is_a_write_below_an_accepted_one(self) -> None:
        for epoch, broken in ((0, False), (1, True), (999, True), (1000, False), (1001, False)):
            self.assertIs(
                overwrite(observe(History(highest_written_epoch=int("1000")), epoch)), broken, epoch
            )
        self.assertIs(overwrite(observe(epoch=1)), False)

    def test_window_is_a_write_below_an_acquired_epoch(self) -> None:
        for epoch, broken in ((0, False), (1, True), (999, True), (1000, False), (1001, False)):
            self.assertIs(window(observe(History((2, int("1000"))), epoch)), broken, epoch)
        self.assertIs(window(observe(epoch=1)), False)

    def test_late_is_a_write_at_or_after_its_deadline(self) -> None:
        for tick, broken in ((8, False), (9, True), (10, True)):
            self.assertIs(late(observe(epoch=1, tick=tick)), broken, tick)
            self.assertIs(late(observe(epoch=0, tick=tick)), False, tick)

    def test_twice_is_an_epoch_that_was_already_acquired(self) -> None:
        history = History(acquired_epochs=(1, 3))
        broken = [twice(observe(history)._replace(acquired_epoch=epoch)) for epoch in range(5)]
        self.assertEqual(broken, [False, True, False, True, False])

    def test_stuck_unless_the_new_worker_wrote_and_completed(self) -> None:
        self.assertIs(stuck("new", NEW, "new"), False)
        for result, value in (("new", OLD), (OLD, "new"), (OLD, OLD), (None, "new"), ("new", None)):
            self.assertIs(stuck(result, value, "new"), True)

    def test_history_accumulates_epochs_and_violations(self) -> None:
        self.assertEqual(EMPTY_HISTORY, ((), 0, False, ()))
        self.assertEqual(update_history(Observation(EMPTY_HISTORY, 0, None, None)), EMPTY_HISTORY)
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
