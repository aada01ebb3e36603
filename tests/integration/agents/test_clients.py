"""The recording clients as HTTP clients: streams, failures, options and what they store."""

import asyncio
import gzip
import os
import socket
from contextlib import ExitStack
from unittest import mock

import anthropic
import httpx
import httpx2
import openai

from leasekit import LeaseLost
from leasekit.agents import async_http_client, http_client
from tests.integration.agents.models import URL, ModelTestCase, event_stream
from tests.integration.agents.protocols import PROTOCOLS, format_event, render
from tests.integration.agents.services import Services
from tests.integration.support.backend import PostgresMixin

SDK = {"base_url": URL, "api_key": "key-0123456789"}
QUESTION = {"model": "fake", "messages": [{"role": "user", "content": "private question"}]}
STREAMED = {**QUESTION, "stream": True}
END_MARKS = b'"finish_reason": "stop"', b"response.completed", b"end_turn"


class StreamTest(ModelTestCase):
    def stream(self, path="completions"):
        with self.client().stream("POST", f"{URL}/{path}", json=STREAMED) as response:
            yield from response.iter_bytes()

    def test_tokens_pass_live_and_the_end_follows_the_commit(self):
        for path in PROTOCOLS:
            with self.subTest(path):
                body = b"".join(render(path, STREAMED, "é error")[1]).replace(b"\n", b"\r\n")
                pieces = [body[i : i + 7] for i in range(0, len(body), 7)]
                self.answer = lambda request, pieces=pieces: event_stream(pieces)

                def handler(held, path=path):
                    seen = {0: b"", 1: b""}
                    for chunk in self.stream(path):
                        seen[self.count_replies(path)] += chunk
                    return seen[0], seen[1]

                live, held_back = self.attempt(handler, name=path)
                self.assertEqual(live + held_back, body)
                self.assertIn(b"rror", live)
                self.assertFalse(any(mark in live for mark in END_MARKS))
                self.assertEqual(self.attempt(handler, name=path), (b"", body))

    def test_stream_that_is_cut_short_raises_and_is_not_recorded(self):
        for path in PROTOCOLS:
            chunks = render(path, STREAMED, "text")[1][: -2 if path == "completions" else -1]
            self.answer = lambda request, chunks=chunks: event_stream(chunks)
            with self.assertRaises(httpx2.RemoteProtocolError):
                self.run_job(lambda held, path=path: list(self.stream(path)))
        self.assertEqual(self.count_replies(), 0)

    def test_stream_that_ends_with_its_finish_reason_is_complete(self):
        self.answer = lambda request: event_stream(render("completions", STREAMED, "text")[1][:-1])
        self.attempt(lambda held: list(self.stream()))
        self.assertEqual(self.count_replies(), 1)

    def test_error_in_a_stream_reaches_the_sdk_and_is_not_recorded(self):
        for error in {"error": {"message": "overloaded"}}, {"type": "response.failed"}:
            chunks = [format_event(error), format_event("[DONE]")]
            self.answer = lambda request, chunks=chunks: event_stream(chunks)
            self.assertEqual(self.attempt(lambda held: b"".join(self.stream())), b"".join(chunks))
        self.assertEqual(self.count_replies(), 0)

    def test_retry_of_an_abandoned_stream_takes_its_step(self):
        def handler(held):
            if held.epoch == 1:
                with self.client().stream("POST", f"{URL}/completions", json=STREAMED):
                    pass
            return b"".join(self.stream())

        self.assertEqual(self.attempt(handler), self.attempt(handler))

    def test_late_reply_of_a_stale_worker_is_refused(self):
        """It arrives before its successor's request, or while that one is streaming."""

        def open_stream():
            request = client.build_request("POST", f"{URL}/completions", json=STREAMED)
            return client.send(request, stream=True)

        def succeed(held):
            if held.name == "before":
                self.assertRaises(LeaseLost, self.stale.read)
            own = open_stream()
            if held.name == "during":
                self.assertRaises(LeaseLost, self.stale.read)
            return own.read()

        def stall(held):
            self.stale = open_stream()
            self.expire_leases()
            replies.append(self.attempt(succeed, name=held.name))

        client, replies = self.client(), []
        for name in "before", "during":
            self.assertRaises(LeaseLost, self.run_job, stall, name=name)
            self.assertEqual(
                self.attempt(lambda held: open_stream().read(), name=name), replies[-1]
            )


