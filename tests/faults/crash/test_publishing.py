#!/usr/bin/env python3
"""Test that the checks in publishing.py accept valid states and reject invalid ones.

python3 tests/faults/crash/test_publishing.py
"""

import sys
import tempfile
import unittest
from pathlib import Path
from typing import Final
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from leasekit import hold
from leasekit.holds.files import publish
from tests.faults.crash.harness import CheckFailed, strace_skip_reason
from tests.faults.crash.publish_worker import job_output
from tests.faults.crash.publishing import (
    RIVAL_JOB,
    check_recovery,
    check_takeover,
    find_fault_points,
)

SKIP_REASON: Final = strace_skip_reason()


class PublishingChecksTest(unittest.TestCase):
    """Each test starts with job 1 published and recorded as done."""

    def setUp(self) -> None:
        parent = tempfile.TemporaryDirectory()
        self.addCleanup(parent.cleanup)
        self.directory = Path(parent.name)
        self.file = self.directory / "report.md"
        with hold("1", once=True, db=self.directory / "db"):
            self.file.write_text(job_output(1))

    def test_acknowledged_output_is_accepted(self) -> None:
        check_recovery(self.directory, 1)
        self.assertEqual(self.file.read_text(), job_output(RIVAL_JOB))  # the check publishes too

    def test_output_of_interrupted_job_is_accepted(self) -> None:
        check_recovery(self.directory, 0)

    def test_old_or_partial_output_is_rejected(self) -> None:
        for content in (job_output(0), job_output(1)[:-1], ""):
            self.file.write_text(content)
            self.assertRaisesRegex(CheckFailed, "neither", check_recovery, self.directory, 1)

    def test_completed_job_without_output_is_rejected(self) -> None:
        self.file.write_text(job_output(0))
        self.assertRaisesRegex(CheckFailed, "are done, but", check_recovery, self.directory, 0)

    def test_leftover_temporary_file_is_rejected(self) -> None:
        (self.directory / ".other").touch()
        self.assertRaisesRegex(CheckFailed, "not removed", check_recovery, self.directory, 1)

    def test_unrecorded_acknowledged_job_is_rejected(self) -> None:
        self.file.write_text(job_output(2))
        self.assertRaisesRegex(CheckFailed, "database records", check_recovery, self.directory, 2)

    @unittest.skipIf(SKIP_REASON, SKIP_REASON)
    def test_publication_by_superseded_worker_is_detected(self) -> None:
        write = next(
            point
            for point in find_fault_points(jobs=1)
            if point.syscall == "write" and "report" in point.file
        )
        self.assertTrue(check_takeover(write))
        # Omit the last step, which removes the staging directories of earlier holders.
        with mock.patch.object(publish, "STAGING_STEPS", publish.STAGING_STEPS[:-1]):
            self.assertRaisesRegex(CheckFailed, "latest holder", check_takeover, write)


if __name__ == "__main__":
    unittest.main()
