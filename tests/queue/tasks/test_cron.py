"""Cron expressions. `tests/integration/drivers/test_cron_oracle.py` compares random ones."""

import unittest
from datetime import UTC, datetime
from zoneinfo import ZoneInfo, available_timezones

from leasekit.queue.tasks.cron import Cron


def list_times(expression, start, count, zone=UTC):
    cron, now, times = Cron(expression, zone), datetime.fromisoformat(f"{start}Z").timestamp(), []
    now = round(now * 1000)
    for _ in range(count):
        _, now = cron.find_times(now)
        times.append(f"{datetime.fromtimestamp(now / 1000, UTC):%Y-%m-%d %H:%M}")
        assert Cron(expression, zone).find_times(now + 1)[0] == now
    return times


class CronTest(unittest.TestCase):
    def test_fields(self):
        for expression, expected in {
            "*/20 9-10 * * *": ["2027-01-08 09:00", "2027-01-08 09:20"],
            "5,10 0 * FEB sat-sun": ["2027-02-06 00:05", "2027-02-06 00:10", "2027-02-07 00:05"],
            "0 0 * * 7": ["2027-01-10 00:00"],
            "0 7 * january Saturday-sunday": ["2027-01-09 07:00", "2027-01-10 07:00"],
            "@daily": ["2027-01-09 00:00", "2027-01-10 00:00"],
            "@weekly": ["2027-01-10 00:00"],
            "0 0 */2 * mon": ["2027-01-11 00:00", "2027-01-25 00:00"],  # both, after a star
            "0 0 29 2 *": ["2028-02-29 00:00", "2032-02-29 00:00"],
        }.items():
            with self.subTest(expression):
                self.assertEqual(
                    list_times(expression, "2027-01-08T00:00", len(expected)), expected
                )

    def test_invalid_expressions(self):
        for expression in (
            *("", "@reboot", "* * * * * *", "60 * * * *", "* 24 * * *", "* * 0 * *", "* * * 13 *"),
            *("* * * * 8", "*/0 * * * *", "*/90 * * * *", "5-1 * * * *", "1,,2 * * * *"),
            *("* * L * *", "* * * * mon#2", "* * ? * *", "\u0663 * * * *", "0 0 30 2 *"),
            *("5-sun * * * *", "0 10 1-7 * 1", "* * * * mond"),
        ):
            with self.subTest(expression):
                self.assertRaises(ValueError, Cron, expression, UTC)

    def test_daily_time_runs_once_when_the_clocks_change(self):
        if "Europe/Berlin" not in available_timezones():
            self.skipTest("requires the time zone database")
        for expression, start, expected in (
            ("30 2 * * *", "2027-03-27T12:00", ["2027-03-28 01:00", "2027-03-29 00:30"]),
            ("30 2 * * *", "2027-10-30T12:00", ["2027-10-31 00:30", "2027-11-01 01:30"]),
            ("30 * * * *", "2027-03-28T00:00", ["2027-03-28 00:30", "2027-03-28 01:30"]),
            ("30 * * * *", "2027-10-31T00:00", ["2027-10-31 00:30", "2027-10-31 01:30"]),
        ):
            with self.subTest(expression=expression, start=start):
                times = list_times(expression, start, 2, ZoneInfo("Europe/Berlin"))
                self.assertEqual(times, expected)
