"""Staging directory names are not reused, and sort by their creation time."""

import random
import unittest
from unittest import mock

from leasekit.holds.files.publish import StagedFile, new_token
from tests.support.holds import HoldTestCase
from tests.support.slow import slow

YEAR_NS = 365 * 24 * 60 * 60 * 10**9
NOW_NS = 57 * YEAR_NS  # December 2026


def token_at(time_ns):
    with mock.patch("time.time_ns", return_value=time_ns):
        return new_token()


class StagingNameTest(HoldTestCase):
    @slow
    def test_holders_that_read_the_same_time_never_reuse_a_name(self):
        names = []
        with (
            mock.patch("time.time_ns", return_value=NOW_NS),
            mock.patch("os.urandom", random.Random(1).randbytes),
        ):
            for _ in range(1000):
                output = StagedFile(self.file, None)
                output.create_staging_dir()
                names.append(output.staging_dir)
                output.clean_up()
        self.assertEqual(len(set(names)), len(names))


class TokenTest(unittest.TestCase):
    @slow
    def test_tokens_sort_by_creation_time(self):
        one_second = range(NOW_NS, NOW_NS + 10**9, 2 * 10**6)
        two_centuries = range(0, 200 * YEAR_NS, YEAR_NS)
        tokens = [token_at(time_ns) for time_ns in sorted({*one_second, *two_centuries})]
        self.assertEqual(tokens, sorted(tokens))

    def test_tokens_sort_after_those_of_earlier_releases(self):
        released_token = f"{NOW_NS >> 20:011x}ffff"
        self.assertGreater(token_at(NOW_NS + 2 * 10**6), released_token)
