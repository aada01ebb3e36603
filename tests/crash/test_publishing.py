#!/usr/bin/env python3
"""Test that the checks in publishing.py accept valid states and reject invalid ones.

python3 tests/crash/test_publishing.py
"""

from __future__ import annotations

import sys
import tempfile
import unittest
from pathlib import Path
from typing import Final
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from leasekit import hold
from leasekit.files import publish as output
from tests.crash.crashes import Complaint, untraceable
from tests.crash.publish_worker import text
from tests.crash.publishing import RIVAL, all_points, judge, overtake

MISSING: Final = untraceable()


class JudgeTest(unittest.TestCase):
    """What may stand in a folder after the first run."""

    def setUp(self) -> None:
        parent = tempfile.TemporaryDirectory()
        self.addCleanup(parent.cleanup)
        self.folder = Path(parent.name)
        self.file = self.folder / "report.md"
        with hold("1", once=True, db=self.folder / "db"):
            self.file.write_text(text(1))

    def test_the_new_file_passes(self) -> None:
        judge(self.folder, 1)
        self.assertEqual(self.file.read_text(), text(RIVAL))  # the next holder's

    def test_a_run_that_was_not_answered_yet_passes(self) -> None:
        judge(self.folder, 0)

    def test_an_older_file_or_half_a_file_is_blamed(self) -> None:
        for wrong in (text(0), text(1)[:-1], ""):
            self.file.write_text(wrong)
            self.assertRaisesRegex(Complaint, "neither", judge, self.folder, 1)

    def test_a_run_that_is_done_without_its_file_is_blamed(self) -> None:
        self.file.write_text(text(0))
        self.assertRaisesRegex(Complaint, "are done, but", judge, self.folder, 0)

    def test_what_is_left_beside_the_file_is_blamed(self) -> None:
        (self.folder / ".other").touch()
        self.assertRaisesRegex(Complaint, "not removed", judge, self.folder, 1)

    def test_a_run_that_is_not_on_record_is_blamed(self) -> None:
        self.file.write_text(text(2))
        self.assertRaisesRegex(Complaint, "database records", judge, self.folder, 2)

    @unittest.skipIf(MISSING, MISSING)
    def test_an_overtaken_worker_that_can_publish_is_blamed(self) -> None:
        write = next(one for one in all_points(1) if one.call == "write" and "report" in one.file)
        self.assertTrue(overtake(write))
        with mock.patch.object(output, "STEPS", output.STEPS[:-1]):  # the others' places stay
            self.assertRaisesRegex(Complaint, "latest holder", overtake, write)


if __name__ == "__main__":
    unittest.main()
