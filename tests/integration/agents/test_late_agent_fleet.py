"""Work that an agent joins late behaves as on 0.22.0, whichever release makes each attempt."""

import inspect
import re
import sys

from tests.integration.agents import late_agent
from tests.integration.support.backend import PostgresSchemaTestCase
from tests.jobs.support import SchemaTestCase
from tests.support.commands import TIMEOUT_SECONDS

# The ID of a call, the digest of a graph's task, a duration and a tick.
VARYING = re.compile(r'^\w+|\w{32}(?= \w+/)|\d+\.\d+|(?<="tick":)\d+')
READ_STEPS = "SELECT step, state, attempt, epoch, result, call_id FROM leases_effect ORDER BY step"


class FleetTest(SchemaTestCase):
    release = "0.22.0"

    def start_new(self, program, *argv):
        return self.start(*argv, program=(sys.executable, "-c", program))

    def run_attempts(self, scenario, *starters):
        """Return the output of each attempt and the stored steps, and then delete the work."""
        outputs = []
        for start in starters:
            process = start(inspect.getsource(late_agent), scenario)
            stdout, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
            self.assertEqual(process.returncode, 0, stderr)
            outputs.append(re.sub(";.*", "", stdout))  # the advice in a warning can change
        steps = [(*row, VARYING.sub("", notes)) for *row, notes in self.query(READ_STEPS)]
        self.execute("DELETE FROM leases_effect; DELETE FROM sink; DELETE FROM lease")
        return outputs, steps

    def test_upgrade_and_downgrade_change_no_call_warning_or_stored_step(self):
        old, new = self.start_old, self.start_new
        for scenario in late_agent.SCENARIOS:
            with self.subTest(scenario):
                expected = self.run_attempts(scenario, old, old)
                self.assertEqual(self.run_attempts(scenario, old, new), expected)
                self.assertEqual(self.run_attempts(scenario, new, old), expected)


class PostgresFleetTest(PostgresSchemaTestCase, FleetTest):
    pass
