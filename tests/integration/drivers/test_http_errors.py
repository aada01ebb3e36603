"""Check what a job stores about the exceptions of real HTTP clients and a local server.

python3 -m unittest tests.integration.drivers.test_http_errors
"""

import asyncio
import errno
import os
import socket
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from unittest import mock
from urllib.request import urlopen

import aiohttp
import httpx
import requests

from leasekit import add, status
from tests.support.queues import QueueTestCase

SECRET = "sk-9f3Kq81x"
PATH = "/users/bob@example.com?api_key=***&page=2"


class RefusingHandler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_error(422, "invalid recipient bob@example.com")

    def log_message(self, *arguments):
        pass


async def get_with_aiohttp(url):
    async with aiohttp.ClientSession(raise_for_status=True) as session:
        await session.get(url)


class HttpErrorTest(QueueTestCase):
    def setUp(self):
        super().setUp()
        environment = mock.patch.dict(os.environ, no_proxy="*")
        environment.start()
        self.addCleanup(environment.stop)
        server = HTTPServer(("127.0.0.1", 0), RefusingHandler)
        self.addCleanup(server.server_close)
        threading.Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.shutdown)
        self.url = f"http://127.0.0.1:{server.server_port}{PATH}"

    def check(self, request, url, *kept):
        name = str(len(self.jobs())) if self.db.exists() else "first"
        add(name)
        self.work(lambda held: request(url.replace("***", SECRET)), attempts=1)
        (job,) = status(name).jobs
        for text in job.reason, job.details.last_error.traceback:
            self.assertNotIn(SECRET, text)
            for part in kept:
                self.assertIn(part, text)

    def test_error_status(self):
        reason = "invalid recipient bob@example.com"
        for url in self.url, self.url.replace("//", "//bot:***@"):
            self.check(lambda url: requests.get(url).raise_for_status(), url, url, reason)
            self.check(lambda url: httpx.get(url).raise_for_status(), url, url, reason)
            self.check(lambda url: asyncio.run(get_with_aiohttp(url)), url, self.url, reason)

    def test_refused_connection(self):
        with socket.socket() as not_listening:
            not_listening.bind(("127.0.0.1", 0))
            url = f"http://127.0.0.1:{not_listening.getsockname()[1]}{PATH}"
            self.check(requests.get, url, f"{PATH} (Caused by", os.strerror(errno.ECONNREFUSED))

    def test_invalid_request(self):
        headers = {"Authorization": f"Bearer {SECRET}\n"}
        self.check(lambda url: requests.get(url, headers=headers), self.url, "Bearer ***\\n")
        self.check(lambda url: httpx.get(url, headers=headers), self.url, "Bearer ***\\n")
        self.check(urlopen, f"{self.url}&name=Bob B", PATH, "control characters")

    def test_source_line_of_the_caller(self):
        def request(url):
            requests.get(url, auth=("bob@example.com", "sk-9f3Kq81x"), timeout=9).raise_for_status()

        self.check(request, self.url)
        traceback = status("first").jobs[0].details.last_error.traceback
        self.assertIn('auth=("bob@example.com", ***), timeout=9)', traceback)
