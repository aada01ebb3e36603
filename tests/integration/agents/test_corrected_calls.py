"""A node can correct a tool's invalid call, and no saver records a node that has not."""

from contextlib import suppress

from langgraph.checkpoint.memory import InMemorySaver
from langgraph.func import entrypoint, task
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt

from leasekit.agents import current, tool
from leasekit.langgraph import fenced
from tests.integration.agents.graphs import CONFIG, State, graph_of
from tests.integration.agents.models import ModelTestCase


class CorrectedCallTest(ModelTestCase):
    def setUp(self):
        super().setUp()

        @tool(once_per=["order"])
        def refund(order, amount):
            self.calls.append(order)

        self.refund = refund
        unfenced, saver = InMemorySaver(), self.open_saver()
        self.savers = {
            "none": lambda: None,
            "unfenced": lambda: unfenced,
            "fenced": lambda: fenced(saver, current()),
        }

    def omit_amount(self, state):
        with suppress(TypeError):
            self.refund("7")

    def run_graph(self, saver, *nodes):
        def handler(held):
            graph = graph_of(*nodes, checkpointer=self.savers[saver]())
            is_new = held.epoch == 1 or saver == "none"
            graph.invoke({"text": ""} if is_new else None, CONFIG, **options)

        options = {} if saver == "none" else {"durability": "sync"}
        self.run_job(handler, name=saver)

    def test_node_runs_again_until_it_corrects_the_call_for_the_same_order(self):
        def node(state):
            current().allow_skipping()
            self.omit_amount(state)
            self.refund("8" if current().epoch == 1 else "7", 20)

        for saver in self.savers:
            with self.subTest(saver):
                self.calls.clear()
                nodes = node, lambda state: self.refund("later", 1)
                self.assertRaisesRegex(TypeError, "amount", self.run_graph, saver, *nodes)
                self.run_graph(saver, *nodes)
                self.assertEqual(self.calls, ["8", "7", "later"])

    def test_later_node_corrects_nothing(self):
        for saver in self.savers:
            with self.subTest(saver), self.assertRaisesRegex(TypeError, "amount"):
                self.run_graph(saver, self.omit_amount, lambda state: self.refund("7", 20))
        self.assertEqual(self.calls, [])

    def test_parallel_node_corrects_nothing(self):
        def wait(state):
            omitted.append(self.omit_amount(state))
            self.wait_until(lambda: self.calls)

        def call(state):
            self.wait_until(lambda: omitted)
            self.refund("7", 20)

        omitted = []
        builder = StateGraph(State).add_node(wait).add_node(call)
        graph = builder.add_edge(START, "wait").add_edge(START, "call").compile()
        self.assertRaisesRegex(TypeError, "amount", self.run_job, lambda _: graph.invoke({}))

    def test_task_whose_saver_is_unfenced_makes_no_further_call(self):
        @task
        def agent():
            self.omit_amount(None)
            self.refund("8", 20)

        flow = entrypoint(InMemorySaver())(lambda _: agent().result())
        with self.assertLogs("leasekit", "WARNING"), self.assertRaisesRegex(TypeError, "amount"):
            self.run_job(lambda _: flow.invoke(1, CONFIG))
        self.assertEqual(self.calls, [])

    def test_last_node_that_has_only_read_an_answer_is_not_saved_as_finished(self):
        def handler(held):
            graph = graph_of(ask, checkpointer=fenced(saver, held))
            for start in {"text": ""}, Command(resume="yes"):
                graph.invoke(start, CONFIG)

        def ask(state):
            self.omit_amount(interrupt("sure?"))

        saver = self.open_saver()
        self.assertRaisesRegex(TypeError, "amount", self.run_job, handler)
        self.assertEqual(saver.get_tuple(CONFIG).metadata["step"], 0)
