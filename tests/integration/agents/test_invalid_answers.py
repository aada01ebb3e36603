"""An answer that fails `response_schema` leaves its question open."""

from itertools import product
from typing import Annotated

from langgraph.checkpoint.memory import InMemorySaver
from langgraph.errors import GraphInterrupt
from langgraph.func import task
from langgraph.graph import START, StateGraph
from langgraph.types import Command, RetryPolicy, Send, interrupt
from pydantic import AfterValidator, ValidationError

from leasekit import GiveUp, cancel
from leasekit.agents import tool
from leasekit.langgraph import turn
from tests.integration.agents.graphs import CONFIG
from tests.integration.agents.turns import State, TurnTestCase, in_sequence
from tests.integration.support.backend import PostgresMixin


def ask_amount(question="how much?"):
    return interrupt(question, response_schema=int)


class InvalidAnswerTest(TurnTestCase):
    def setUp(self):
        super().setUp()

        @tool(once_per=["order"])
        def reserve(order):
            self.calls.append(order)

        def reserve_and_ask(state):
            reserve(order := state["log"][-1])
            return {"log": [ask_amount(order)]}

        self.node = reserve_and_ask
        self.builder = in_sequence(self.node)

    def list_questions(self):
        return self.builder.compile(self.saver).get_state(CONFIG).interrupts

    def answer_with(self, value, *, has_id=True):
        return Command(resume={self.list_questions()[0].id: value} if has_id else value)

    def reject(self, name, answer, **options):
        """Each attempt gets the error."""
        for _ in range(2):
            self.assertRaises(ValidationError, self.run_turn, name, answer, **options)
        cancel(name)

    def test_next_job_can_answer_and_replays_the_calls(self):
        builders = {
            "node": in_sequence(self.node),
            "subgraph": in_sequence(in_sequence(self.node).compile()),
            "task": in_sequence(lambda state: task(self.node)(state).result()),
        }
        for kind, has_id, durability in product(builders, [True, False], ["sync", "exit"]):
            with self.subTest(name := f"{kind} {has_id} {durability}"):
                self.builder = builders[kind]
                self.calls.clear()
                self.saver.delete_thread("thread")
                self.run_turn(name, durability=durability)
                wrong, right = (self.answer_with(each, has_id=has_id) for each in ("ten", 10))
                self.reject(f"{name} 2", wrong, durability=durability)
                log = self.run_turn(f"{name} 3", right, durability=durability)
                self.assertEqual((log[-1], self.calls), (10, [name]))

    def test_handler_can_catch_the_error_inside_the_block(self):
        def handler(held):
            with turn(self.saver, held, "thread") as this, self.assertRaises(ValidationError):
                graph = self.builder.compile(this.checkpointer)
                graph.invoke(None if this.has_started else wrong, this.config)

        for name, has_id in ("with ID", True), ("plain", False):
            self.run_turn(name)
            wrong, right = (self.answer_with(each, has_id=has_id) for each in ("ten", 10))
            self.attempt(handler, name=f"{name} 2")
            self.run_job(handler, name=f"{name} 2")
            self.assertEqual(self.run_turn(f"{name} 3", right)[-2:], [name, 10])
        self.assertEqual(self.calls, ["with ID", "plain"])

    def new_graph_that_rejects_one_answer(self):
        def look_up(amount):
            if errors:
                raise errors.pop()
            return amount

        errors, schema = [ValueError("not found yet")], Annotated[int, AfterValidator(look_up)]
        return in_sequence(lambda state: {"log": [interrupt("how much?", response_schema=schema)]})

    def test_retry_inside_the_block_offers_the_answer_again(self):
        def handler(held):
            with turn(self.saver, held, "thread") as this:
                graph = self.builder.compile(this.checkpointer)
                self.assertRaises(ValidationError, graph.invoke, answer, this.config)
                return graph.invoke(None, this.config)["log"][-1]

        for name, has_id in ("with ID", True), ("plain", False):
            self.builder = self.new_graph_that_rejects_one_answer()
            self.run_turn(name)
            answer = self.answer_with(10, has_id=has_id)
            self.assertEqual(self.run_job(handler, name=f"{name} 2"), 10)

    def test_answer_that_a_nodes_retry_has_lost_is_left_for_the_next_attempt(self):
        policy = RetryPolicy(retry_on=ValidationError, initial_interval=0, jitter=False)
        self.builder = self.new_graph_that_rejects_one_answer()
        self.builder.set_node_defaults(retry_policy=policy)
        self.run_turn("a")
        self.assertRaisesRegex(RuntimeError, "its answer", self.run_turn, "b", Command(resume=10))
        self.assertEqual(self.run_turn("b")[-1], 10)

    def test_corrected_answer_of_the_same_block_must_still_be_used(self):
        def handler(held):
            with turn(self.saver, held, "thread") as this:
                graph = self.builder.compile(this.checkpointer)
                self.assertRaises(ValidationError, graph.invoke, Command(resume="ten"), this.config)
                next(graph.stream(Command(resume=10), this.config, stream_mode="values"))

        self.run_turn("a")
        self.assertRaisesRegex(RuntimeError, "its answer", self.run_job, handler)

    def test_tool_that_asks_can_list_the_error_as_a_refusal(self):
        @tool(once_per=[], refusals=[GraphInterrupt, ValidationError])
        def refund():
            self.calls.append(ask_amount())

        self.builder = in_sequence(lambda state: refund())
        self.run_turn("a")
        self.reject("b", self.answer_with("ten"))
        self.run_turn("c", self.answer_with(10))
        self.assertEqual(self.calls, [10])

    def test_earlier_and_parallel_answers_are_kept(self):
        def ask_twice(state):
            return {"log": [interrupt("sure?"), *self.node(state)["log"]]}

        builder = self.builder = StateGraph(State).add_node(ask_twice)
        builder.add_conditional_edges(
            START, lambda _: [Send("ask_twice", {"log": [x]}) for x in "AB"]
        )
        self.run_turn("a")
        self.run_turn("b", Command(resume={each.id: "yes" for each in self.list_questions()}))
        ids = {each.value: each.id for each in self.list_questions()}
        self.reject("c", Command(resume={ids["A"]: 1, ids["B"]: "two"}))
        log = self.run_turn("d", Command(resume={ids["B"]: 2}))
        self.assertEqual((log, sorted(self.calls)), (["a", "yes", 1, "yes", 2], ["A", "B"]))

    def test_answer_without_an_id_can_still_be_for_a_replaced_question(self):
        for name in "ab":
            self.run_turn(name)
        self.reject("c", self.answer_with("ten"))
        self.assertRaisesRegex(GiveUp, "earlier question", self.run_turn, "d", Command(resume=10))

    def test_node_that_has_used_its_answer_and_fails_with_such_an_error_is_abandoned(self):
        other = in_sequence(lambda state: {"log": [ask_amount()]}).compile(InMemorySaver())
        other.invoke({"log": []}, CONFIG)
        with self.assertRaises(ValidationError) as caught:
            other.invoke(Command(resume="ten"), CONFIG)

        def fail_after_answer(state):
            interrupt("sure?")
            raise caught.exception

        self.builder = in_sequence(fail_after_answer)
        self.run_turn("a")
        self.reject("b", Command(resume="yes"))
        self.assertRaisesRegex(
            GiveUp, "cannot be resumed", self.run_turn, "c", Command(resume="no")
        )


class PostgresInvalidAnswerTest(PostgresMixin, InvalidAnswerTest):
    pass
