"""A fake model behind a mock transport, for tests that make one attempt at a time."""

import json
import os
from contextlib import ExitStack, closing
from functools import partial

import httpx2
from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.checkpoint.sqlite import SqliteSaver

from leasekit import Retry, status
from leasekit.agents import async_http_client, http_client
from leasekit.backends.urls import locate
from leasekit.testing import run_job
from tests.integration.agents.protocols import new_id, render
from tests.integration.support.backend import PostgresMixin
from tests.support.holds import HoldTestCase

URL = "http://model.invalid/v1"


def event_stream(chunks, **headers):
    headers = {"content-type": "text/event-stream", **headers}
    return httpx2.Response(200, headers=headers, content=iter(chunks))


class ModelTestCase(HoldTestCase):
    """`answer` returns the text and the calls of a reply, or a whole response."""

    def setUp(self):
        super().setUp()
        self.requests = []
        self.calls = []  # of tools

    def answer(self, request):
        return new_id(), []

    def serve(self, request):
        self.requests.append(body := json.loads(request.content))
        if isinstance(answer := self.answer(body), httpx2.Response):
            return answer
        kind, chunks = render(request.url.path, body, *answer)
        return httpx2.Response(200, headers={"content-type": kind}, content=b"".join(chunks))

    def client(self, **options):
        return http_client(transport=httpx2.MockTransport(self.serve), **options)

    def async_client(self, **options):
        return async_http_client(transport=httpx2.MockTransport(self.serve), **options)

    def run_job(self, handler, **options):
        return run_job(handler, db=os.environ["LEASES_DB"], **options)

    def attempt(self, handler, **options):
        """Return what a handler returns, in an attempt that leaves its job open."""
        values = []

        def postpone(held):
            values.append(handler(held))
            raise Retry(0, "the test's own")

        self.assertRaisesRegex(Retry, "the test's own", partial(self.run_job, postpone, **options))
        return values[0]

    def open_saver(self):
        stack = ExitStack()
        self.addCleanup(stack.close)
        kind = PostgresSaver if isinstance(self, PostgresMixin) else SqliteSaver
        address = self.url if kind is PostgresSaver else self.folder / "graph.db"
        saver = stack.enter_context(kind.from_conn_string(address))
        saver.setup()
        return saver

    def job(self, name="job"):
        return status(name).jobs[0]

    def count_replies(self, name="job"):
        return sum(each.reply for each in self.job(name).details.steps)

    def expire_leases(self):
        with closing(locate().session(5)) as session, session.transaction() as transaction:
            transaction.execute("UPDATE lease SET deadline = 1 WHERE deadline > 0", {})
