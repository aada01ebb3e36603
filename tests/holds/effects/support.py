"""Fixtures for tests of effects: a receiver that counts calls, and stalled or killed workers."""

import os
import re
from contextlib import contextmanager, suppress
from unittest import mock

from leasekit import GiveUp, NotPerformed, ToolConflict, hold, status
from leasekit.agents import current, tool
from leasekit.holds.effects import replay_rule
from leasekit.records.events.logger import warn_once
from leasekit.records.jobs import transitions
from leasekit.records.jobs.claims import ClaimRequest
from leasekit.records.jobs.store import JobStore
from leasekit.testing import run_job
from tests.support.queues import QueueTestCase

LONG_TTL_SECONDS = 600  # no renewal happens during a test


class EffectTestCase(QueueTestCase):
    """`calls` has the key of each call that reached the receiver."""

    def setUp(self):
        super().setUp()
        self.calls = []

    def send(self, key):
        self.calls.append(key)
        return f"receipt {len(self.calls)}"

    def send_and_time_out(self, key):
        self.send(key)
        raise TimeoutError("no reply")

    def refuse(self, key):
        raise NotPerformed("connection refused")

    def hold(self, name="job", **options):
        return hold(name, once=True, ttl=LONG_TTL_SECONDS, **options)

    @contextmanager
    def failing_hold(self, name="job"):
        """Hold a lease, and release it without completing the work."""
        with suppress(InterruptedError), self.hold(name) as held:
            yield held
            raise InterruptedError

    def leave_intent(self, step="mail", name="job", **options):
        """Leave an open intent for a call that took effect."""
        with self.failing_hold(name) as held, self.assertRaises(TimeoutError):
            held.allow_skipping()  # the intents of earlier calls
            held.effect(step, self.send_and_time_out, **options)

    def work(self, handler, **options):
        """Run a worker. A failed assertion in the handler fails the test."""
        failures = []

        def run_handler(held):
            try:
                return handler(held)
            except AssertionError as error:
                failures.append(error)
                raise

        names = super().work(run_handler, **{"ttl": LONG_TTL_SECONDS, **options})
        if failures:
            raise failures[0]
        return names

    def work_as_rival(self, handler, **options):
        """From inside a handler, run another worker as if this one had stalled."""
        self.expire_leases()
        with mock.patch("leasekit.queue.worker.loop.worker_id", return_value="rival"):
            return self.work(handler, **options)

    def claim_and_die(self):
        """Start an attempt at the next job, and let its lease expire."""

        def claim(job, now):
            return transitions.claim(job, now, worker="dead", max_attempts=99, ttl_ms=10**6)

        (_,) = JobStore(self.session()).complete_and_claim([], ClaimRequest(claim)).claims
        self.expire_leases()

    @contextmanager
    def assert_warns_once(self, pattern):
        warn_once.cache_clear()
        with self.assertLogs("leasekit", "WARNING") as logs:
            yield logs
        found = [line for line in logs.output if re.search(pattern, line)]
        self.assertEqual(len(found), 1, logs.output)

    def job(self, name="job"):
        (job,) = status(name).jobs
        return job

    def assert_job(self, state, attempts, name="job"):
        job = self.job(name)
        self.assertEqual((job.state, job.attempts), (state, attempts), job.reason)


class ValueTestCase(EffectTestCase):
    """Passes values through tools, as arguments and as results."""

    def book(self, held, what):
        @held.tool(once_per=["what"])
        def book(what):
            self.calls.append(what)
            return len(self.calls)

        return book(what)

    def pay(self, annotation, value, name="job"):
        """Call a tool in a new attempt."""

        def pay():
            self.calls.append(name)
            return value

        pay.__annotations__ = {"return": annotation}
        with self.failing_hold(name) as held:
            replies = [held.tool(once_per=[])(pay)()]
        return replies[0]

    def assert_conflict(self, first, second):
        with self.assertRaises(ToolConflict), self.hold(repr([first, second])) as held:
            self.book(held, first)
            self.book(held, second)

    def assert_refused(self, call, message):
        """The job must fail without a call, although its handler catches the error."""

        def handler(held):
            with suppress(TypeError):
                call(held)

        with self.assertRaisesRegex(TypeError, message):
            run_job(handler, db=os.environ["LEASES_DB"])
        self.assertEqual((self.calls, self.job().details.steps), ([], ()))

    def assert_replays(self, annotation, value):
        name = repr(annotation)
        for _ in range(2):
            replayed = self.pay(annotation, value, name)
            self.assertEqual((type(replayed), replayed), (type(value), value))
        self.assertEqual(self.calls.count(name), 1)


class RuleTestCase(EffectTestCase):
    """`calls` has the name of each act that was performed."""

    def act(self, step, **options):
        return current().effect(step, lambda key: self.calls.append(step), **options)

    async def act_async(self, step):
        async def perform(key):
            self.calls.append(step)

        await current().effect(step, perform)

    def follow(self, path):
        """Each item is the name of an act, or a function."""
        for each in path:
            self.act(each) if isinstance(each, str) else each()

    def around(self, *path, repeat=True):
        return lambda: current().effect("outer", lambda key: self.follow(path), repeat=repeat)

    def run_job(self, handler):
        return run_job(handler, db=os.environ["LEASES_DB"])

    def setUp(self):
        super().setUp()
        no_wait = mock.patch.object(replay_rule, "DEFAULT_WAIT_SECONDS", 0)
        no_wait.start()
        self.addCleanup(no_wait.stop)

    def attempt(self, *path):
        self.run_job(lambda held: self.follow(path))

    def fail_after(self, *path):
        self.assertRaises(InterruptedError, self.attempt, *path, crash)

    def assert_stops(self, *path, reason="replay required"):
        before = list(self.calls)
        self.assertRaisesRegex(GiveUp, reason, self.attempt, *path)
        self.assertEqual(self.calls, before)

    def assert_done(self, *calls):
        self.assertEqual((self.job().state, self.calls), ("done", list(calls)))

    def list_skipped(self):
        return [each.step for each in self.job().details.steps if each.skipped]

    def raising_once(self, error):
        """Return a call of a tool that refuses it the first time, and whose caller continues."""
        errors = [error]

        @tool(once_per=[], refusals=[type(error)])
        def pay():
            if errors:
                raise errors.pop()
            self.calls.append("pay")

        return catching(pay)


def crash():
    raise InterruptedError


def allow_skipping():
    current().allow_skipping()


def require_replay(wait=0):
    current().require_replay(wait=wait)


def catching(function, *arguments):
    def call():
        with suppress(Exception):
            function(*arguments)

    return call
