"""Run an agent in worker processes, and compare its job's result with the emails that were sent."""

import multiprocessing
import os
import threading
import time
from types import MappingProxyType

from leasekit import add, history, resolve, result, status
from tests.integration.agents import workers
from tests.integration.agents.services import RECIPIENTS, Services
from tests.support.supervisor import Supervisor, WorkerProcess

PROCESSES = multiprocessing.get_context("forkserver")
# Importing these takes seconds.
PROCESSES.set_forkserver_preload(
    [
        workers.__name__,
        "anthropic.resources",
        "openai.resources.chat.chat",
        "openai.resources.responses.responses",
        "leasekit.agents.models.clients",
        "leasekit.backends.postgres",
    ]
)
TTL_SECONDS = 2
MAX_PAUSE_SECONDS = 12  # a worker that is paused inside a transaction blocks its successor
TIMEOUT_SECONDS = 90


def once(action, when=lambda value: True):
    """Return a hook that calls `action` for the first matching request."""
    unused = threading.Lock()
    return lambda value: action() if when(value) and unused.acquire(blocking=False) else None


class Scenarios:
    """A mixin for a `HoldTestCase` that has a `handler`."""

    payload = MappingProxyType({})

    def setUp(self):
        super().setUp()
        self.services = Services()
        self.addCleanup(self.services.close)
        self.supervisor = Supervisor(self.launch_worker)
        self.addCleanup(self.supervisor.close)
        self.has_fault = threading.Event()

    def launch_worker(self, **options):
        environment = {
            **os.environ,
            "OPENAI_BASE_URL": self.services.url,
            "OPENAI_API_KEY": "unused",
            "ANTHROPIC_BASE_URL": self.services.url,
            "ANTHROPIC_API_KEY": "unused",
            "no_proxy": "127.0.0.1",
        }
        arguments = type(self).handler, environment, options
        return WorkerProcess(PROCESSES.Process(target=workers.run_worker, args=arguments))

    def join(self, worker):
        worker.exits_within(TIMEOUT_SECONDS)
        self.assertEqual(worker.status, 0, history("job"))

    def run_job(self, attempts=5, **payload):
        add("job", payload={**self.payload, **payload})
        self.join(self.supervisor.start(attempts=attempts))

    def signal_first_worker(self, fault):
        fault(self.supervisor.started[0])
        self.has_fault.set()

    def signal_in_last_model_call(self, fault):
        self.services.before_answer = once(lambda: self.signal_first_worker(fault), when=bool)

    def signal_after_deliveries(self, fault):
        """Inject the fault while both parallel calls wait for their receipts."""
        both = threading.Barrier(2, lambda: self.signal_first_worker(fault), TIMEOUT_SECONDS)

        def wait(to):
            both.wait()
            time.sleep(0.3)

        self.services.after_delivery = wait

    def run_with_takeover(self, **payload):
        add("job", payload={**self.payload, **payload})
        first = self.supervisor.start(ttl=TTL_SECONDS)
        self.assertTrue(self.has_fault.wait(TIMEOUT_SECONDS), history("job"))
        second = self.supervisor.start()
        second.exits_within(MAX_PAUSE_SECONDS)
        if first.is_alive():
            first.resume()
            self.join(first)
        self.join(second)

    def job(self):
        return status("job").jobs[0]

    def assert_one_email_each(self, state):
        self.assertEqual(self.job().state, state, history("job"))
        self.assertCountEqual([body.split()[-1] for _, body in self.services.outbox], RECIPIENTS)

    def assert_right(self):
        self.assert_one_email_each("done")
        self.assertEqual(result("job"), "; ".join(sorted(body for _, body in self.services.outbox)))

    def test_no_fault(self):
        self.run_job(attempts=1)
        self.assert_right()
        (tool,) = self.services.tools
        tool = tool.get("function", tool)
        self.assertEqual((tool["name"], tool["description"]), ("send_email", "Send an email."))
        self.assertCountEqual(
            tool.get("parameters", tool.get("input_schema"))["properties"], ["to", "body"]
        )

    def test_kill_after_delivery_is_confirmed_by_check(self):
        self.signal_after_deliveries(WorkerProcess.kill)
        self.run_with_takeover()
        self.assert_right()

    def test_kill_after_delivery_without_check_waits_for_a_person(self):
        self.signal_after_deliveries(WorkerProcess.kill)
        self.run_with_takeover(has_no_check=True)
        self.assert_one_email_each("unknown")
        self.assertEqual(len(self.services.prompts), 1)
        for step, key, attempt in self.job().effects:
            resolve("job", step, attempt=attempt, done=self.services.find({"key": key}))
        self.join(self.supervisor.start())
        self.assert_right()

    def test_pause_in_a_model_call(self):
        self.signal_in_last_model_call(WorkerProcess.pause)
        self.run_with_takeover()
        self.assert_right()

    def test_late_receipts_of_a_paused_worker_requeue_the_job(self):
        self.signal_after_deliveries(WorkerProcess.pause)
        self.run_with_takeover(has_no_check=True)
        self.assert_right()

    def test_shutdown_records_the_calls_in_flight(self):
        self.signal_after_deliveries(WorkerProcess.terminate)
        add("job", payload={**self.payload, "has_no_check": True})
        self.join(self.supervisor.start(forever=True, attempts=1))
        self.join(self.supervisor.start(attempts=1))
        self.assert_right()

    def test_timeout_after_delivery(self):
        self.services.after_delivery = once(lambda: "timeout")
        self.run_job()
        self.assert_right()
        self.assertNotIn("no reply", "".join(self.services.prompts))

    def test_refused_call_is_not_made_in_a_replay(self):
        self.services.before_delivery = once(lambda: "refused", when="bob".__eq__)
        self.signal_in_last_model_call(WorkerProcess.kill)
        self.run_with_takeover()
        self.assert_right()
        self.assertEqual(*self.services.prompts[-2:])

    def test_approval_beside_a_slow_call(self, **payload):
        def wait_for_other_call():
            self.wait_until(lambda: self.services.outbox)
            return "pending"

        self.services.before_delivery = once(wait_for_other_call, when="bob".__eq__)
        self.services.after_delivery = once(lambda: time.sleep(1))
        self.run_job(attempts=1, has_no_check=True, **payload)
        self.assert_right()
        self.assertEqual(len(self.services.prompts), 2)


class ScenariosWithoutCheckpoints(Scenarios):
    def test_model_that_is_not_recorded_causes_a_conflict_and_no_second_email(self):
        self.signal_in_last_model_call(WorkerProcess.kill)
        self.run_with_takeover(is_unrecorded=True)
        self.assert_one_email_each("given up")
        for step in self.job().details.steps:
            resolve("job", step.step, attempt=step.attempt, accept=True)
        self.join(self.supervisor.start())
        self.assert_one_email_each("done")

    def test_tool_that_the_framework_times_out_is_recorded_and_not_repeated(self):
        def outlast_timeout():
            self.wait_until(lambda: len(self.services.prompts) > 1)

        self.services.after_delivery = once(outlast_timeout, when="bob".__eq__)
        self.run_job(has_no_check=True, tool_options={"timeout": 3})
        self.assert_one_email_each("given up")  # the model tries again with another text
        self.assertIn("'body'", self.job().reason)
