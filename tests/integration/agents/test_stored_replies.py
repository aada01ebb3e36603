"""Large replies."""

import itertools
import json
import random
import tracemalloc
import zlib
from functools import partial

import httpx2

from tests.integration.agents.models import URL, event_stream
from tests.integration.agents.protocols import format_event, new_id
from tests.integration.agents.requests import RecordingTestCase
from tests.integration.support.backend import PostgresMixin

CHAT = "chat/completions"


def noise(megabytes):
    """Yield comments of an event stream, which compression cannot shorten."""
    generator = random.Random(1)
    for _ in range(megabytes * 10):
        yield b":%s\n\n" % generator.randbytes(100_000).translate(None, b"\r\n")


def checksum(chunks):
    value = 0
    for chunk in chunks:
        value = zlib.crc32(chunk, value)
    return value


class SizeTest(RecordingTestCase):
    def assert_passes_within(self, megabytes, chunks, path):
        self.answer = lambda request: event_stream(chunks())
        tracemalloc.start()
        try:
            received = self.attempt(lambda held: checksum(self.stream(path, record=["/chat"])))
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        self.assertEqual(received, checksum(chunks()))
        self.assertLess(peak, megabytes * 10**6)

    def test_oversized_stream_is_passed_on_and_not_kept(self):
        def chunks():
            return itertools.chain(
                [format_event({"choices": [{"finish_reason": "stop"}]})], noise(30)
            )

        for path in CHAT, "chat":
            with self.subTest(path), self.assertLogs("leasekit", "WARNING") as logs:
                self.assert_passes_within(25, chunks, path)
            self.assertEqual((len(logs.output), self.count_replies()), (1, 0))

    def test_event_without_an_end_is_passed_on_and_not_kept(self):
        with self.assertLogs("leasekit", "WARNING"):
            self.assert_passes_within(45, partial(itertools.repeat, b"x" * 10**6, 50), CHAT)

    def test_repetitive_stream_is_recorded_and_replayed_in_chunks(self):
        for _ in range(2):
            self.assert_passes_within(15, partial(itertools.repeat, b"x" * 10**5, 300), "chat")
        self.assertEqual(len(self.requests), 1)

    def test_oversized_stream_can_still_be_cut_short(self):
        self.answer = lambda request: event_stream(
            [format_event({"choices": [{"text": "a"}]}), *noise(7)]
        )
        with self.assertLogs("leasekit"), self.assertRaises(httpx2.RemoteProtocolError):
            self.run_job(lambda held: checksum(self.stream()))

    def test_stored_json_can_have_eight_million_characters(self):
        post = partial(self.client(record=["/chat"]).post, f"{URL}/chat", json={})
        for size, count in (6_000_000, 0), (5_990_000, 1):
            body = random.Random(1).randbytes(size)
            self.answer = lambda request, body=body: httpx2.Response(200, content=body)
            with self.assertLogs("leasekit"):
                self.assertTrue(self.attempt(lambda held: post().content) == body)
            self.assertEqual(self.count_replies(), count)


class FallbackTest(RecordingTestCase):
    def test_incomplete_reply_that_a_fallback_has_answered_is_replayed_whole(self):
        def handler(held):
            self.calls.append(b"".join(self.stream()))
            self.pay(self.post(model="second"))

        text = random.Random(1).randbytes(100_000).hex()
        token, abort = {"choices": [{"text": text}]}, {"choices": [{"finish_reason": "abort"}]}
        for kind, chunks in (
            ("application/json", [json.dumps({**abort, "text": text}).encode()]),
            ("application/json", [json.dumps({"said": text}).encode()]),
            ("text/event-stream", [*map(format_event, [token, abort, {"usage": 1}, "[DONE]"])]),
        ):
            answers = [("text", []), event_stream(chunks, **{"content-type": kind})]
            self.answer = lambda request, answers=answers: answers.pop()
            with self.assertLogs("leasekit", "WARNING"):
                self.attempt(handler, name=(name := new_id()))
                self.run_job(handler, name=name)
            self.assertEqual(self.calls.count(b"".join(chunks)), 2)


class PostgresFallbackTest(PostgresMixin, FallbackTest):
    pass
