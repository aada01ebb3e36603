"""Run scripts that call `leases effect`."""

import json
import shlex

from tests.support.commands import LEASES, CommandTest

EFFECT = shlex.join([*LEASES, "effect"])


class EffectCommandTestCase(CommandTest):
    def run_once(self, script, *options, name="job"):
        return self.run_in_process("run", "--once", *options, "--", name, "--", "sh", "-c", script)

    def work(self, script, *options):
        return self.run_in_process("work", "--attempts", "1", *options, "sh", "-c", script)

    def calls(self):
        path = self.folder / "calls"
        return path.read_text().split() if path.exists() else []

    def jobs(self):
        return json.loads(self.run_in_process("status", "--json", "--done")[1])["jobs"]
