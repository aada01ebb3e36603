"""A fixture that tests share lasts exactly as long as their process."""

import os
import subprocess
import sys
import unittest

from tests.support.core import PROJECT_ROOT
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

# Prints a fixture's location, and whether it still exists after a forked child has ended.
FORK_AFTER_CREATING = """
import multiprocessing, os, tempfile
from tests.support.lifetime import keep_until_exit
directory = keep_until_exit(tempfile.TemporaryDirectory())
child = multiprocessing.get_context("fork").Process()
child.start()
child.join()
print(directory, os.path.exists(directory), sep="\\n")"""


class SharedFixtureTest(unittest.TestCase):
    @slow
    @unittest.skipUnless(hasattr(os, "fork"), "needs os.fork")
    def test_directory_survives_a_forked_child_and_is_removed_at_exit(self) -> None:
        process = subprocess.run(
            [sys.executable, "-W", "error", "-c", FORK_AFTER_CREATING],
            cwd=PROJECT_ROOT,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
        )
        self.assertEqual((process.returncode, process.stderr), (0, ""))
        directory, existed_after_the_fork = process.stdout.splitlines()
        self.assertEqual(existed_after_the_fork, "True")
        self.assertFalse(os.path.exists(directory))
