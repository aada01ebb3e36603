"""Follow the agents guide as a reader does, and run the LangGraph guide's examples."""

import itertools
from unittest import mock

from langchain_core.messages import AIMessage
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.graph import MessagesState, StateGraph
from langgraph.prebuilt import ToolNode
from langgraph.types import Command, interrupt

from leasekit.agents import current, tool
from leasekit.langgraph import turn
from leasekit.testing import run_job
from tests.project.documentation import AGENT_GUIDE, ExampleTest, code_blocks, run_block

LANGGRAPH = "docs/guides/langgraph.md"
# Each process gets other amounts, but every run of the test gets those that the guides show.
SEEDED_MODEL = """
import random
from examples.agents import fake_model
with open("processes", "a") as file:
    file.write(".")
    fake_model.random = random.Random(file.tell())
FAKE_MODEL = fake_model.FAKE_MODEL
"""


class GuideTest(ExampleTest):
    def test_agent_is_resumed_tested_repaired_and_approved(self):
        (self.folder / "fake_model.py").write_text(SEEDED_MODEL)
        self.environment["OPENAI_AGENTS_DISABLE_TRACING"] = "1"
        self.follow_page(AGENT_GUIDE, until="Use another framework or provider")

    def test_second_turn_answers_the_first_ones_question(self):
        message, answer, *_ = code_blocks(LANGGRAPH, "python")
        self.check_program(f"{message}\n{answer}")

    def run_turns(self, builder, message, answer):
        """Send a message, and answer each question in a job of its own."""

        def handler(held):
            with turn(saver, held, "thread") as this:
                state = builder.compile(this.checkpointer).invoke(message, this.config)
            return {each.id: answer(each.value) for each in state.get("__interrupt__", [])}

        with SqliteSaver.from_conn_string(str(self.folder / "graph.db")) as saver:
            for number in range(50):
                if not (answers := run_job(handler, name=f"turn/{number}", db=self.db)):
                    return
                message = Command(resume=answers)
        self.fail("the graph keeps asking")

    def test_numbered_rounds_each_act_once(self):
        mailer, answers = mock.Mock(), iter([False, False, True])
        names = {"tool": tool, "itertools": itertools, "interrupt": interrupt, "mailer": mailer}
        collect = run_block(LANGGRAPH, "Limits of a turn", **names)["collect"]
        builder = StateGraph(dict).add_node(collect).set_entry_point("collect")
        self.run_turns(builder, {"customer": "ada"}, lambda question: next(answers))
        reminders = [mock.call("ada", f"Reminder {number}") for number in (1, 2, 3)]
        self.assertEqual(mailer.send.mock_calls, reminders)

    def test_error_handler_passes_the_same_reason_in_each_run(self):
        paid = []

        @tool(once_per=["order"])
        def refund(order, reason):
            paid.append(reason)

        def book(state):
            raise ValueError("no room is left")

        names = {"current": current, "interrupt": interrupt, "refund": refund}
        handler = run_block(LANGGRAPH, "Error handlers", **names)["compensate"]
        builder = StateGraph(dict).add_node(book, error_handler=handler).set_entry_point("book")
        self.run_turns(builder, {"order": "A-1"}, lambda question: True)
        self.assertEqual(paid, ["no room is left"])

    def test_parallel_calls_each_get_their_own_answer(self):
        paid = []

        @tool(once_per=["order"])
        def refund(order):
            paid.append(order)
            return "refunded"

        name = "refund_if_approved"
        ask = run_block(LANGGRAPH, "Tools in a graph", interrupt=interrupt, refund=refund)[name]
        builder = StateGraph(MessagesState).add_node(ToolNode([ask])).set_entry_point("tools")
        calls = [{"id": order, "name": name, "args": {"order": order}} for order in "AB"]
        self.run_turns(
            builder,
            {"messages": [AIMessage("", tool_calls=calls)]},
            lambda question: {**question, "is_approved": question["order"] == "A"},
        )
        self.assertEqual(paid, ["A"])
