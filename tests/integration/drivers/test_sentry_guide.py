"""Run the Sentry recipe of docs/operations/monitoring.md, with a transport that only prints."""

import sys

from tests.project.documentation import blocks_by_heading
from tests.support.commands import CommandTest

RECIPE = blocks_by_heading("docs/operations/monitoring.md", "python")[
    "Report failed jobs to Sentry"
]
PRINT_EVENTS = """
from functools import partial
import sentry_sdk

class PrintingTransport(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            (error,) = event["exception"]["values"]
            functions = [frame["function"] for frame in error["stacktrace"]["frames"]]
            print(event["extra"]["lease_event"], error["type"], "handle" in functions)

# The integrations would import every framework that is installed.
options = {"transport": PrintingTransport(), "auto_enabling_integrations": False}
sentry_sdk.init = partial(sentry_sdk.init, **options)
"""
RUN_JOBS = """
from leasekit import add, work

def call(key):
    raise TimeoutError

def handle(held):
    if held.name == "unknown":
        held.effect("call", call)
    if held.name == "given up" or held.attempt == 1:
        raise ValueError

add("given up", "retried", "unknown")
work(handle, attempts=2)
"""


class SentryGuideTest(CommandTest):
    def test_only_jobs_that_need_an_operator_are_reported_with_their_tracebacks(self):
        source = PRINT_EVENTS + RECIPE + RUN_JOBS
        exit_status, stdout, stderr = self.leases("-c", source, program=(sys.executable,))
        self.assertEqual(exit_status, 0, stderr)
        expected = ["given_up ValueError True", "unknown EffectUnknown True"]
        self.assertCountEqual(stdout.splitlines(), expected, stderr)
        self.assertIn("'retried' failed", stderr)  # the other warnings are still printed
