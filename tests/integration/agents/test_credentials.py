"""An error that quotes a request's credential is stored and logged without it."""

import json
from contextlib import suppress
from functools import partial

import httpx2

from leasekit import add, work
from tests.integration.agents.models import URL, event_stream
from tests.integration.agents.protocols import format_event, new_id
from tests.integration.agents.requests import RecordingTestCase

PLACES = {
    "bearer": lambda key: {"headers": {"authorization": f"Bearer {key}"}},
    "line break": lambda key: {"headers": {"x-goog-api-key": f"{key}\n"}},
    "gateway": lambda key: {"headers": {"helicone-auth": key}},
    "cookie": lambda key: {"headers": {"cookie": f"a=1; session={key}"}},
    "query": lambda key: {"params": {"key": key}},
    "basic": lambda key: {"auth": ("user", key)},
}


def reject(text):
    return httpx2.Response(401, text=json.dumps(text).replace("/", r"\/"))


def fail_in_stream(text):
    return event_stream([format_event({"error": text})])


def fail_to_send(text):
    raise httpx2.LocalProtocolError(text)


class CredentialTest(RecordingTestCase):
    def store_and_log(self, key, options, fail=reject, path="completions"):
        """Return the database and the log, after a fallback and a failure of the job."""

        def ask():
            response = self.client().post(f"{URL}/{path}", json={"model": "first"}, **options)
            raise RuntimeError(response.text)

        def handler(held):
            with suppress(Exception):
                ask()
            self.post("completions")
            held.effect("ask", lambda _: ask(), repeat=True)

        text = f"{key} is over its budget"
        self.answer = lambda request: fail(text) if request["model"] == "first" else ("text", [])
        add(new_id())
        with self.assertLogs("leasekit") as logs:
            work(handler, attempts=1)
        stored = b"".join(each.read_bytes() for each in self.folder.glob("jobs.db*"))
        return stored.decode("latin-1"), "\n".join(logs.output)

    def assert_hidden(self, place, **options):
        key = f"{new_id()[-14:]}/+"
        for text in self.store_and_log(key, PLACES[place](key), **options):
            self.assertTrue("*** is over its budget" in text and "in handler" in text)
            self.assertFalse(key[:14] in text)

    def test_credential_is_found_anywhere_in_the_request(self):
        for place in PLACES:
            with self.subTest(place):
                self.assert_hidden(place)

    def test_any_failure_hides_it(self):
        for fail in fail_in_stream, fail_to_send:
            self.assert_hidden("bearer", fail=fail)
        for fail in reject, fail_to_send:
            self.assert_hidden("bearer", fail=fail, path="embeddings")

    def test_reply_without_choices_is_replayed_without_it(self):
        def handler(held):
            url, options = f"{URL}/chat/completions", PLACES["bearer"](key)
            reply = self.client().post(url, json={"model": "first"}, **options)
            self.pay(self.post())
            return reply.json()["message"]

        key = new_id()
        answers = [("text", []), httpx2.Response(200, json={"choices": [], "message": key})]
        self.answer = lambda request: answers.pop()
        with self.assertLogs("leasekit", "WARNING"):
            self.assertEqual([self.attempt(handler), self.attempt(handler)], [key, "***"])

    def test_short_key_and_other_headers_stay(self):
        for name, value in ("api-key", new_id()[:15]), ("x-routing-key", new_id()):
            for text in self.store_and_log(value, {"headers": {name: value}}):
                self.assertTrue(value in text)

    def test_successful_reply_keeps_a_key_that_is_hidden_elsewhere(self):
        options = PLACES["query"](key := new_id())
        post = partial(self.client().post, f"{URL}/completions", json={"model": "m"}, **options)
        self.answer = lambda request: (key, [])
        first = self.attempt(lambda held: post().text)
        self.answer = lambda request: reject(key)
        self.assertIn(key, post().text)
        self.assertEqual(self.run_job(lambda held: post().text), first)
