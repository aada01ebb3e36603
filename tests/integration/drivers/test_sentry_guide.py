"""Run the Sentry recipe of docs/operations/monitoring.md, with a transport that only prints."""

import json
import sys

from tests.project.documentation import blocks_by_heading
from tests.support.commands import CommandTest

RECIPE = blocks_by_heading("docs/operations/monitoring.md", "python")[
    "Report failed jobs to Sentry"
]
PRINT_EVENTS = """
import json
from functools import partial
import sentry_sdk

class PrintingTransport(sentry_sdk.Transport):
    def capture_envelope(self, envelope):
        if event := envelope.get_event():
            print(json.dumps(event, default=str))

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
FAIL_WITHOUT_TRACEBACKS = """
from uuid import uuid4
from leasekit import GiveUp, add, work

def handle(held):
    if held.name.startswith("slow"):
        held.lost.wait()
    raise GiveUp(f"{held.name}: {held.payload} for {held.name}@example.com, order {uuid4()}")

add("de", "en", payload="card declined")
add("customer/ada", "customer/grace", payload="no such customer")
work(handle)
add("slow/ada", "slow/grace")
work(handle, attempts=1, limit=0.1)
"""
FAIL_WITHOUT_SPACES = """
from leasekit import GiveUp, add, work

def handle(held):
    raise GiveUp(held.payload)

add("a", payload="订单17不存在、联系nguyễn@example.com")
add("b", payload="订单X204不存在、联系김철수@example.com")
add("c", payload="订单17的卡被拒绝")
add("d", payload="注文１７はありません")
add("e", payload="注文８はありません")
work(handle)
"""
OTHER_EVENTS = """
sentry_sdk.capture_message("a message")
logging.getLogger("shop").addHandler(EventHandler())
logging.getLogger("shop").warning("a record")
"""


class SentryGuideTest(CommandTest):
    def report(self, program):
        """Return the events that a program sends, and its standard error."""
        source = PRINT_EVENTS + RECIPE + program
        exit_status, stdout, stderr = self.leases("-c", source, program=(sys.executable,))
        self.assertEqual(exit_status, 0, stderr)
        return [json.loads(line) for line in stdout.splitlines()], stderr

    def test_only_jobs_that_need_an_operator_are_reported_with_their_tracebacks(self):
        events, stderr = self.report(RUN_JOBS)
        reported = []
        for event in events:
            (error,) = event["exception"]["values"]
            self.assertIn("handle", [frame["function"] for frame in error["stacktrace"]["frames"]])
            self.assertNotIn("fingerprint", event)
            reported.append((event["extra"]["lease_event"], error["type"]))
        self.assertCountEqual(reported, [("given_up", "ValueError"), ("unknown", "EffectUnknown")])
        self.assertIn("'retried' failed", stderr)  # the other warnings are still printed

    def assert_groups(self, program, expected):
        events, _ = self.report(program)
        groups = {}
        for event in events:
            groups.setdefault(tuple(event["fingerprint"]), set()).add(event["extra"]["lease_name"])
        self.assertCountEqual(groups.values(), expected)

    def test_records_without_a_traceback_are_grouped_by_cause(self):
        expected = [{"de", "en"}, {"customer/ada", "customer/grace"}, {"slow/ada", "slow/grace"}]
        self.assert_groups(FAIL_WITHOUT_TRACEBACKS, expected)

    def test_causes_without_spaces_stay_apart(self):
        self.assert_groups(FAIL_WITHOUT_SPACES, [{"a", "b"}, {"c"}, {"d", "e"}])

    def test_other_events_keep_their_grouping(self):
        events, _ = self.report(OTHER_EVENTS)
        self.assertEqual(["fingerprint" in event for event in events], [False, False])
