"""A command imports no slow module that it does not need, and tunes only its own process."""

import gc
import os
import sys
import unittest

from leasekit import add, hold
from tests.support.commands import CommandTest
from tests.support.slow import slow

LIST_MODULES = """
import sys
before = {*sys.modules}
from leasekit.__main__ import main
status = main()
print(*sys.modules.keys() - before)
sys.exit(status)"""
LISTING = sys.executable, "-c", LIST_MODULES
# No subcommand here needs these.
SLOW_MODULES = {"_colorize", "asyncio", "inspect", "logging", "ssl", "subprocess", "traceback"}


@slow
@unittest.skipUnless(os.name == "posix", "run and effect require a POSIX system")
class ImportTest(CommandTest):
    def assert_not_imported(self, modules, *argv, **options):
        exit_status, stdout, stderr = self.leases(*argv, **options)
        self.assertEqual((exit_status, stderr), (0, ""))
        imported = {*stdout.splitlines()[-1].split()}
        self.assertIn("leasekit.cli.options", imported)
        self.assertEqual(imported & {*modules, *SLOW_MODULES}, set())

    def test_run(self):
        modules = "hashlib", "json", "pathlib", "shutil", "leasekit.records.migrations"
        self.assert_not_imported(modules, "run", "name", "true", program=LISTING)

    def test_retry_without_effects_does_not_load_the_replay_rule(self):
        with hold("name", db=self.db):
            pass
        modules = "hashlib", "pathlib", "leasekit.cli.process.command_rule"
        self.assert_not_imported(modules, "run", "--once", "name", "true", program=LISTING)

    def test_effect(self):
        modules = "pathlib", "leasekit.holds.gate"
        effect = *LISTING, "effect", "step", "true"
        self.assert_not_imported(modules, "run", "--once", "name", *effect)

    def test_status(self):
        add("job", db=self.db)
        modules = "leasekit.holds", "leasekit.queue.details"
        self.assert_not_imported(modules, "status", program=LISTING)


class CollectorTest(CommandTest):
    def test_call_with_arguments_leaves_the_garbage_collector_alone(self):
        before = gc.isenabled(), gc.get_freeze_count()
        self.assertEqual(self.run_in_process("add", "job")[0], 0)
        self.assertEqual(gc.isenabled(), before[0])
        self.assertLessEqual(gc.get_freeze_count(), before[1])

    @slow
    def test_command_collects_garbage_while_it_runs(self):
        code = "import gc; from leasekit.__main__ import main; main(); print(gc.isenabled())"
        _, stdout, _ = self.leases("add", "job", program=(sys.executable, "-c", code))
        self.assertEqual(stdout.splitlines()[-1], "True")
