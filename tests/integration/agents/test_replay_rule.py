"""`Held.require_replay` in LangGraph, whose saver lets a retry skip nodes."""

from langgraph.checkpoint.memory import InMemorySaver
from langgraph.func import entrypoint, task
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt

from leasekit import GiveUp, retry
from leasekit.agents import current
from leasekit.testing import Violation, check_replay
from tests.integration.agents.graphs import CONFIG
from tests.integration.agents.turns import State, TurnTestCase, failing_once, in_sequence
from tests.integration.support.backend import PostgresMixin


class GraphTest(TurnTestCase):
    def setUp(self):
        super().setUp()
        self.acts = []

    def handler(self, held, question=None, **options):
        held.require_replay(wait=0)
        return super().handler(held, question, **options)

    def acting(self, step):
        return lambda state: current().effect(step, lambda key: self.acts.append(step))

    def run_nodes(self, *nodes):
        self.builder = in_sequence(*nodes)
        self.run_turn("job")

    def assert_resumes(self, *acts, **options):
        self.assertRaises(OSError, self.run_turn, "job", **options)
        self.run_turn("job", **options)
        self.assertEqual(self.acts, list(acts))

    def test_saved_node_stands_for_its_act(self):
        nodes = self.acting("a"), failing_once(self.acting("b")), self.acting("c")
        self.builder = in_sequence(*nodes)
        self.assert_resumes("a", "b", "c")

    def test_saved_branch_stands_for_its_act(self):
        self.builder = in_sequence(self.acting("a"))
        self.builder.add_node("n1", lambda state: self.acting(interrupt("which?"))(state))
        self.builder.add_edge(START, "n1")

        def handler(held):
            held.require_replay(wait=0)
            question = {"log": []} if held.epoch == 1 else Command(resume="b")
            if "__interrupt__" in self.builder.compile(self.saver).invoke(question, CONFIG):
                raise OSError

        self.assertRaises(OSError, self.run_job, handler)
        self.run_job(handler)
        self.assertEqual(self.acts, ["a", "b"])

    def test_saved_entry_edge_stands_for_its_act(self):
        self.builder = StateGraph(State).add_node("n", failing_once(self.acting("b")))
        self.builder.add_conditional_edges(START, lambda state: self.acting("a")(state) or "n")
        self.assert_resumes("a", "b")

    def test_saved_node_stands_for_a_subgraph_without_a_saver(self):
        subgraph = in_sequence(self.acting("a")).compile(checkpointer=False)
        self.builder = in_sequence(subgraph, failing_once(self.acting("b")))
        self.assert_resumes("a", "b")

    def test_saved_task_stands_for_its_subgraph_while_another_call_of_it_runs(self):
        nodes = {"a": self.acting("a"), "b": failing_once(self.acting("b"))}

        @task
        def serve(item):
            in_sequence(nodes[item]).compile().invoke({"log": []})

        @entrypoint(checkpointer=self.saver)
        def serve_all(items):
            return [serve(item).result() for item in items]

        def handler(held):
            held.require_replay(wait=0)
            serve_all.invoke("ab" if held.epoch == 1 else None, CONFIG)

        self.assertRaises(OSError, self.run_job, handler)
        self.run_job(handler)
        self.assertEqual(self.acts, ["a", "b"])

    def test_graph_in_memory_can_share_the_id_of_a_saved_thread(self):
        def handler(held):
            held.require_replay(wait=0)
            scratch = in_sequence(self.acting("a")).compile(InMemorySaver())
            scratch.invoke({"log": []}, {"configurable": {"thread_id": "thread"}})
            self.handler(held)

        self.builder = in_sequence(self.acting("b"), failing_once())
        self.assertRaises(OSError, self.run_job, handler)
        self.run_job(handler)
        self.assertEqual(self.acts, ["a", "b"])

    def test_turn_that_has_stopped_at_an_interrupt_reaches_its_own_acts(self):
        def node(state):
            current().effect("outer", self.acting("a"))
            interrupt("continue?")

        self.builder = in_sequence(node)
        handler = failing_once(lambda held: self.handler(held)["log"])
        self.assertRaises(OSError, self.run_job, handler)
        self.run_job(handler)
        self.assertEqual(self.acts, ["a"])

    def test_restored_node_stands_for_its_act_again(self):
        self.assertRaises(OSError, self.run_nodes, failing_once(self.acting("refund")))
        self.assertRaises(GiveUp, self.run_nodes, self.acting("voucher"))
        retry("job")
        self.builder = in_sequence(self.acting("refund"), failing_once(), self.acting("mail"))
        self.assert_resumes("refund", "mail")

    def test_node_that_was_saved_without_its_act_stops_every_retry(self):
        self.assertRaises(OSError, self.run_nodes, failing_once(self.acting("refund")))
        for _ in range(2):
            self.assertRaises(GiveUp, self.run_nodes, self.ask_model, self.acting("voucher"))
            retry("job")
        self.assertEqual(self.acts, ["refund"])

    def test_graph_that_has_lost_its_checkpoints_must_reach_its_later_acts(self):
        def handler(held):
            held.require_replay(wait=0)
            first = self.acting("voucher") if held.epoch > 1 else lambda state: None
            graph = in_sequence(first, self.acting("refund")).compile(InMemorySaver())
            graph.invoke({"log": []}, CONFIG)

        self.assertRaises(Violation, check_replay, handler)
        self.assertEqual(self.acts, ["refund"])

    def test_act_of_an_earlier_turn_is_not_required(self):
        def node(state):
            self.acting(current().name)(state)
            interrupt("continue?")

        self.builder = in_sequence(failing_once(node))
        self.run_turn("question")
        self.assertRaises(OSError, self.run_turn, "answer", Command(resume="yes"))
        self.run_turn("answer", Command(resume="yes"))
        self.assertEqual(self.acts, ["question", "answer"])


class PostgresGraphTest(PostgresMixin, GraphTest):
    pass
