"""Run examples/fastapi_service.py under uvicorn, and use it over HTTP on the loopback interface."""

import json
import os
import re
import signal
import sys
import unittest
from contextlib import closing
from http.client import HTTPConnection
from importlib.util import find_spec

from leasekit import add, cancel, status
from tests.project.documentation import ExampleTest, code_blocks
from tests.support.commands import TIMEOUT_SECONDS

APP = "examples.fastapi_service:app"
# The example, with a handler that runs until it is cancelled.
SLOW_SERVICE = """
import asyncio
from pathlib import Path
from examples import fastapi_service

async def run_until_cancelled(held):
    Path("started").write_text("yes\\n")
    await asyncio.Event().wait()

fastapi_service.count_words = run_until_cancelled
app = fastapi_service.app
"""


@unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
@unittest.skipUnless(
    find_spec("fastapi") and find_spec("uvicorn"), "it requires fastapi and uvicorn"
)
class FastAPIServiceTest(ExampleTest):
    def start_uvicorn(self, app):
        # The parallel runner's interpreter has no packages of its own.
        self.environment["PYTHONPATH"] += os.pathsep + os.pathsep.join(sys.path)
        with open(self.folder / "log", "w") as log:
            arguments = "-m", "uvicorn", app, "--host=127.0.0.1", "--port=0"
            self.server = self.start(*arguments, program=(sys.executable,), stdout=log, stderr=log)

    def log(self):
        return (self.folder / "log").read_text()

    def serve(self, app=APP):
        def find_port():
            return re.search(r"running on http://127\.0\.0\.1:(\d+) ", self.log())

        self.start_uvicorn(app)
        self.wait_until(lambda: find_port() or self.server.poll() is not None, "uvicorn listens")
        self.assertTrue(find_port(), self.log())
        self.port = int(find_port()[1])

    def stop(self):
        self.server.terminate()
        # After shutting down, uvicorn 0.29 and later raise the signal again.
        self.assertIn(self.server.wait(TIMEOUT_SECONDS), (0, -signal.SIGTERM))
        self.assertIn("Application shutdown complete", self.log())
        self.assertNotRegex(self.log(), "Traceback|Warning|never retrieved|was destroyed")

    def request(self, method, name, payload=None):
        body = None if payload is None else json.dumps(payload)
        with closing(HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT_SECONDS)) as client:
            client.request(method, f"/jobs/{name}", body, {"Content-Type": "application/json"})
            response = client.getresponse()
            return response.status, json.load(response)

    def wait_for_result(self, name):
        self.wait_until(lambda: self.request("GET", name)[0] != 202, f"{name} has finished")
        return self.request("GET", name)

    def test_documented_job_is_submitted_and_its_result_fetched(self):
        (session,) = (text for text in code_blocks("examples/README.md", "sh") if "curl" in text)
        name, payload = re.search(r"PUT \S+/jobs/(\w+) .* -d '(.*)'", session).groups()
        self.serve()
        self.assertEqual(self.request("PUT", name, json.loads(payload)), (202, None))
        expected = json.loads(re.search(r"# prints: (.*)", session)[1])
        self.assertEqual(self.wait_for_result(name), (200, expected))
        self.stop()

    def test_each_outcome_has_its_own_status(self):
        self.serve()
        self.assertEqual(self.request("GET", "a")[0], 404)
        for text, expected in ("one", 202), ("one", 202), ("two", 409):
            self.assertEqual(self.request("PUT", "a", {"text": text})[0], expected)
        self.assertEqual(self.request("PUT", "large", {"text": "x" * 2**20})[0], 422)
        self.assertEqual(self.request("GET", "%00")[0], 422)
        add("later", delay=3600, db=self.db)
        self.assertEqual(self.request("GET", "later")[0], 202)
        cancel("later", db=self.db)
        self.assertEqual(self.request("GET", "later"), (500, {"detail": "'later' was cancelled"}))
        self.stop()

    def test_sigterm_requeues_the_running_job_for_the_next_start(self):
        (self.folder / "slow_service.py").write_text(SLOW_SERVICE)
        self.serve("slow_service:app")
        self.request("PUT", "a", {"text": "one two"})
        self.wait_for_text("started")
        self.stop()
        (job,) = status("a", db=self.db).jobs
        self.assertEqual((job.state, job.attempts), ("waiting", 0))
        self.serve()
        self.assertEqual(self.wait_for_result("a"), (200, {"words": 2}))
        self.stop()

    def test_server_does_not_start_without_a_database(self):
        del self.environment["LEASES_DB"]
        self.start_uvicorn(APP)
        self.assertNotEqual(self.server.wait(TIMEOUT_SECONDS), 0)
        self.assertIn("no database specified", self.log())
