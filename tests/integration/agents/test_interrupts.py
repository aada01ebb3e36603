"""No step of a LangGraph task gets the answer to another step's `interrupt`."""

import asyncio
import os
from contextlib import suppress
from unittest import mock

from langchain_core.messages import AIMessage
from langchain_core.tools import tool
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.errors import GraphInterrupt
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import Command, interrupt

from leasekit import GiveUp, NotPerformed, Retry, retry
from leasekit.agents.replay import stored_calls
from leasekit.testing import run_job
from tests.holds.effects.support import EffectTestCase
from tests.integration.support.backend import PostgresQueueTestCase

MAX_ATTEMPTS = 8


class InterruptTest(EffectTestCase):
    """A person approves only the refund A. `calls` has the refunds that were paid."""

    def setUp(self):
        super().setUp()
        self.saver, self.asked = InMemorySaver(), []

    def refund(self, order: str) -> str:
        """Refund an order. Those in lower case are too small to need an approval."""
        if order.isupper() and interrupt(order) != "yes":
            return "declined"
        self.calls.append(order)
        return "paid"

    def wrap(self, held, **options):
        return held.tool(once_per=["order"], **(options or {"refusals": [GraphInterrupt]}))(
            self.refund
        )

    def converse(self, new_node, orders="", invoke=lambda graph, *args: graph.invoke(*args)):
        """Answer each question in a new attempt, and return the last messages."""

        def handler(held):
            builder = StateGraph(MessagesState).add_node("tools", new_node(held))
            graph = builder.add_edge(START, "tools").compile(checkpointer=self.saver)
            calls = [{"name": "refund", "args": {"order": each}, "id": each} for each in orders]
            start = {"messages": [AIMessage("", tool_calls=calls)]}
            if self.asked:
                start = answers.pop() if answers else None  # which continues after a failure
            state = invoke(graph, start, {"configurable": {"thread_id": "thread"}})
            if "__interrupt__" in state:
                self.asked.append(state["__interrupt__"][0].value)
                answers.append(Command(resume="yes" if self.asked[-1] == "A" else "no"))
                raise Retry(after=0)
            return [message.content for message in state["messages"][1:]]

        answers = []
        for _ in range(MAX_ATTEMPTS):
            with suppress(Retry, ConnectionError):
                return run_job(handler, db=os.environ["LEASES_DB"])
        return self.fail(f"it keeps asking: {self.asked}")

    def assert_gives_up(self, *arguments):
        self.assertRaisesRegex(GiveUp, "stored approval", self.converse, *arguments)
        self.assertEqual(self.job().state, "given up")
        self.assertNotIn("B", self.calls)

    def test_one_call_that_asks_works_beside_others(self):
        replies = self.converse(lambda held: ToolNode([tool(self.wrap(held))]), "bAc")
        self.assertEqual((replies, sorted(self.calls)), (["paid"] * 3, ["A", "b", "c"]))

    def test_two_parallel_calls_give_up(self):
        self.assert_gives_up(lambda held: ToolNode([tool(self.wrap(held))]), "AB")

    def test_two_calls_that_ask_in_different_attempts_give_up_and_a_retry_pays_nothing(self):
        def new_node(held):
            return lambda state: {"messages": list(map(self.wrap(held), "AB"))}

        self.assert_gives_up(new_node)
        retry("job")
        self.assert_gives_up(new_node)
        self.assertEqual(self.calls, ["A"])

    def test_repeatable_steps_give_up_too(self):
        def new_node(held):
            def node(state):
                self.wrap(held, repeat=True)("A")
                held.effect("B", lambda key: self.refund("B"), repeat=True)

            return node

        self.assert_gives_up(new_node)

    def test_call_that_overtakes_the_asker_does_not_get_its_answer(self):
        def new_node(held):
            @held.tool(once_per=["order"], refusals=[GraphInterrupt])
            async def refund(order: str) -> str:
                """Refund an order."""
                await asyncio.sleep(0.2 if (order == "B") == (held.epoch == 1) else 0.02)
                return self.refund(order)

            return ToolNode([tool(refund)])

        loop = asyncio.new_event_loop()
        self.addCleanup(loop.close)
        self.assert_gives_up(
            new_node, "AB", lambda graph, *args: loop.run_until_complete(graph.ainvoke(*args))
        )

    def ask_in_subgraph(self, order):
        builder = StateGraph(MessagesState)
        builder.add_node("ask", lambda state: {"messages": [self.refund(order)]})
        subgraph = builder.add_edge(START, "ask").compile()
        return subgraph.invoke({"messages": []})["messages"][-1].content

    def delegating(self, held):
        @held.tool(once_per=["order"], repeat=True)
        def refund(order: str) -> str:
            """Let a sub-agent refund an order."""
            return self.ask_in_subgraph(order)

        return refund

    def test_subgraphs_of_parallel_steps_give_up(self):
        self.assert_gives_up(lambda held: ToolNode([tool(self.delegating(held))]), "AB")

    def test_subgraphs_of_consecutive_steps_and_a_later_question_get_their_own_answers(self):
        def new_node(held):
            refund = self.delegating(held)
            return lambda state: {"messages": [*map(refund, "BA"), *map(self.refund, "CD")]}

        self.assertEqual(self.converse(new_node), ["declined", "paid", "declined", "declined"])
        self.assertEqual((self.asked, self.calls), ([*"BACD"], ["A"]))

    def test_subgraph_of_the_next_step_does_not_get_a_used_answer_after_a_failure(self):
        def new_node(held):
            def node(state):
                first = self.delegating(held)("A")
                if held.epoch == 2:
                    raise ConnectionError
                return {"messages": [first, self.delegating(held)("B")]}

            return node

        self.assertEqual(self.converse(new_node), ["paid", "declined"])

    def test_interrupt_that_the_previous_release_has_stored_counts(self):
        def new_node(held):
            return lambda state: {"messages": [self.wrap(held)("A"), self.refund("B")]}

        with mock.patch.object(stored_calls, "add_positions"):  # which 0.21.0 does not have
            self.assertEqual(self.converse(new_node), ["paid", "declined"])

    def test_step_that_asked_under_the_previous_release_is_the_only_asker(self):
        def new_node(held):
            def node(state):
                self.wrap(held)("A")
                if held.epoch == 2:
                    raise ConnectionError
                self.wrap(held)("B")

            return node

        with mock.patch.object(stored_calls, "add_positions"):
            self.assert_gives_up(new_node)

    def test_replay_does_not_pass_its_answer_to_a_question_outside_any_step(self):
        def new_node(held):
            return lambda state: {"messages": [self.wrap(held)("A"), self.refund("B")]}

        self.assertEqual(self.converse(new_node), ["paid", "declined"])
        self.assertEqual((self.asked, self.calls), (["A", "B"], ["A"]))

    def assert_answer_is_not_passed_on_after_a_crash(self, ask):
        def new_node(held):
            def put_writes(config, writes, task_id, task_path=""):
                if held.epoch != 2 or not task_id.strip("0-"):  # it dies after saving its input
                    InMemorySaver.put_writes(self.saver, config, writes, task_id, task_path)

            def node(state):
                first = self.wrap(held)("A")
                if held.epoch == 2:
                    raise ConnectionError
                return {"messages": [first, ask("B")]}

            self.saver.put_writes = put_writes
            return node

        self.assertEqual((self.converse(new_node), self.asked), (["paid", "declined"], [*"AB"]))

    def test_answer_that_a_crash_has_left_waiting_does_not_reach_the_next_question(self):
        self.assert_answer_is_not_passed_on_after_a_crash(self.refund)

    def test_answer_that_a_crash_has_left_waiting_does_not_reach_a_subgraph(self):
        self.assert_answer_is_not_passed_on_after_a_crash(self.ask_in_subgraph)

    def test_step_beside_a_question_outside_any_step_gives_up(self):
        def new_node(held):
            def node(state):
                with suppress(GraphInterrupt):  # as in a ToolNode, which reports only one
                    self.refund("B")
                self.wrap(held)("A")

            return node

        self.assert_gives_up(new_node)

    def test_step_gets_its_answer_although_another_argument_has_changed(self):
        def new_node(held):
            @held.tool(once_per=["order"], refusals=[GraphInterrupt])
            def refund(order, note):
                return self.refund(order)

            return lambda state: {"messages": [refund("A", f"attempt {held.epoch}")]}

        self.assertEqual((self.converse(new_node), self.asked), (["paid"], ["A"]))

    def test_question_between_a_refusal_and_an_equal_call_gives_up_at_a_replay(self):
        def new_node(held):
            @held.tool(once_per=[])
            def send():
                if refusals:
                    raise refusals.pop()

            def node(state):
                try:
                    send()
                except NotPerformed:
                    interrupt("A")
                    send()
                return {"messages": [self.refund("B")]}

            refusals = [NotPerformed()]
            return node

        self.assertRaisesRegex(GiveUp, "after a failure", self.converse, new_node)
        self.assertEqual(self.calls, [])

    def test_two_calls_of_one_step_with_open_questions_give_up(self):
        def new_node(held):
            refund = held.tool(once_per=[], refusals=[GraphInterrupt])(self.refund)

            def node(state):
                with suppress(GraphInterrupt):
                    refund("A")
                refund("B")

            return node

        self.assert_gives_up(new_node)

    def test_answer_to_a_check_does_not_reach_the_next_question(self):
        def new_node(held):
            def send(key):
                raise ConnectionError

            def node(state):
                held.effect("send", send, check=lambda key: interrupt("A"))
                return {"messages": [self.refund("B")]}

            return node

        self.assertEqual((self.converse(new_node)[-1], self.asked), ("declined", ["A", "B"]))

    def test_replayed_refusal_keeps_its_answer(self):
        def new_node(held):
            @held.tool(once_per=[], refusals=[GraphInterrupt], repeat=True)
            def refund(order):
                if self.refund(order) != "paid":
                    raise NotPerformed
                if len(self.calls) == 1:
                    raise ConnectionError  # which binds the step, so the refusal is replayed
                return "paid"

            def node(state):
                self.assertRaises(NotPerformed, refund, "B")
                return {"messages": [refund("A")]}

            return node

        self.assertEqual((self.converse(new_node), self.asked), (["paid"], [*"BA"]))

    def test_answer_that_a_crash_has_lost_does_not_make_the_next_question_repeat_for_ever(self):
        def new_node(held):
            def put_writes(config, writes, task_id, task_path=""):
                if held.epoch != 2:
                    InMemorySaver.put_writes(self.saver, config, writes, task_id, task_path)

            @held.tool(once_per=[], repeat=True)
            def agent():
                return self.wrap(held)("A")

            def node(state):
                first = agent()
                if held.epoch == 2:
                    raise ConnectionError
                return {"messages": [first, self.refund("B")]}

            self.saver.put_writes = put_writes
            return node

        self.assertEqual(self.converse(new_node), ["paid", "declined"])

    def test_enclosing_call_is_not_a_second_asker_and_can_be_replayed(self):
        def new_node(held):
            @held.tool(once_per=[], repeat=True)
            def agent():
                reply = self.wrap(held)("A")
                if held.epoch == 2:
                    raise ConnectionError
                return reply

            def node(state):
                reply = agent()
                if held.epoch == 3:
                    raise ConnectionError
                return {"messages": [reply]}

            return node

        self.assertEqual((self.converse(new_node), self.calls), (["paid"], ["A"]))


class PostgresInterruptTest(PostgresQueueTestCase, InterruptTest):
    pass
