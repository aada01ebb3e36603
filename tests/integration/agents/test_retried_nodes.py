"""A node that LangGraph retries can reach a step of `record_once` that it has committed."""

from langgraph.graph import START, StateGraph
from langgraph.types import RetryPolicy

from tests.sql.support import SqlTestCase


class RetriedNodeTest(SqlTestCase):
    def test_committed_step_is_skipped(self):
        def store(state):
            results.append(self.app.write_once(held, "invoice"))
            if len(results) == 1:
                raise ConnectionError

        results, graph = [], StateGraph(dict)
        graph.add_node(store, retry_policy=RetryPolicy(initial_interval=0, jitter=False))
        graph.add_edge(START, "store")
        with self.assertRaisesRegex(ValueError, "already used"), self.hold(once=True) as held:
            graph.compile().invoke({})
            self.app.write_once(held, "invoice")
        self.assertEqual(results, [True, False])
