"""The options `record`, `normalize` and `library`, and what `check_replay` says of a request."""

import json
from contextlib import suppress
from functools import partial

import httpx
import httpx2

from leasekit import GiveUp, LeaseLost, NotPerformed
from leasekit.agents import async_http_client, http_client
from leasekit.testing import Violation, check_replay
from tests.integration.agents.models import URL, event_stream
from tests.integration.agents.protocols import new_id
from tests.integration.agents.requests import RecordingTestCase
from tests.project.documentation import blocks_by_heading


class ListedPathTest(RecordingTestCase):
    def answer(self, request):
        return httpx2.Response(201, json={"said": new_id()})

    def chat(self, path="chat", **body):
        response = self.client(record=["/chat/", "/responses"]).post(f"{URL}/{path}", json=body)
        return response.status_code, response.text

    def test_reply_is_replayed_for_the_same_url_and_body(self):
        with self.assertNoLogs("leasekit", "WARNING"):
            for ask in self.chat, partial(self.chat, "chat?a"), partial(self.chat, a=1):
                first, second = (self.attempt(lambda held, ask=ask: ask()) for _ in range(2))
                self.assertEqual(first, second)
        self.assertEqual(len(self.requests), 3)

    def test_unknown_request_on_a_built_in_path_is_recorded_and_other_paths_are_not(self):
        check_replay(lambda held: [self.chat(path, to=path) for path in ("responses", "other")])
        self.assertEqual([each["to"] for each in self.requests], ["responses", "other", "other"])

    def test_body_that_is_no_json_is_compared_exactly(self):
        self.serve = self.answer
        post = partial(self.client(record=["/chat"]).post, f"{URL}/chat")
        replies = [
            self.attempt(lambda held, body=body: post(content=body).text)
            for body in [b"", b"\xfe", b"\xff", b"a", b'"a"'] * 2
        ]
        self.assertEqual((replies[5:], len(set(replies))), (replies[:5], 5))

    def test_stream_is_committed_before_its_response_is_returned(self):
        def handler(held):
            with self.client(record=["/chat"]).stream("POST", f"{URL}/chat", json={}) as response:
                self.assertEqual(self.count_replies(), 1)
                return response.read()

        self.answer = lambda request: event_stream([b"data: 1\n\n", b"\xff"])
        self.assertEqual({self.attempt(handler), self.attempt(handler)}, {b"data: 1\n\n\xff"})

    def test_stale_worker_gets_no_reply(self):
        def take_over(request):
            self.expire_leases()
            self.attempt(lambda held: None)
            return httpx2.Response(200)

        self.answer = take_over
        self.assertRaises(LeaseLost, self.run_job, lambda held: self.calls.append(self.chat()))
        self.assertEqual((self.calls, self.count_replies()), ([], 0))

    def test_error_status_broken_stream_and_exception_of_a_hook_record_nothing(self):
        def break_off():
            yield b"half"
            raise httpx2.ReadError("reset")

        def check(response):
            if "failed" in response.headers:
                raise httpx2.ReadError("found by the hook")

        def handler(held):
            with client.stream("POST", f"{URL}/chat", json={}) as response:
                response.raise_for_status()

        client = self.client(record=["/chat"], event_hooks={"response": [check]})
        for each in httpx2.Response(503), event_stream(break_off()), event_stream([], failed="1"):
            self.answer = lambda request, each=each: each
            self.assertRaises(httpx2.HTTPError, self.run_job, handler)
        self.assertEqual(self.count_replies(), 0)

    def test_failure_that_another_model_has_replaced_is_replayed(self):
        def handler(held):
            status, text = self.chat(model="first")
            self.pay(text if status == 200 else self.chat(model="second")[1])

        self.answer = lambda r: httpx2.Response(200 if self.requests[1:] else 503, text=new_id())
        with self.assertLogs("leasekit", "WARNING"):
            check_replay(handler)
        self.assertEqual((len(self.requests), len(self.calls)), (2, 1))

    def test_refusal_is_found_in_the_original_request(self):
        client = self.client(record=["/chat"], normalize=lambda url, body: (url, {}))
        report = partial(client.post, f"{URL}/chat")
        check_replay(
            self.refund_or_voucher(NotPerformed("too late"), lambda e: report(json={1: e}))
        )
        self.assertEqual(self.calls, [])


def history(**outputs):
    """Return parallel calls with generated IDs, and their outputs."""
    ids = {name: f"pyd_ai_{new_id()}" for name in outputs}
    calls = [{"id": ids[name], "type": "function", "function": {"name": name}} for name in ids]
    results = [{"role": "tool", "tool_call_id": ids[k], "content": v} for k, v in outputs.items()]
    return [{"role": "assistant", "tool_calls": calls}, *results]


