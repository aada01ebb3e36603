"""What a job does when it skips a reply on which an earlier attempt has acted."""

import asyncio
import json
from contextlib import suppress

import agents
import pydantic_ai
from langgraph.graph import START, StateGraph
from langgraph.types import Send
from pydantic_ai.models.openai import OpenAIChatModel, OpenAIResponsesModel
from pydantic_ai.providers.openai import OpenAIProvider

from leasekit import GiveUp, NotPerformed, hold, retry
from leasekit.agents import current, tool
from tests.integration.agents.graphs import CONFIG
from tests.integration.agents.test_applications import SDK, ApplicationTestCase
from tests.integration.agents.test_recording import RecordingTestCase
from tests.integration.agents.turns import State, in_sequence
from tests.integration.support.backend import PostgresMixin


class DepartureTest(RecordingTestCase):
    def chat(self, *texts, **fields):
        """The user and the model take turns, and the user is last."""
        roles = ["user", "assistant"] * len(texts)
        messages = [
            {"role": role, "content": text} for text, role in zip(texts, roles, strict=False)
        ]
        return self.post(messages=messages, **fields)

    def converse(self, question="question"):
        self.pay(self.chat(question, self.chat(question), "Try again."))

    def assert_stops_until_accepted(self, handler, reason):
        self.attempt(handler)
        for _ in range(2):
            self.assertRaisesRegex(GiveUp, reason, self.run_job, handler)
            retry("job")
        self.assertRaises(GiveUp, self.run_job, handler)
        self.assertEqual(self.job().state, "given up")
        call_count = len(self.calls)
        self.run_suggestion("--accept")
        self.run_job(handler)
        return call_count

    def test_copy_of_a_changed_output_stops_before_a_second_call(self):
        def handler(held):
            output = f"stock: {held.epoch}\n"
            self.report(output, ignored=["search"])
            self.pay(self.ask(f"The first agent has found {json.dumps(output)}."))

        self.assertEqual(self.assert_stops_until_accepted(handler, "a copy of a tool's output"), 1)

    def test_new_conversation_on_the_server_stops_before_a_second_call(self):
        def handler(held):
            self.pay(self.post("responses", input="question", conversation=str(held.epoch)))

        self.assertEqual(self.assert_stops_until_accepted(handler, "another history"), 1)

    def test_accepted_history_does_not_excuse_a_later_attempt(self):
        def handler(held):
            blocks = [
                {"type": "text", "text": "question"}
            ] * held.epoch  # as a framework merges them
            self.pay(self.ask(blocks))

        self.attempt(handler)
        self.assertRaises(GiveUp, self.run_job, handler)
        self.run_suggestion("--accept")
        self.attempt(handler)
        self.assertRaises(GiveUp, self.run_job, handler)
        self.assertEqual(len(self.calls), 2)

    def test_changed_history_is_new_if_nothing_has_acted_or_anything_else_differs(self):
        self.attempt(lambda held: self.chat("yes"))
        self.attempt(lambda held: self.pay(self.chat("yes", "done", "yes")))
        for texts, fields in (
            (["no", "done", "no"], {}),
            (["yes", "failed", "yes"], {"temperature": 1}),
            (["another document", "read", "yes"], {}),
        ):
            self.attempt(lambda held, texts=texts, fields=fields: self.chat(*texts, **fields))
        self.assertEqual(len(self.requests), 5)

    def test_work_that_ends_a_conversation_early_does_not_succeed(self):
        def handler(held):
            return self.converse() if held.epoch == 1 else self.chat("question")

        self.assert_stops_until_accepted(handler, "has ended a conversation")

    def test_hold_that_ends_a_conversation_early_is_not_done(self):
        with suppress(OSError), hold("report", once=True):
            self.converse()
            raise OSError
        with self.assertRaises(GiveUp), hold("report", once=True):
            self.chat("question")
        with hold("report", once=True):
            self.converse()
        self.assertEqual(len(self.calls), 1)

    def test_work_that_fails_during_a_replay_keeps_its_own_error(self):
        self.attempt(lambda held: self.converse())
        self.attempt(lambda held: self.chat("question"))
        self.run_job(lambda held: self.converse())

    def test_call_that_succeeds_after_its_refusal_was_acted_on_is_no_success(self):
        delegate = tool(once_per=[], repeat=True)(self.converse)
        handler = self.refund_or_voucher(NotPerformed("busy"), lambda _: delegate())
        self.assert_stops_until_accepted(handler, r"'refund\(\)' has taken effect")

    def test_refusal_and_a_recorded_agent_that_does_not_depend_on_it_are_no_departure(self):
        graph = in_sequence(lambda state: self.converse("graph")).compile(self.open_saver())
        delegate = tool(once_per=[], repeat=True)(self.converse)
        refund = self.refund_or_voucher(NotPerformed("busy"), str)

        def handler(held):
            refund(held)
            delegate()
            graph.invoke({"log": []} if held.epoch == 1 else None, CONFIG)

        self.attempt(handler)
        with self.assertNoLogs("leasekit", "WARNING"):
            self.run_job(handler)

    def test_work_that_skips_finished_items_or_takes_another_turn_logs_a_warning(self):
        self.attempt(lambda held: [self.converse(each) for each in "ab"])
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.run_job(
                lambda held: [self.chat("b", self.chat("b"), "Go on."), self.converse("c")]
            )
        self.assertIn("without replaying", logs.output[0])

    def test_saved_branch_does_not_continue_the_equal_conversation_of_its_sibling(self):
        def branch(state):
            if state["log"] == ["short"]:
                self.wait_until(lambda: replies or current().epoch > 1)
                replies.append(self.chat("question"))
                self.wait_until(lambda: saver.get_tuple(CONFIG).pending_writes)
                if current().epoch == 1:
                    raise OSError
            else:
                replies.append(self.chat("question"))
                self.wait_until(lambda: len(replies) == 2)
                self.pay(self.chat("question", replies[0], "Try again."))
            return {"log": []}

        def handler(held):
            graph.invoke({"log": []} if held.epoch == 1 else None, CONFIG, durability="sync")

        replies, saver, builder = [], self.open_saver(), StateGraph(State).add_node(branch)
        sends = [Send("branch", {"log": [each]}) for each in ("long", "short")]
        graph = builder.add_conditional_edges(START, lambda _: sends).compile(saver)
        self.assertRaises(OSError, self.run_job, handler)
        self.run_job(handler)