class PostgresStreamTest(PostgresMixin, StreamTest):
    pass


class ClientTest(ModelTestCase):
    def ask(self, **options):
        client = openai.OpenAI(http_client=self.client(), **SDK, **options)
        return client.chat.completions.create(**QUESTION).id

    def test_retries_of_the_sdk_work_and_only_their_success_is_recorded(self):
        def time_out():
            raise httpx2.ReadTimeout("no reply")

        failures = [time_out, lambda: httpx2.Response(500, json={"message": "overloaded"})]
        self.answer = lambda request: failures.pop()() if failures else ("text", [])
        self.assertEqual(self.attempt(lambda held: self.ask()), self.run_job(lambda h: self.ask()))
        self.assertEqual(len(self.requests), 3)

    def test_error_with_status_200_is_not_recorded(self):
        for body in b'{"error": {"code": 502}}', b'{"status": "failed"}', b"<html>", b'{"id": "':
            self.answer = lambda request, body=body: httpx2.Response(200, content=body)
            reply = self.attempt(lambda h: self.client().post(f"{URL}/responses", json=QUESTION))
            self.assertEqual(reply.content, body)

    def test_cancelled_request_does_not_hold_up_the_job(self):
        async def handler(held):
            client = anthropic.AsyncAnthropic(http_client=self.async_client(), **SDK)
            abandoned = await client.messages.create(**STREAMED, max_tokens=1)
            task = asyncio.create_task(client.messages.create(**QUESTION, max_tokens=1))
            await asyncio.sleep(0)
            task.cancel()
            return abandoned.response.status_code

        self.assertEqual(self.run_job(handler), 200)

    def test_other_requests_and_those_outside_a_job_pass_through(self):
        self.answer = lambda request: httpx2.Response(200, json={"id": len(self.requests)})

        def handler(held):
            self.client().post(f"{URL}/embeddings", json=QUESTION)
            self.client().post(f"{URL}/threads/1/messages", json={"role": "user"})
            with self.assertLogs("leasekit", "WARNING"):
                self.client().post(f"{URL}/models/m:generateContent", json={})

        self.run_job(handler)
        self.assertEqual((self.job().details.steps, self.ask(), self.ask()), ((), 4, 5))

    def test_request_that_outlasts_its_job_passes_through(self):
        client = self.client()
        response = self.run_and_keep(
            lambda: client.send(
                client.build_request("POST", f"{URL}/completions", json=STREAMED), stream=True
            )
        )
        self.assertIn(b"[DONE]", response.read())

    def run_and_keep(self, function):
        values = []
        self.run_job(lambda held: values.append(function()))
        return values[0]

    def test_long_stream_with_a_content_encoding_is_replayed(self):
        token, *others = render("completions", STREAMED, "text")[1]
        body = token * 10_000 + b"".join(others)
        self.assertGreater(len(body), 1.5 * 2**20)
        self.answer = lambda r: event_stream([gzip.compress(body)], **{"content-encoding": "gzip"})
        for _ in range(2):
            reply = self.attempt(lambda h: self.client().post(f"{URL}/completions", json=STREAMED))
            self.assertEqual((reply.content, len(self.requests)), (body, 1))

    def test_no_key_cookie_or_request_is_stored(self):
        def answer(request):
            if len(self.requests) == 1:
                return httpx2.Response(500, headers={"retry-after-ms": "1"})
            headers = {"set-cookie": "session=private"}
            return httpx2.Response(200, headers=headers, json={"id": "1"})

        self.answer = answer
        self.attempt(lambda held: self.ask(default_query={"token": "private"}))
        stored = b"".join(each.read_bytes() for each in self.folder.glob("jobs.db*"))
        self.assertIn(b"model/", stored)
        self.assertNotIn(b"private", stored)
        self.assertNotIn(b"0123456789", stored)

    def test_option_of_the_older_library_chooses_it(self):
        def serve(request):
            self.requests.append(request)
            return httpx.Response(200, content=b"".join(render("completions", STREAMED, "ab")[1]))

        def handler(held):
            client = openai.OpenAI(http_client=older, **SDK)
            return [each.id for each in client.chat.completions.create(**STREAMED)]

        older = http_client(transport=httpx.MockTransport(serve))
        self.assertIsInstance(older, httpx.Client)
        self.assertEqual((self.attempt(handler), len(self.requests)), (self.run_job(handler), 1))


