"""A fixture that tests share lasts exactly as long as their process."""

from __future__ import annotations

import os
import subprocess
import sys
import unittest

from tests.support.core import PROJECT_ROOT
from tests.support.lifetime import SHARED_DIRECTORY_VARIABLE
from tests.support.releases import LATEST_RELEASE, extract_release
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

# Prints a shared release's location, and whether it still exists after a forked child has ended.
FORK_AFTER_EXTRACTING = """
import multiprocessing, sys
from tests.support.releases import extract_release
release = extract_release(sys.argv[1])
child = multiprocessing.get_context("fork").Process()
child.start()
child.join()
print(release, (release / "leases.py").exists(), sep="\\n")"""


class SharedFixtureTest(unittest.TestCase):
    @slow
    @unittest.skipUnless(hasattr(os, "fork"), "needs os.fork")
    def test_release_survives_a_forked_child_and_is_removed_at_exit(self) -> None:
        extract_release(LATEST_RELEASE)  # skips the test without the Git history
        environment = dict(os.environ)
        environment.pop(SHARED_DIRECTORY_VARIABLE, None)
        process = subprocess.run(
            [sys.executable, "-W", "error", "-c", FORK_AFTER_EXTRACTING, LATEST_RELEASE],
            cwd=PROJECT_ROOT,
            env=environment,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
        )
        self.assertEqual((process.returncode, process.stderr), (0, ""))
        release, existed_after_the_fork = process.stdout.splitlines()
        self.assertEqual(existed_after_the_fork, "True")
        self.assertFalse(os.path.exists(release))
