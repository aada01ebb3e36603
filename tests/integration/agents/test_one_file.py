"""A saver in the SQLite file that also has the queue."""

import sqlite3
from contextlib import closing

from langgraph.checkpoint.sqlite import SqliteSaver

from leasekit import add, current, sql, work
from tests.integration.agents.turns import TurnTestCase, failing_once, in_sequence, reply


class OneFileTest(TurnTestCase):
    def open_saver(self):
        return self.enterContext(SqliteSaver.from_conn_string(self.db))

    def test_turn_resumes_and_its_node_records_a_step_once(self):
        def store(state):
            with closing(sqlite3.connect(self.db)) as connection, connection:
                sql.fence(connection, current())
                results.append(sql.record_once(connection, current(), "step"))

        results, self.builder = [], in_sequence(reply, failing_once(store))
        add("a")
        self.assertEqual(work(lambda held: self.handler(held)["log"]), [])
        self.assertEqual(results, [True, False])
        self.assertEqual(self.run_turn("b"), ["a", "re: a", "b", "re: b"])