class NormalizeTest(RecordingTestCase):
    def setUp(self):
        super().setUp()
        names = {"async_http_client": async_http_client}
        exec(
            blocks_by_heading("docs/guides/agents.md", "python")["Say what may differ"],
            names,
        )
        self.without_ids = names["without_ids"]

    def send(self, messages, query="", **options):
        url = f"{URL}/chat/completions{query}"
        return self.client(**options).post(url, json={"messages": messages}).json()["id"]

    def test_result_is_compared_and_the_original_is_sent(self):
        def normalize(url, body):
            body["messages"].pop()
            return url.partition("?")[0], body

        check_replay(lambda held: self.send([held.epoch], f"?{held.epoch}", normalize=normalize))
        self.assertEqual(self.requests, [{"messages": [1]}])

    def test_options_that_change_nothing_keep_the_step(self):
        send = partial(self.send, history(search="a"))
        options = {"record": ["/completions"], "normalize": lambda url, body: (url, body)}
        check_replay(lambda held: send(), then=lambda held: send(**options))
        self.assertEqual(len(self.requests), 1)

    def test_outputs_keep_their_tools_names_without_ids(self):
        def handler(held, **outputs):
            options = {"normalize": self.without_ids, "ignore_outputs": ["search"]}
            self.pay(self.send(history(**outputs), **options))

        for found in "a", "b":
            self.attempt(partial(handler, balance="1", search=found))
        with self.assertRaisesRegex(GiveUp, "'balance'"):
            self.run_job(partial(handler, balance="2", search="a"))
        self.assertEqual(len(self.calls), 1)

    def test_outputs_keep_their_tools_names_when_they_are_sorted(self):
        def sort(url, body):
            body["messages"].sort(key=lambda each: each.get("content", ""))
            return url, body

        def handler(held):
            outputs.reverse()
            self.send([calls, *outputs], normalize=sort)

        calls, *outputs = history(balance="1", search="2")
        check_replay(handler)
        self.assertEqual(len(self.requests), 1)

    def test_refusal_is_found_in_the_original_request(self):
        def drop_messages(url, body):
            body.clear()
            return url, body

        def report(message):
            self.send(history(refund="no", search="a"), normalize=drop_messages)

        check_replay(self.refund_or_voucher(NotPerformed("too late"), report))
        self.assertEqual(self.calls, [])

    def test_error_fails_the_attempt_before_sending_even_if_it_is_caught(self):
        def handler(held, normalize):
            with suppress(Exception):
                self.send([], normalize=normalize)

        for error, normalize in (
            (KeyError, lambda url, body: body["absent"]),
            (TypeError, lambda url, body: body),
            (TypeError, lambda url, body: (url, json.dumps(body))),
            (TypeError, lambda url, body: (url, {"a": object()})),
        ):
            self.assertRaises(error, self.run_job, partial(handler, normalize=normalize))
        self.assertEqual(self.requests, [])


class DifferenceTest(RecordingTestCase):
    def test_violation_names_what_differs_without_its_value(self):
        def handler(held, ask):
            if held.name == "strict":
                held.require_replay(wait=0)
            self.ask("the same")
            self.pay(reply := ask(f"private{held.epoch}"))
            self.ask(reply, temperature=1)

        for expected, ask in {
            "body.metadata.trace": lambda value: self.ask(metadata={"trace": value}),
            'body["a b"], body.c': lambda value: self.ask(**{"a b": value, "c": value}),
            "body.messages[0].content[0].text": self.ask_at,
            "query.key": lambda value: self.post(f"completions?key={value}"),
            "url": lambda value: self.post(f"{value}/completions"),
            "the output of the tool 'search'": self.report,
        }.items():
            for name in "strict", "lenient":
                with self.subTest(expected, name=name):
                    with self.assertLogs("leasekit"), self.assertRaises(Violation) as caught:
                        check_replay(partial(handler, ask=ask), name=name)
                    self.assertIn(f"differs in {expected}.\n", str(caught.exception))
                    self.assertNotIn("private", str(caught.exception))


class ArgumentTest(RecordingTestCase):
    def test_library_chooses_the_class(self):
        for library in httpx, httpx2:
            self.assertIsInstance(http_client(library=library), library.Client)
            self.assertIsInstance(async_http_client(library=library), library.AsyncClient)

    def test_invalid_option_is_refused(self):
        async def coroutine(url, body):
            return url, body

        for error, option, values in (
            (TypeError, "ignore_outputs", ["search"]),
            (TypeError, "record", ["/chat", None, [1]]),
            (ValueError, "record", [[""], ["/"], ["/chat?a"], ["*/chat"], [f"{URL}/chat"]]),
            (TypeError, "normalize", ["trace", coroutine]),
            (TypeError, "library", ["httpx", json]),
        ):
            for value in values:
                self.assertRaisesRegex(error, option, http_client, **{option: value})
