"""A task that LangGraph nests in a node, such as its error handler, replays its calls."""

from langgraph.func import task
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt

from leasekit.agents import tool
from tests.integration.agents.turns import State, TurnTestCase, in_sequence, reply


def fail(state):
    raise ValueError("no room is left")


def handling(node, handler):
    return StateGraph(State).add_node("book", node, error_handler=handler).add_edge(START, "book")


class NestedTaskTest(TurnTestCase):
    """These tests also guard LangGraph's private names for the nodes of error handlers."""

    def refund(self, state):
        tool(once_per=[])(self.pay)()

    def pay(self):
        self.calls.append("paid")

    def refund_and_ask(self, state):
        self.refund(state)
        draft = self.ask_model(state)["log"][0]
        return {"log": [draft, interrupt(draft)]}

    def test_default_handler_that_asks_replays_its_calls(self):
        for name, message in ("a", None), ("b", Command(resume="yes")):
            # LangGraph compiles such a builder only once.
            self.builder = in_sequence(fail).set_node_defaults(error_handler=self.refund_and_ask)
            log = self.run_turn(name, message)
        self.assertEqual((log[-1], self.calls, len(self.requests)), ("yes", ["paid"], 1))

    def test_handler_that_asks_replays_its_calls(self):
        handler = self.refund_and_ask
        builders = {
            "node": handling(fail, handler),
            "in a subgraph": in_sequence(handling(fail, handler).compile()),
            "after a subgraph": handling(in_sequence(reply, fail).compile(), handler),
            "around a subgraph": handling(fail, in_sequence(handler).compile()),
            "around a task": handling(fail, lambda state: task(handler)(state).result()),
            "in a handler": handling(fail, handling(fail, handler).compile()),
        }
        for name, self.builder in builders.items():
            with self.subTest(name):
                self.calls.clear()
                draft = self.run_turn(name)[-1]
                log = self.run_turn(f"{name} 2", Command(resume="yes"))
                self.assertEqual((log[-2:], self.calls), ([draft, "yes"], ["paid"]))

    def test_finished_handler_beside_a_question_replays_its_calls(self):
        self.builder = handling(fail, self.refund).add_node("ask", lambda state: interrupt("sure?"))
        self.builder.add_edge(START, "ask")
        self.run_turn("a")
        self.run_turn("b", Command(resume={"log": []}))
        self.assertEqual(self.calls, ["paid"])

    def test_task_that_follows_its_nodes_subgraph_replays_its_calls(self):
        def node(state):
            subgraph.invoke(state)
            return task(self.refund_and_ask)(state).result()

        subgraph, self.builder = in_sequence(reply).compile(), in_sequence(node)
        draft = self.run_turn("a")[-1]
        log = self.run_turn("b", Command(resume="yes"))
        self.assertEqual((log, self.calls), (["a", draft, "yes"], ["paid"]))

    def test_finished_node_with_a_similar_name_passes_on_no_call(self):
        self.builder = in_sequence(lambda state: {"log": [interrupt("sure?")]})
        self.builder.add_node("my__error_handler__", self.refund)
        self.builder.add_edge(START, "my__error_handler__")
        self.run_turn("a")
        self.run_turn("b", Command(resume="yes"))
        self.assertEqual((self.calls, self.job("b").details.steps), (["paid"], ()))
