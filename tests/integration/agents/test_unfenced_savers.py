"""A job that resumes an unfenced saver's checkpoint is not done without a call that it stopped."""

import asyncio
import os
from contextlib import suppress
from importlib.metadata import version

from langchain_core.messages import AIMessage
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.config import get_config
from langgraph.graph import END, START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import Command, Send, interrupt

from leasekit import Retry
from leasekit.testing import run_job
from tests.holds.effects.support import EffectTestCase
from tests.integration.agents.graphs import CONFIG, State, graph_of


class UnfencedSaverTest(EffectTestCase):
    """A refund waits for its approval in the first attempt, unless its order is in lower case."""

    def setUp(self):
        super().setUp()
        self.saver = InMemorySaver()

    def new_refund(self, held):
        @held.tool(once_per=["order"], refusals=[Retry])
        def refund(order: str):
            """Refund an order."""
            if held.epoch == 1 and order.isupper():
                raise Retry(after=0)
            self.calls.append(order)

        return refund

    def run_attempt(self, new_graph, question):
        def handler(held):
            new_graph(held).invoke(question if held.epoch == 1 else None, CONFIG)

        run_job(handler, db=os.environ["LEASES_DB"])

    def assert_pays(self, orders, *, catches_errors, **config):
        def new_graph(held):
            held.allow_skipping()  # this saver does not stand for the refunds that it has saved
            tools = ToolNode([self.new_refund(held)], handle_tool_errors=catches_errors)
            builder = StateGraph(MessagesState).add_node(tools)
            builder.add_conditional_edges(START, lambda _: [Send("tools", each) for each in asked])
            return builder.compile(self.saver).with_config(config)

        calls = [{"name": "refund", "args": {"order": each}, "id": each} for each in orders]
        asked = [{"messages": [AIMessage("", tool_calls=[each])]} for each in calls]
        self.assertRaises(Retry, self.run_attempt, new_graph, {"messages": []})
        self.run_attempt(new_graph, None)
        self.assertCountEqual(self.calls, orders)

    def test_node_that_catches_a_decision_runs_again(self):
        self.assert_pays("A", catches_errors=True)

    def test_parallel_nodes_that_catch_a_decision_run_again(self):
        # LangGraph commits them in a callback, whose error it only logs before version 1.3.7.
        release = tuple(map(int, version("langgraph").split(".")[:3]))
        check_logs = self.assertLogs if release < (1, 3, 7) else self.assertNoLogs
        with check_logs("concurrent.futures"):
            self.assert_pays("AB", catches_errors=True)

    def test_parallel_nodes_that_do_not_catch_a_decision_fail_as_usual(self):
        # LangGraph logs an error of its own if another node ends after the one that fails.
        with self.assertNoLogs("concurrent.futures"):
            self.assert_pays("aB", catches_errors=False, max_concurrency=1)

    def test_saved_node_cannot_hide_the_missing_outcome_of_a_tool_with_a_key(self):
        def new_graph(held):
            @held.tool(once_per=[], key="key", repeat=True)
            def charge(key):
                raise TimeoutError

            def node(state):
                with suppress(TimeoutError):
                    charge()

            return graph_of(node, checkpointer=self.saver)

        self.assertRaisesRegex(RuntimeError, "charge", self.run_attempt, new_graph, {"text": ""})
        self.assertRaisesRegex(RuntimeError, "unknown", self.run_attempt, new_graph, None)

    def test_node_that_catches_an_invalid_call_runs_again(self):
        def new_graph(held):
            def node(state):
                with suppress(TypeError):
                    self.new_refund(held)(object() if held.epoch == 1 else "A")

            return graph_of(node, checkpointer=self.saver)

        self.assertRaises(TypeError, self.run_attempt, new_graph, {"text": ""})
        self.run_attempt(new_graph, None)
        self.assertEqual(self.calls, ["A"])

    def test_node_whose_conditional_edge_is_postponed_runs_again(self):
        def new_graph(held):
            def route(state):
                self.new_refund(held)("A")
                return END

            builder = StateGraph(State).add_node("write", lambda state: {"text": "draft"})
            builder.add_edge(START, "write").add_conditional_edges("write", route)
            return builder.compile(self.saver)

        self.assertRaises(Retry, self.run_attempt, new_graph, {"text": ""})
        self.run_attempt(new_graph, None)
        self.assertEqual(self.calls, ["A"])

    def test_decision_in_a_subgraph_warns(self):
        def new_graph(held):
            inner = graph_of(lambda state: self.new_refund(held)("A"))
            return graph_of(inner, checkpointer=self.saver)

        with self.assert_warns_once("not fenced"), self.assertRaises(Retry):
            self.run_attempt(new_graph, {"text": ""})

    def test_node_can_catch_the_decision_of_work_that_runs_inside_it(self):
        def node(state):
            with suppress(Retry), self.hold() as held:
                self.new_refund(held)("A")
            return {"text": "postponed"}

        graph = graph_of(node, checkpointer=self.saver)
        self.assertEqual(graph.invoke({"text": ""}, CONFIG), {"text": "postponed"})

    def test_unknown_internals_of_langgraph_warn(self):
        def node(state):
            del get_config()["configurable"]["__pregel_read"]
            self.new_refund(held)("a")

        with self.assert_warns_once("unexpected internals"), self.hold() as held:
            graph_of(node, checkpointer=self.saver).invoke({"text": ""}, CONFIG)

    def abandon_retry(self, then):
        """Run a node that leaves a tool and calls `then(held)`. The tool then raises Retry."""

        async def agent(held):
            has_started, has_finished = asyncio.Event(), asyncio.Event()

            @held.tool(once_per=[], refusals=[Retry])
            async def notify():
                has_started.set()
                await has_finished.wait()
                raise Retry

            async def node(state):
                task = asyncio.create_task(notify())
                await has_started.wait()
                task.cancel()
                with suppress(Retry):
                    then(held)
                return {"text": "sorry"}

            try:
                await graph_of(node, checkpointer=self.saver).ainvoke({"text": ""}, CONFIG)
            finally:
                has_finished.set()

        run_job(agent, db=os.environ["LEASES_DB"])

    def test_retry_after_its_node_has_finished_leaves_its_step_owed(self):
        self.assertRaises(Retry, self.abandon_retry, lambda held: None)
        self.assertEqual([each.step for each in self.job().effects], ["notify()"])

    def test_retry_after_its_node_was_discarded_stands(self):
        self.assertRaises(Retry, self.abandon_retry, lambda held: self.new_refund(held)("A"))
        self.assertFalse(self.job().effects)

    def test_tool_that_a_subgraph_never_awaits_before_a_handoff_gives_the_job_up(self):
        def new_graph(held):
            def hand_off(state):
                self.addCleanup(held.tool(once_per=[])(asyncio.sleep)(0).close)
                return Command(graph=Command.PARENT, update={"text": "sent"})

            return graph_of(graph_of(hand_off), checkpointer=self.saver)

        self.assertRaisesRegex(
            Exception, "never awaited", self.run_attempt, new_graph, {"text": ""}
        )
        self.assert_job("given up", 1)

    def test_call_of_a_finished_node_is_owed_although_the_effect_around_its_graph_fails(self):
        def handler(held):
            def node(state):
                self.addCleanup(held.tool(once_per=[])(asyncio.sleep)(0).close)

            def run_graph(key):
                graph_of(node, checkpointer=self.saver).invoke({"text": ""}, CONFIG)
                raise OSError

            held.effect("graph", run_graph, repeat=True)

        self.assertRaises(OSError, run_job, handler, db=os.environ["LEASES_DB"])
        self.assertEqual([each.step for each in self.job().effects], ["sleep()"])

    def test_node_that_is_interrupted_before_it_awaits_its_tool_can_resume(self):
        async def agent(held):
            async def node(state):
                call = held.tool(once_per=[])(asyncio.sleep)(0, "sent")
                self.addCleanup(call.close)
                await asyncio.to_thread(interrupt, "send?")
                return {"text": await call}

            graph = graph_of(node, checkpointer=self.saver)
            await graph.ainvoke({"text": ""}, CONFIG)
            return await graph.ainvoke(Command(resume=True), CONFIG)

        self.assertEqual(run_job(agent), {"text": "sent"})

    def test_tool_that_a_node_never_awaits_leaves_the_job_unknown(self):
        def new_graph(held):
            sleep = held.tool(once_per=[])(asyncio.sleep)
            return graph_of(lambda state: {"text": repr(sleep(0))}, checkpointer=self.saver)

        with self.assertWarns(RuntimeWarning), self.assertRaisesRegex(Exception, "never awaited"):
            self.run_attempt(new_graph, {"text": ""})
        self.assert_job("unknown", 1)
