"""Requests to a model inside the tasks of a graph."""

import threading
from contextlib import suppress
from functools import partial

from langgraph.checkpoint.memory import InMemorySaver
from langgraph.graph import START, StateGraph
from langgraph.types import RetryPolicy, Send

from leasekit import (
    GiveUp,
    NotPerformed,
)
from leasekit.agents import current, tool
from tests.integration.agents.graphs import CONFIG
from tests.integration.agents.turns import State, TurnTestCase, failing_once, in_sequence


class TaskTest(TurnTestCase):
    """Equal requests are numbered within their task."""

    def test_resumed_graph_reuses_no_reply(self):
        fail = failing_once()
        self.builder = in_sequence(self.ask_model, self.ask_model, fail, self.ask_model)
        self.assertRaises(OSError, self.run_turn, "a")
        self.assertEqual((len(set(self.run_turn("a"))), len(self.requests)), (4, 3))

    def test_changed_prompt_of_a_retried_node_is_new(self):
        def ask_and_act(state):
            self.ask_model(state, f"Release {current().epoch}")
            current().effect("mail", self.calls.append)

        self.builder = in_sequence(failing_once(ask_and_act))
        self.assertRaises(OSError, self.run_turn, "a")
        self.run_turn("a")
        self.assertEqual((len(self.requests), len(self.calls)), (2, 1))

    def test_resumed_loop_around_a_subgraph_reuses_no_reply(self):
        subgraph, fail = in_sequence(self.ask_model).compile(), failing_once()

        def delegate(state):
            if len(state["log"]) == 2:
                fail(state)
            return subgraph.invoke({"log": []})

        self.builder = in_sequence(delegate)
        self.builder.add_conditional_edges("n0", lambda s: "n0" if len(s["log"]) < 3 else "__end__")
        self.assertRaises(OSError, self.run_turn, "a")
        self.assertEqual((len(set(self.run_turn("a"))), len(self.requests)), (3, 2))

    def test_branch_does_not_get_the_reply_of_its_finished_sibling(self):
        subgraph, fail = in_sequence(self.ask_model).compile(), failing_once()

        def branch(state):
            if state["log"] == ["B"]:
                self.wait_until(lambda: self.saver.get_tuple(CONFIG).pending_writes)
                fail(state)
            return subgraph.invoke({"log": []})

        builder = self.builder = StateGraph(State).add_node(branch)
        builder.add_conditional_edges(START, lambda _: [Send("branch", {"log": [x]}) for x in "AB"])
        self.assertRaises(OSError, self.run_turn, "a", durability="sync")
        self.assertEqual((len(set(self.run_turn("a"))), len(self.requests)), (3, 2))

    def test_graph_without_its_checkpoints_replays_its_replies(self):
        self.builder = in_sequence(self.ask_model, in_sequence(self.ask_model).compile())

        def in_memory(held):
            config = {"configurable": {"thread_id": held.epoch}}
            return self.builder.compile(InMemorySaver()).invoke({"log": []}, config)

        self.assertEqual(self.attempt(in_memory), self.attempt(in_memory))
        with self.losing_writes("put", lambda config, checkpoint, data, _: data["step"] >= 0):
            self.assertRaises(OSError, self.run_turn, "a")
        self.run_turn("a")
        self.assertEqual(len(self.requests), 4)

    def test_branches_keep_their_replies_in_any_order(self):
        def branch(state):
            if (state["log"] == ["A"]) == (current().epoch == 1):
                self.wait_until(lambda: current().epoch in self.calls)
            update = self.ask({"log": []})
            self.calls.append(current().epoch)
            return update

        builder = StateGraph(State).add_node(branch)
        builder.add_conditional_edges(START, lambda _: [Send("branch", {"log": [x]}) for x in "AB"])
        for name, ask in (
            ("node", self.ask_model),
            ("subgraph", in_sequence(self.ask_model).compile().invoke),
        ):
            self.calls.clear()
            self.ask = ask
            first, second = (
                self.attempt(lambda _: builder.compile().invoke({"log": []}), name=name)
                for _ in "12"
            )
            self.assertEqual(first, second)

    def test_second_thread_does_not_get_the_reply_of_the_first(self):
        self.builder = in_sequence(self.ask_model)
        first = self.attempt(partial(self.handler, thread_id="first"))
        self.assertNotEqual(self.attempt(partial(self.handler, thread_id="second")), first)

    def test_unfenced_saver_does_not_record_the_apology_for_a_conflict(self):
        def apologize(state):
            with suppress(Exception):
                return self.ask_model(state, f"It is 12:0{current().epoch}.")
            return {"log": ["sorry"]}

        def handler(held):
            config = {"configurable": {"thread_id": str(held.epoch)}}
            in_sequence(apologize).compile(self.saver).invoke({"log": []}, config)
            held.effect("mail", str)

        self.attempt(handler)
        self.assertRaises(GiveUp, self.run_job, handler)
        self.assertNotIn("sorry", str(list(self.saver.list(None))))

    def test_tool_of_a_parallel_task_does_not_keep_a_retry_from_asking_again(self):
        def send(state):
            self.wait_until(lambda: has_reply.is_set())
            current().effect("mail", self.calls.append)

        def ask_until_valid(state):
            update = self.ask_model(state)
            has_reply.set()
            self.wait_until(lambda: self.calls)
            return fail(update)

        fail, has_reply = failing_once(dict), threading.Event()
        policy = RetryPolicy(retry_on=OSError, initial_interval=0, jitter=False)
        self.builder = in_sequence(send).add_node("ask", ask_until_valid, retry_policy=policy)
        self.builder.add_edge(START, "ask")
        self.run_turn("a")
        self.assertEqual(len(self.requests), 2)

    def test_parallel_task_answers_no_refusal(self):
        @tool(once_per=[])
        def refund():
            if not self.requests:
                has_refused.set()
                raise NotPerformed("the same question")
            self.calls.append("refund")

        def ask_after_refusal(state):
            self.wait_until(
                lambda: has_refused.is_set() and self.saver.get_tuple(CONFIG).pending_writes
            )
            return self.ask_model(state)

        has_refused = threading.Event()
        builder = self.builder = StateGraph(State).add_node("a", lambda state: refund())
        builder.add_node("b", ask_after_refusal).add_edge(START, "a").add_edge(START, "b")
        self.assertRaises(NotPerformed, self.run_turn, "a")
        self.run_turn("a")
        self.assertEqual(self.calls, ["refund"])