class PostgresDepartureTest(PostgresMixin, DepartureTest):
    pass


class FrameworkDepartureTest(ApplicationTestCase):
    def test_session_with_the_messages_of_a_failed_attempt_stops_before_a_second_email(self):
        def handler(held):
            agent = self.openai_agent(tools=[agents.function_tool(self.send_email)])
            asyncio.run(agents.Runner.run(agent, "ada", session=session))

        session = agents.SQLiteSession("ada", self.folder / "session.db")
        self.addCleanup(session.close)
        self.attempt(handler)
        self.assertRaisesRegex(GiveUp, "instead of a session", self.run_job, handler)
        self.assertEqual(len(self.requests), 2)

    def test_validator_that_accepts_a_rejected_reply_is_no_success(self):
        def validate(output: str) -> str:
            if not self.calls:
                raise pydantic_ai.ModelRetry("Send it first.")
            return output

        def handler(held):
            provider = OpenAIProvider(http_client=self.async_client(), **SDK)
            model = models[held.name]("fake", provider=provider)
            agent = pydantic_ai.Agent(model, instructions="Help.", tools=[self.send_email])
            agent.output_validator(validate)
            return asyncio.run(agent.run("ada")).output

        def answer(request):
            is_call = len(self.requests) == 2
            return (None, [("send_email", {"to": "ada", "body": ""})]) if is_call else ("done", [])

        models, self.answer = {"chat": OpenAIChatModel, "responses": OpenAIResponsesModel}, answer
        for name in models:
            self.calls.clear(), self.requests.clear()
            self.attempt(handler, name=name)
            self.assertRaisesRegex(GiveUp, "validator", self.run_job, handler, name=name)
