"""Compare random cron expressions with cronsim, which independently follows Debian's cron.

python3 -m unittest tests.integration.drivers.test_cron_oracle
"""

import random
import unittest
from datetime import UTC, datetime, timedelta
from itertools import islice, pairwise
from zoneinfo import ZoneInfo

from cronsim import CronSim, CronSimError

from leasekit.queue.tasks.cron import FIELDS, Cron

# Each with the days of 2027 on which its clocks change.
ZONES = {
    "UTC": [(2, 28), (12, 31)],
    "Europe/Berlin": [(3, 28), (10, 31)],
    "America/New_York": [(3, 14), (11, 7)],
    "America/Santiago": [(4, 4), (9, 5)],  # at midnight
    "Australia/Sydney": [(4, 4), (10, 3)],
}


def new_field(rng, field, highest):
    def new_value(value):
        index = value - field.lowest
        return field.words[index][:3] if index < len(field.words) and rng.random() < 0.3 else value

    def new_item():
        first, last = sorted(rng.sample(range(field.lowest, highest + 1), 2))
        span = f"{new_value(first)}-{new_value(last)}"
        return rng.choice([f"{new_value(first)}", span, f"{span}/2", f"{first}/3"])

    items = ",".join(new_item() for _ in range(rng.randint(1, 3)))
    return rng.choice(["*", f"*/{rng.randint(2, 6)}", items, items])


class CronOracleTest(unittest.TestCase):
    def compare(self, expression, start):
        try:
            times = (time.timestamp() * 1000 for time in CronSim(expression, start))
        except CronSimError:
            return 0
        cron, now = Cron(expression, start.tzinfo), round(start.timestamp() * 1000)
        # From within a repeated hour, cronsim first lists the times of that hour's first pass.
        expected = list(islice((time for time in times if time > now), 8))
        self.assertEqual(cron.find_times(now)[1], expected[0], (expression, start))
        for pair in pairwise(expected):
            self.assertEqual(cron.find_times(round(pair[0])), pair, (expression, start))
        return 1

    def test_random_expressions(self):
        rng, count = random.Random(1), 0
        for _ in range(600):
            fields = [new_field(rng, field, field.highest) for field in FIELDS]
            fields[rng.choice([2, 4])] = rng.choice(["*", "*/2"])  # as one day field must be
            expression = " ".join(fields)
            start = datetime(2027, 1, 1, tzinfo=UTC) + timedelta(seconds=rng.randrange(10**8))
            count += self.compare(expression, start)
        self.assertGreater(count, 550)

    def test_daily_expressions_around_the_changes_of_the_clocks(self):
        rng, count = random.Random(2), 0
        for name, days in ZONES.items():
            for month, day in days * 40:
                minute, hour = new_field(rng, FIELDS[0], 59), new_field(rng, FIELDS[1], 4)
                midnight = datetime(2027, month, day, tzinfo=ZoneInfo(name)).timestamp()
                start = datetime.fromtimestamp(midnight + rng.randint(-7200, 10800), ZoneInfo(name))
                count += self.compare(f"{minute} {hour} * * *", start)
        self.assertEqual(count, 400)
