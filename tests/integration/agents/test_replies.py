"""Which replies are recorded: by their outcome and their format."""

import gzip
import itertools
import json
from functools import partial

import httpx2

from leasekit import GiveUp
from leasekit.testing import check_replay
from tests.integration.agents.models import URL, event_stream
from tests.integration.agents.protocols import format_event, new_id
from tests.integration.agents.requests import RecordingTestCase

CHAT = "chat/completions"
DONE = format_event("[DONE]")
UNKNOWN = format_event({"said": "text"})


def chat(text="text", reason=None):
    return {"choices": [{"message": {"content": text}, "finish_reason": reason}]}


class OutcomeTest(RecordingTestCase):
    def is_recorded(self, body, path=CHAT, **options):
        """Also check that both attempts get the body. A new path gets a new warning."""
        kind = "application/json" if body.startswith(b"{") else "text/event-stream"
        self.answer = lambda request: event_stream([body], **{"content-type": kind})
        self.requests.clear()
        read = partial(self.stream, f"{new_id()}/{path}", **options)
        for _ in range(2):
            self.assertEqual(self.attempt(lambda held: b"".join(read())), body)
        return len(self.requests) == 1

    def assert_recorded(self, reply, expected, path=CHAT, **options):
        for body in json.dumps(reply).encode(), format_event(reply) + DONE:
            with self.subTest(body), self.assertLogs("leasekit"):
                self.assertEqual(self.is_recorded(body, path, **options), expected)

    def test_aborted_generation_is_not_recorded(self):
        for reason in "error", "abort", "insufficient_system_resource", "network_error":
            self.assert_recorded(chat(reason=reason), False)
        for reason in None, "length", "content_filter", "eos":
            self.assert_recorded(chat(reason=reason), True)

    def test_act_on_an_aborted_reply_stops_the_retry_unless_it_allows_skipping(self):
        def handler(held):
            held.require_replay(wait=0)
            if held.name == "skipping":
                held.allow_skipping()
            reply = self.client().post(f"{URL}/{CHAT}", json={"model": "fake"})
            self.pay(reply.json()["choices"][0]["message"]["content"])

        replies = itertools.cycle([chat("voucher", "abort"), chat("refund", "stop")])
        self.answer = lambda request: httpx2.Response(200, json=next(replies))
        self.attempt(handler)
        self.assertRaisesRegex(GiveUp, "replay required", self.run_job, handler)
        self.assertEqual(self.calls, ["voucher"])
        self.attempt(handler, name="skipping")
        self.run_job(handler, name="skipping")
        self.assertEqual(self.calls, ["voucher", "voucher", "refund"])

    def test_only_a_chat_completion_needs_choices(self):
        for reply in {"choices": None}, {"choices": []}, {"code": 500}:
            self.assert_recorded(reply, False)
            self.assert_recorded(reply, True, "completions")
        usage = format_event({"choices": []})
        self.assertTrue(self.is_recorded(usage + format_event(chat()) + usage + DONE))

    def test_built_in_format_takes_precedence_on_a_listed_path(self):
        for reply in {"choices": []}, {"error": "busy"}, chat(reason="abort"):
            self.assert_recorded(reply, False, record=[CHAT])

    def test_status_of_a_servers_own_tool_is_no_failure(self):
        status = format_event({"choices": [], "status": "failed"})
        self.assertTrue(self.is_recorded(status + format_event(chat()) + DONE))

    def test_json_answer_to_a_streamed_request_is_already_read(self):
        def handler(held):
            body = {"model": "fake", "stream": True}
            with self.client().stream("POST", f"{URL}/{CHAT}", json=body) as response:
                self.assertEqual(response.json(), chat())

        self.answer = lambda request: httpx2.Response(200, json=chat())
        check_replay(handler)

    def test_stream_keeps_headers_that_are_not_ascii(self):
        def read_headers(held):
            with self.client().stream("POST", f"{URL}/{CHAT}", json=request) as response:
                self.assertEqual(response.read(), body)
                return dict(response.headers)

        request, body = {"model": "fake", "stream": True}, format_event(chat()) + DONE
        kind = "text/event-stream; group=modèle"
        expected = {"content-type": kind, "x-group": "modèle", "transfer-encoding": "chunked"}
        for encoding in "latin-1", "utf-8":
            headers = {name: value.encode(encoding) for name, value in expected.items()}
            response = event_stream(
                [gzip.compress(body)], **headers, **{"Content-Encoding": "gzip"}
            )
            self.answer = lambda request, response=response: response
            self.assertEqual(self.attempt(read_headers, name=encoding), expected)
            self.assertEqual(self.attempt(read_headers, name=encoding)["content-type"], kind)
        self.assertEqual(len(self.requests), 2)

    def test_unknown_format_passes_with_a_warning_or_is_recorded_if_listed(self):
        bodies = UNKNOWN * 2, UNKNOWN.strip(), b"data: text\n\n", b'{"a": 1}\n{"a": 2}\n'
        for body, path in itertools.product(bodies, [CHAT, "invoke"]):
            with self.subTest(body, path=path):
                with self.assertLogs("leasekit", "WARNING") as logs:
                    self.assertFalse(self.is_recorded(body, path))
                self.assertIn("option record", logs.output[0])
                with self.assertNoLogs("leasekit", "WARNING"):
                    self.assertTrue(self.is_recorded(body, path, record=[path]))

    def test_caller_can_stop_at_the_last_event_of_an_unknown_format(self):
        self.answer = lambda request: event_stream([UNKNOWN])
        with self.assertLogs("leasekit", "WARNING"):
            self.attempt(lambda held: next(self.stream(f"{new_id()}/invoke")))
        self.attempt(lambda held: next(self.stream("invoke", record=["/invoke"])))
        self.assertEqual(self.count_replies(), 1)

    def test_stream_without_data_or_with_a_known_event_is_cut_short(self):
        ping, token = format_event({"type": "ping"}), format_event(chat())
        for body in (
            b"",
            b": wait\n\n",
            b"data:\n\n",
            b"data: {}\n\n",
            ping,
            token[:12],
            UNKNOWN + token,
        ):
            self.answer = lambda request, body=body: event_stream([body])
            with self.subTest(body), self.assertLogs("leasekit"):
                with self.assertRaises(httpx2.RemoteProtocolError):
                    self.run_job(lambda held: list(self.stream(record=[CHAT])), name=new_id())
