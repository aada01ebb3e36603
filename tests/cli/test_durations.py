"""Durations on the command line and in Python."""

import asyncio
import math
import os
import unittest
from argparse import ArgumentTypeError
from datetime import timedelta

from leasekit import add, coroutines, edit, forget, hold, status
from leasekit.cli.options import parse_duration
from tests.support.commands import TIMEOUT_SECONDS, CommandTest
from tests.support.holds import run_empty_block, write_output
from tests.support.queues import QueueTestCase
from tests.support.slow import slow

HOUR = timedelta(hours=1)
INSTANT = timedelta(milliseconds=10)


class CommandLineDurationTest(CommandTest):
    def test_valid_durations_are_parsed_as_seconds(self):
        for expected, texts in {
            0.5: ("500ms", ".5", "0.5s"),
            30: ("30", "30s", "30 s", " 30 Seconds\r"),
            90: ("1.5m", "1m30s"),
            300: ("5m", "5min", "5 minutes"),
            5400: ("1h30m", "1h 30min", "1.5H"),
            604_800: ("1w", "7d", "1 week"),
        }.items():
            for text in texts:
                self.assertEqual(parse_duration(text), expected, text)

    def test_invalid_and_ambiguous_durations_are_rejected(self):
        invalid = "", "s", "-1", "1e3", "inf", "nan", "5x", "9" * 10, "\u0661", "forever"
        for text in *invalid, "1M", "1 month", "1h30", "1:30", "1,5h", "1 5s":
            self.assertRaises(ArgumentTypeError, parse_duration, text)

    @slow
    @unittest.skipUnless(os.name == "posix", "`leases run` requires POSIX")
    def test_wait_accepts_forever(self):
        with hold("a", db=self.db):
            waiter = self.start("run", "a", "--wait", "forever", "--ttl", "5min", "echo", "ran")
            self.assertIn("waiting", waiter.stderr.readline())
        self.assertEqual(waiter.communicate(timeout=TIMEOUT_SECONDS), ("ran\n", ""))


class TimedeltaTest(QueueTestCase):
    def test_hold_accepts_timedeltas(self):
        with hold("a", ttl=HOUR, wait=HOUR, limit=HOUR):
            self.assertAlmostEqual(status("a").jobs[0].seconds, 3600, delta=TIMEOUT_SECONDS)
        with self.assertRaises(TimeoutError), hold("a", limit=INSTANT, wait=math.inf) as held:
            held.lost.wait(TIMEOUT_SECONDS)

    def test_negative_values_are_refused(self):
        for argument in "ttl", "wait", "limit":
            self.assertRaisesRegex(ValueError, argument, hold, "a", **{argument: -HOUR})

    @unittest.skipUnless(os.name == "posix", "`edit` requires POSIX")
    def test_edit_accepts_timedeltas(self):
        for wait in HOUR, math.inf:
            with edit(self.file, ttl=HOUR, wait=wait, limit=HOUR) as held:
                write_output(held, str(wait))
            self.assertEqual(self.file.read_text(), str(wait))

    def test_work_accepts_timedeltas(self):
        async def handler(held):
            await asyncio.to_thread(held.lost.wait, TIMEOUT_SECONDS)

        options = {"ttl": HOUR, "limit": INSTANT, "attempts": 1}
        add("a")
        self.assertEqual(self.work(lambda held: held.lost.wait(TIMEOUT_SECONDS), **options), ["a"])
        add("b")
        self.assertEqual(asyncio.run(coroutines.work(handler, **options)), ["b"])

    def test_forget_accepts_a_timedelta(self):
        run_empty_block(hold("a", once=True))
        self.clock.sleep(2 * 3600)
        self.assertEqual((forget(before=3 * HOUR), forget(before=HOUR)), (0, 1))
