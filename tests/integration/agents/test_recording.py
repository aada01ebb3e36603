"""Which recorded reply a request gets, and what a job does when none fits."""

import asyncio
import re
from contextlib import suppress
from functools import partial

import httpx2
import openai

from leasekit import GiveUp, NotPerformed, resolve, retry
from leasekit.agents import async_http_client, current, tool
from tests.integration.agents.models import URL
from tests.integration.agents.protocols import format_event, new_id
from tests.integration.agents.requests import HISTORIES, RecordingTestCase
from tests.integration.support.backend import PostgresMixin

URL_PATH = f"{URL}/responses"
TIMES = (
    ("2026-12-31T23:59:59.5+01:00", "2027-01-01T00:00:00+01:00"),
    ("Thursday, December 31, 2026 at 11:59 PM", "Friday, January 1, 2027 at 12:00 AM"),
    ("31.12.2026 9:05", "1.1.2027 10:06"),
    ("Thu Dec 31 23:59:59 2026", "Fri Jan  1 00:00:00 2026"),
    ("1798761599.25", "1798761600.125"),
)


class RecordingTest(RecordingTestCase):
    def test_reply_is_replayed_only_for_the_same_url_and_body(self):
        first = self.attempt(lambda held: self.ask())
        for other in {"text": "other"}, {"temperature": 1}, {"path": "chat/completions?v=2"}:
            self.assertNotEqual(self.attempt(lambda held, other=other: self.ask(**other)), first)
        self.assertEqual(self.attempt(lambda held: self.ask(prompt_cache_key=new_id())), first)
        self.assertNotEqual(self.attempt(lambda held: self.ask(), name="another job"), first)

    def test_equal_requests_get_their_own_replies_in_order(self):
        first = self.attempt(lambda held: [self.ask() for _ in range(11)])
        second = self.attempt(lambda held: [self.ask() for _ in range(12)])
        self.assertEqual((second[:11], len(set(second)), len(self.requests)), (first, 12, 12))

    def test_requests_that_differ_in_a_date_keep_their_replies_in_any_order(self):
        days = "2026-12-01", "2026-12-02"
        first = self.attempt(lambda held: [self.ask_at(each) for each in days])
        second = self.attempt(lambda held: [self.ask_at(each) for each in days[::-1]])
        self.assertEqual(first, second[::-1])

    def test_equal_requests_are_numbered_within_their_tool(self):
        @tool(once_per=["name"], repeat=True)
        def delegate(name):
            return self.ask()

        first = self.attempt(lambda held: delegate("ada"))
        second = self.attempt(lambda held: [delegate("ada"), delegate("bob"), self.ask()])
        self.assertEqual((second[0], len(set(second))), (first, 3))

    def test_changed_output_is_asked_again_unless_a_tool_has_started_since(self):
        def ignoring(path, held):
            self.pay("before")
            self.pay(reply := self.report("", path, ["search"]))
            return reply

        for path in HISTORIES:
            with self.subTest(path):

                def handler(held, path=path):
                    self.pay("before")
                    reply = self.report(str(held.epoch), path)
                    if held.epoch == 2:
                        self.pay(reply)
                    return reply

                first, second = (self.attempt(handler, name=path) for _ in range(2))
                self.assertNotEqual(first, second)
                with self.assertRaisesRegex(GiveUp, "tool 'search'.*pay.*ignore_outputs"):
                    self.run_job(handler, name=path)

                retry(path)
                self.assertEqual(self.run_job(partial(ignoring, path), name=path), second)

    def test_replaced_reply_is_not_replayed_for_its_own_request(self):
        self.attempt(lambda held: self.report("in stock"))
        self.attempt(lambda held: self.pay(self.report("sold out")))
        self.assertRaises(GiveUp, self.run_job, lambda held: self.pay(self.report("in stock")))
        self.assertEqual(len(self.calls), 1)

    def test_effect_counts_as_acting_on_a_reply(self):
        self.attempt(lambda held: [self.report("1"), held.effect("mail", str)])
        self.assertRaises(GiveUp, self.run_job, lambda held: self.report("2"))

    def test_output_of_a_call_that_the_server_remembers_can_be_ignored(self):
        self.answer = lambda request: (None, [("search", {})])

        def handler(held):
            if held.epoch == 1:  # as if a checkpoint had the reply
                body = {"model": "fake", "input": "question"}
                reply = self.client().post(f"{URL}/responses", json=body).json()
                self.call_id = reply["output"][0]["call_id"]
            output = {"type": "function_call_output", "call_id": self.call_id, "output": new_id()}
            return self.pay(self.post("responses", ["search"], input=[output]))

        self.attempt(handler)
        self.run_job(handler)
        self.assertEqual(len(self.calls), 1)

    def test_output_in_a_thread_that_anthropic_remembers_can_be_ignored(self):
        self.answer = lambda request: (None, [("search", {})])

        def handler(held):
            body = {"model": "fake", "messages": [], "stream": True}
            events = self.client().post(f"{URL}/messages", json=body).text
            call_id = re.search(r'"tool_use", "id": "(\w+)"', events)[1]
            output = {"type": "tool_result", "tool_use_id": call_id, "content": new_id()}
            self.pay(self.post("messages", ["search"], messages=[{"content": [output]}]))

        self.attempt(handler), self.attempt(handler)
        self.assertEqual(len(self.calls), 1)

    def test_changed_time_is_a_conflict_that_one_resolve_ends(self):
        for name, times in enumerate(TIMES):
            with self.subTest(times):

                def handler(held, times=times):
                    for question in "first", "second":
                        with suppress(GiveUp):  # as an SDK and a framework would
                            self.pay(self.ask_at(times[held.epoch > 1], question))

                self.calls.clear()
                self.attempt(handler, name=str(name))
                with self.assertRaisesRegex(GiveUp, "times in its instructions"):
                    self.run_job(handler, name=str(name))
                self.run_suggestion("--accept", str(name))
                self.run_job(handler, name=str(name))
                self.assertEqual(len(self.calls), 2)

    def test_accepted_time_does_not_excuse_a_changed_output(self):
        def handler(held):
            self.pay(self.ask_at(TIMES[0][held.epoch > 1]))
            self.pay(self.report(str(held.epoch)))

        self.attempt(handler)
        self.assertRaisesRegex(GiveUp, "times", self.run_job, handler)
        self.run_suggestion("--accept")
        self.assertRaisesRegex(GiveUp, "search", self.run_job, handler)

    def test_refusal_that_a_reply_has_answered_is_replayed(self):
        in_tool = tool(once_per=[], repeat=True)(self.ask)
        hidden = partial(self.report, "sorry", name="refund")
        for name, report in enumerate([lambda text: hidden(), self.report, self.ask, in_tool]):
            handler = self.refund_or_voucher(NotPerformed('too "old"'), report)
            outcomes = [self.attempt(handler, name=str(name)) for _ in range(3)]
            self.assertEqual((outcomes, self.calls), (['too "old"'] * 3, []))

    def test_refusal_that_no_reply_has_answered_is_called_again(self):
        def run_another_agent(text):
            self.pay([self.ask("unrelated"), self.report("found")])

        handler = self.refund_or_voucher(NotPerformed("busy"), run_another_agent)

        def skipping(held):
            held.allow_skipping()
            return handler(held)

        self.assertEqual([self.attempt(skipping) for _ in range(2)], ["busy", "refunded"])

    def test_output_of_the_same_tool_for_other_arguments_answers_no_refusal(self):
        @tool(once_per=["order"])
        def search(order):
            if not self.requests:
                raise NotPerformed("busy")
            self.calls.append(order)

        def handler(held):
            with suppress(NotPerformed):
                search("1")
            call, output = HISTORIES["responses"]
            self.post(
                "responses", input=[{**call, "arguments": '{"order": "12", "count": 1}'}, output]
            )

        self.attempt(handler), self.attempt(handler)
        self.assertEqual(self.calls, ["1"])

    def test_replayed_exception_whose_text_has_changed_is_no_conflict(self):
        for name, error in enumerate([OSError(2, "missing", "file"), NotPerformed("?token=abc")]):
            self.calls.clear()
            handler = self.refund_or_voucher(error, lambda t: self.pay(self.report(t)), repeat=True)
            first, second = (self.attempt(handler, name=str(name)) for _ in range(2))
            self.assertEqual((first != second, len(self.calls)), (True, 1))

    def test_exception_without_a_text_reaches_its_caller(self):
        @tool(once_per=[], repeat=True)
        def search():
            raise type("Faulty", (LookupError,), {"__str__": lambda self: {}})

        self.run_job(lambda held: self.assertRaises(LookupError, search))

    def test_request_for_approval_is_not_replayed(self):
        base = type("ApprovalRequired", (Exception,), {})
        for kind in base, type("NeedsManager", (base,), {}):
            handler = self.refund_or_voucher(kind("wait"), self.report, refusals=[base])
            outcomes = [self.attempt(handler, name=kind.__name__) for _ in range(2)]
            self.assertEqual(outcomes, ["wait", "refunded"])

    def test_refusal_and_the_success_that_followed_are_replayed_in_order(self):
        once = self.refund_or_voucher(NotPerformed("busy"), self.report)
        for _ in range(2):
            self.assertEqual(self.attempt(lambda h: [once(h), once(h)]), ["busy", "refunded"])
        self.assertEqual(self.calls, ["refund"])

    def test_error_of_a_repeatable_tool_is_replayed_only_if_a_step_has_started_since(self):
        for second, report in (
            ("refunded", self.report),
            ("down", lambda text: self.pay(self.report("An error has occurred"))),
        ):
            handler = self.refund_or_voucher(ConnectionError("down"), report, repeat=True)
            outcomes = [self.attempt(handler, name=second) for _ in range(3)]
            self.assertEqual(outcomes, ["down", second, second])

    def time_out_once(self, report):
        """Return a handler whose tool with a key times out, and which tells its model."""
        errors = [TimeoutError("no reply")]

        @tool(once_per=[], key="key", repeat=True)
        def charge(key):
            if errors:
                raise errors.pop()
            return "charged"

        def handler(held):
            try:
                return charge()
            except TimeoutError as error:
                report(str(error))
            return "Sorry"

        return handler

    def test_retry_learns_the_outcome_of_a_tool_with_a_key_unless_its_model_has_acted(self):
        handler = self.time_out_once(self.report)
        self.assertRaisesRegex(RuntimeError, "has no result", self.run_job, handler, name="idle")
        self.assertEqual(self.run_job(handler, name="idle"), "charged")

        handler = self.time_out_once(lambda text: self.pay(self.report(text)))
        self.assertRaisesRegex(RuntimeError, "has no result", self.run_job, handler)
        self.assertRaisesRegex(RuntimeError, "resolve --again", self.run_job, handler)
        self.assertEqual(self.job().state, "given up")
        resolve("job", "charge()", attempt=1, again=True)
        self.assertRaisesRegex(GiveUp, "replay required", self.run_job, handler)
        resolve("job", f'pay(what="{self.calls[0]}")', attempt=1, accept=True)
        self.assertEqual(self.run_job(handler), "charged")

    def test_replayed_error_of_a_tool_with_a_key_is_settled_by_its_later_result(self):
        def handler(held):
            return [charge(held), held.effect("again", lambda key: charge(held))]

        charge = self.time_out_once(self.report)
        self.assertEqual([self.attempt(handler), self.run_job(handler)], [["Sorry", "charged"]] * 2)

    def fail_primary_once(self, failure):
        def answer(request):
            is_down = request["model"] == "primary" and not failed
            failed.extend([request] if is_down else [])
            return failure() if is_down else ("text", [])

        failed, self.answer = [], answer
        self.calls.clear()

    def test_fallback_that_has_acted_is_taken_again(self):
        def time_out():
            raise httpx2.ReadTimeout("no reply")

        def ask_with_fallback(error):
            options = {"base_url": URL, "api_key": "unused", "max_retries": 0}
            client = openai.OpenAI(http_client=self.client(), **options)
            create = partial(client.responses.create, input="question", stream=True)
            try:
                return list(create(model="primary"))[-1].response.id
            except error:
                return list(create(model="fallback"))[-1].response.id

        event = format_event({"error": {"message": "overloaded"}})
        for error, failure in (
            (openai.APITimeoutError, time_out),
            (openai.InternalServerError, lambda: httpx2.Response(503)),
            (openai.APIError, lambda: httpx2.Response(200, content=event)),
        ):
            self.fail_primary_once(failure)
            for _ in range(2):  # an equal request that follows keeps its own reply
                self.attempt(
                    lambda held, e=error: self.pay([ask_with_fallback(e), ask_with_fallback(e)]),
                    name=error.__name__,
                )
            self.assertEqual(len(self.calls), 1)

    def test_fallback_after_the_callers_own_timeout_is_taken_again(self):
        async def serve(request):
            if not self.requests and b"primary" in request.content:
                await asyncio.Event().wait()
            return self.serve(request)

        async def ask():
            post = partial(async_http_client(transport=httpx2.MockTransport(serve)).post, URL_PATH)
            try:
                reply = await asyncio.wait_for(post(json={"model": "primary", "input": "a"}), 0.5)
            except TimeoutError:
                reply = await post(json={"model": "fallback", "input": "a"})
            return reply.json()["id"]

        for _ in range(2):
            self.attempt(lambda held: self.pay(asyncio.run(ask())))
        self.assertEqual(len(self.calls), 1)

    def test_failed_request_is_replayed_only_if_another_has_reacted_to_it(self):
        def handler(held):
            post = self.client().post
            status = post(URL_PATH, json={"model": "primary", "input": "a"}).status_code
            self.pay(reactions[held.name]())
            return status

        call, output = HISTORIES["responses"]
        delegation = [{**call, "arguments": '{"input": "a"}'}, output]
        reactions = {
            "parent": lambda: self.report("An error has occurred"),
            "parent that hides it": lambda: self.post("responses", input=delegation),
            "other item": lambda: self.report('{"error": null}'),
            "other task": lambda: self.post("responses", input="a", instructions="Review it."),
            "other request": lambda: self.post("responses", input="a", model="primary", seed=1),
        }
        for name, second in zip(reactions, [503, 503, 200, 200, 200], strict=True):
            self.fail_primary_once(lambda: httpx2.Response(503))
            self.assertEqual([self.attempt(handler, name=name) for _ in range(2)], [503, second])

    def test_output_reports_no_failure_of_a_call_that_began_before_its_conversation(self):
        def request(**options):
            body = {"model": "primary", "input": "a"}
            return self.client().post(URL_PATH, json=body, **options).is_success

        def handler(held):
            outcomes = [call()] if "before" in order else []
            self.post("responses", input=[question])
            outcomes += [call()] if "inside" in order else []
            if "retry" in order:
                request(headers={"x-stainless-retry-count": "1"})
            self.pay(self.post("responses", input=[question, tool_call, report]))
            return outcomes[-1]

        @tool(once_per=[], repeat=True)
        def read():
            if current().epoch == 1:
                raise OSError

        def call_tool():
            with suppress(OSError):
                return read() is None
            return False

        def answer(request):
            is_down = request["model"] == "primary" and current().epoch == 1
            return httpx2.Response(503) if is_down else ("text", [])

        self.answer, question = answer, {"role": "user", "content": "Review b."}
        tool_call, output = HISTORIES["responses"]
        report = {**output, "output": "12 passed, 0 failed"}
        for call, order, is_retried in (
            (request, "before", True),
            (request, "before, with a late retry of the SDK", True),
            (request, "before, and again inside", False),
            (request, "inside", False),
            (call_tool, "before", True),
            (call_tool, "inside", False),
        ):
            with self.subTest(name := f"{call.__name__} {order}"):
                outcomes = [self.attempt(handler, name=name) for _ in range(2)]
                self.assertEqual(outcomes, [False, is_retried])

    def test_only_a_reply_on_which_no_tool_has_acted_can_be_discarded(self):
        @tool(once_per=[])
        def refuse():
            raise NotPerformed

        @tool(once_per=[], repeat=True)
        def delegate():
            self.pay(self.ask("first"))
            self.ask("second")
            if len(self.requests) == 2:
                with suppress(NotPerformed):
                    refuse()
                raise ValueError("no such tool")

        for _ in range(2):
            self.assertRaises(ValueError, self.run_job, lambda held: delegate())
        steps = [each for each in self.job().details.steps if each.reply]
        (used,) = [each for each in steps if not each.discardable]
        with self.assertRaisesRegex(ValueError, "pay.* has started since"):
            resolve("job", used.step, attempt=1, again=True)
        bad = next(each for each in steps if each.discardable)
        with self.assertRaisesRegex(ValueError, "only the model"):
            resolve("job", bad.step, attempt=1, done="a reply")
        resolve("job", bad.step, attempt=1, again=True)
        self.run_job(lambda held: delegate())
        self.assertEqual((len(self.requests), len(self.calls)), (3, 1))

    def test_status_prints_the_command_that_discards_a_reply(self):
        def handler(held):
            self.pay(self.ask("first"))
            self.ask("second")
            if len(self.requests) == 2:
                raise GiveUp("no such tool")

        self.assertRaises(GiveUp, self.run_job, handler)
        self.run_suggestion("--again")
        self.run_job(handler)
        self.assertEqual((len(self.requests), len(self.calls)), (3, 1))

    def test_reply_is_not_discarded_while_the_work_runs_or_once_it_is_done(self):
        def discard():
            (step,) = self.job().details.steps
            resolve("job", step.step, attempt=1, again=True)

        self.run_job(lambda held: [self.ask(), self.assertRaises(ValueError, discard)][0])
        self.assertRaises(ValueError, discard)


class PostgresRecordingTest(PostgresMixin, RecordingTest):
    pass
