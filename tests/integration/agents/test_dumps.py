"""The replies and the turns that earlier releases have stored are replayed."""

import leasekit
from tests.integration.support.backend import PostgresSchemaTestCase
from tests.records import old_programs
from tests.records.support import DumpTestCase

REPLY = "from the dump: True"


class AgentDumpTest(DumpTestCase):
    def test_agent_gets_its_recorded_replies(self):
        for subtest in self.each_dump("0.22.0", "0.23.0", "0.27.0", "0.28.0", "0.29.0"):
            with subtest:
                names = self.list_states("agents")
                self.assertEqual(self.finish(old_programs.run_agent, "agents"), [])
                self.assertEqual({leasekit.result(name) for name in names}, {REPLY})

    def test_interrupted_turns_resume(self):
        for subtest in self.each_dump("0.22.0", "0.27.0", "0.28.0", "0.29.0"):
            with subtest:
                self.finish(old_programs.run_turn, "turns")
                answers = "asked/2", "broken/2"
                leasekit.add(*answers, queue="turns")
                self.assertEqual(self.finish(old_programs.run_turn, "turns"), [])
                self.assertEqual([*map(leasekit.result, answers)], [f"{REPLY}, approved"] * 2)


class PostgresAgentDumpTest(PostgresSchemaTestCase, AgentDumpTest):
    pass