def has_keep_alive(response):
    connection = response.extensions["network_stream"].get_extra_info("socket")
    return bool(connection.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE))


class ConnectionTest(ModelTestCase):
    def setUp(self):
        super().setUp()
        self.server = Services()
        self.addCleanup(self.server.close)

    def open(self, client, url=None, **options):
        url = f"{url or self.server.url}/completions"
        return client.stream("POST", url, json={**STREAMED, "tools": []}, **options)

    def test_redirect_is_followed_unless_the_user_says_otherwise(self):
        def handler(held):
            clients = self.client(follow_redirects=False), self.client()
            return [each.post(f"{URL}/messages", json=QUESTION).status_code for each in clients]

        moved = {"location": "/new/messages"}
        answers = [("text", []), *(httpx2.Response(307, headers=moved) for _ in range(2))]
        self.answer = lambda request: answers.pop()
        self.assertEqual((self.run_job(handler), self.count_replies()), ([307, 200], 1))

    def test_more_than_a_hundred_streams_can_be_open(self):
        with http_client(trust_env=False) as client, ExitStack() as streams:
            for _ in range(101):
                streams.enter_context(self.open(client))
        self.assertEqual(len(self.server.prompts), 101)

    def test_keep_alive_is_enabled_unless_the_user_passes_a_transport(self):
        for options, expected in (
            ({"library": httpx}, True),
            ({"transport": httpx2.HTTPTransport()}, False),
            ({"mounts": {"http://": httpx2.HTTPTransport()}}, False),
        ):
            with http_client(trust_env=False, **options) as client, self.open(client) as response:
                self.assertEqual(has_keep_alive(response), expected)

    def test_asynchronous_client_has_keep_alive_and_calls_the_users_trace(self):
        async def trace(event, details):
            self.calls.append(event)

        async def handler(held):
            async with (
                async_http_client(trust_env=False) as client,
                self.open(client, extensions={"trace": trace}) as response,
            ):
                return has_keep_alive(response)

        self.assertTrue(self.run_job(handler))
        self.assertIn("connection.connect_tcp.complete", self.calls)

    def test_hooks_see_only_the_requests_own_extensions(self):
        def note(request):
            self.calls += request.extensions

        hooks = {"request": [note], "response": [lambda response: note(response.request)]}
        with http_client(trust_env=False, event_hooks=hooks) as client, self.open(client):
            self.assertEqual(self.calls, ["timeout", "timeout"])

    def test_proxy_from_the_environment_is_used(self):
        def handler(held):
            with self.open(client, URL) as response:
                self.assertTrue(held.epoch > 1 or has_keep_alive(response))
                return response.read()

        with mock.patch.dict(os.environ, http_proxy=self.server.url, no_proxy="", NO_PROXY=""):
            client = http_client()
        self.addCleanup(client.close)
        self.assertEqual(self.attempt(handler), self.attempt(handler))
        self.assertEqual(len(self.server.prompts), 1)
