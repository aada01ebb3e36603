"""`leases status --check` and `--prometheus`. `.ci/run examples` has the official parser."""

import json
import math
import os
import sqlite3
import unittest
from importlib.util import find_spec
from unittest import mock

from leasekit import add, cancel, hold, resolve, status
from leasekit.backends.shared_session import SharedSession
from leasekit.holds.held import gate_of
from leasekit.records.jobs.lock_waits import BlockedFence
from leasekit.util.synchronous import run_synchronously
from tests.records.events.support import HistoryTestCase, fail
from tests.support.commands import CommandTest
from tests.support.queues import succeed
from tests.support.slow import slow

OUTAGE = sqlite3.OperationalError("database is locked")
QUEUE_NAMES = 'a"b', "a\\b", "a\nb", "a\\nb", "é\x1b[2J", "{x},y=1"


class HealthTestCase(HistoryTestCase):
    run_in_process = CommandTest.run_in_process

    def leases(self, *argv):
        self.environment = dict(os.environ)
        return self.run_in_process("status", *argv)

    def check(self, *argv):
        return self.leases("--check", *argv)[0]

    def metrics(self, *argv):
        exit_status, stdout, _ = self.leases("--prometheus", *argv)
        self.assertEqual(exit_status, 0)
        samples = [line.rpartition(" ") for line in stdout.splitlines() if line[0] != "#"]
        self.assertEqual(len(samples), len({name for name, _, _ in samples}))
        return {name: float(value) for name, _, value in samples}


class CheckTest(HealthTestCase):
    @slow
    def test_repeatedly_blocked_job_passes_once_it_has_its_lock(self):
        def handler(held):
            checks.append(self.check())
            if len(checks) < 5:
                error = OSError()
                BlockedFence("a paused worker", may_be_own=False).attach_to(error)
                raise error
            held._gate.report_blocked_fence(None)
            self.wait_until(lambda: self.check() == 0)

        checks = []
        add("job")
        self.assertEqual(self.work(handler, attempts=1), [])
        self.assertEqual(checks, [0, 1, 1, 1, 1])

    @slow
    def test_given_up_job_fails_the_check_until_it_is_handled(self):
        self.assertEqual(self.check(), 125)
        add("bad", "good")
        add("elsewhere", queue="other")
        self.work(lambda held: held.name == "good" or fail(held), attempts=1)
        exit_status, stdout, stderr = self.leases("--check", "--json")
        self.assertEqual((exit_status, json.loads(stdout)["counts"]["given up"]), (1, 1))
        self.assertIn("'bad'", stderr)
        self.assertEqual(self.leases()[0], 0)
        self.assertEqual(self.check("--prometheus"), 1)
        self.assertEqual((self.check("good"), self.check("--queue", "other")), (0, 0))
        self.assertEqual(self.check("bad", "typo"), 2)
        cancel("bad")
        self.assertEqual(self.check(), 0)

    @slow
    def test_unknown_job_or_hold_fails_the_check(self):
        self.leave_intent(name="hold")
        self.assertEqual(self.check(), 1)
        resolve("hold", "mail", attempt=1, done=None)
        self.assertEqual(self.check(), 0)
        add("job")
        self.work(lambda held: held.effect("mail", self.send_and_time_out))
        self.assertEqual(self.check(), 1)

    def run_until_stopped(self, *endings):
        """Run a worker whose attempts end with these exceptions, and then with an interrupt."""
        remaining = [*endings, KeyboardInterrupt()]

        def handler(held):
            error = remaining.pop(0)
            if error is OUTAGE:
                with mock.patch.object(SharedSession, "call", side_effect=error):
                    run_synchronously(gate_of(held).call_database(print, is_async=False))
            raise error

        self.assertRaises(KeyboardInterrupt, self.work, handler)

    @slow
    def test_repeated_requeues_fail_the_check(self):
        add("job")
        add("next", queue="idle")
        self.run_until_stopped(OUTAGE, OUTAGE)
        self.assertEqual(self.check(), 0)
        self.run_until_stopped(OUTAGE)
        exit_status, _, stderr = self.leases("--check", "--prometheus")
        self.assertEqual(exit_status, 1)
        self.assertRegex(stderr, "1 requeued .*'job'")
        self.assertEqual((self.check("job"), self.check("next")), (1, 0))
        self.assertEqual(self.check("--queue", "idle"), 0)
        self.work(succeed)
        self.assertEqual(self.check(), 0)

    @slow
    def test_requeues_before_a_failure_or_for_a_shutdown_pass_the_check(self):
        add("job")
        self.run_until_stopped(OUTAGE, OUTAGE, OUTAGE, ValueError(), OUTAGE)
        for _ in range(3):
            self.run_until_stopped()
        self.assertEqual(self.check(), 0)

    def test_waiting_for_another_workers_output_file_passes_the_check(self):
        def sleep_until_requeued_often(seconds):
            if self.kinds("job").count("requeued") > 3:
                raise KeyboardInterrupt
            sleep(1)

        sleep = self.clock.sleep
        add("job")
        with (
            self.assertRaises(KeyboardInterrupt),
            hold("writer", output=self.folder / "job", ttl=600),
            mock.patch.object(self.clock, "sleep", sleep_until_requeued_often),
        ):
            self.work(succeed, output=self.folder / "{name}")
        self.assertEqual(self.check(), 0)

    def assert_due_for(self, seconds):
        self.assertAlmostEqual(self.job().due_seconds, seconds, delta=300)
        self.assertEqual((self.check(), self.check("--max-age", str(seconds + 600))), (0, 0))
        if seconds:
            self.assertEqual(self.check("--max-age", str(seconds - 600)), 1)

    @slow
    def test_age_counts_from_the_end_of_the_delay(self):
        add("job", delay=7200)
        self.clock.sleep(3600)
        self.assertEqual(self.check("--max-age", "0"), 0)
        self.clock.sleep(7200)
        self.assert_due_for(3600)

    @slow
    def test_running_job_is_not_due_until_its_lease_expires(self):
        add("job")
        self.clock.sleep(7200)
        self.assert_due_for(7200)
        self.claim_and_die()
        self.execute("UPDATE lease SET deadline = {now} + 3600000")
        self.assert_due_for(0)
        self.clock.sleep(7200)
        self.assert_due_for(3600)

    def test_job_of_unknown_age_is_overdue(self):
        add("job")
        self.execute("UPDATE leases_queue SET ready_at = 0")  # as migrated from before 0.12.0
        self.assertEqual(self.check("--max-age", "1000w"), 1)
        self.assertEqual(max(self.metrics().values()), math.inf)

    def test_many_problems_fit_in_one_line(self):
        add(*map(str, range(500)))
        self.clock.sleep(10)
        stderr = self.leases("--check", "--max-age", "1")[2]
        self.assertRegex(stderr, r"\A.{0,40}500 .{0,80}\n\Z")

    def test_invalid_combinations(self):
        add("job")
        for argv in ["--max-age", "1h"], ["--json", "--prometheus"], ["--check", "--max-age", "x"]:
            self.assertEqual(self.leases(*argv)[:2], (2, ""))


class PrometheusTest(HealthTestCase):
    def test_counts_by_queue_and_state(self):
        add("a", "b", "bad", queue="mail")
        self.work(lambda held: held.name != "bad" or fail(held), queue="mail", attempts=1)
        add("c", queue="finished")
        self.work(succeed, queue="finished")
        add("d", "e")
        cancel("e")
        self.clock.sleep(3600)
        add("f")
        with hold("held"):
            metrics = self.metrics()
            self.assertEqual(metrics.keys(), self.metrics("--done").keys())
            self.assertEqual(self.metrics("--done")['leases_jobs{queue="mail",state="done"}'], 2)
        age = metrics.pop('leases_oldest_due_job_age_seconds{queue="default"}')
        self.assertAlmostEqual(age, 3600, delta=300)
        self.assertEqual(
            {name: value for name, value in metrics.items() if value},
            {
                'leases_jobs{queue="default",state="waiting"}': 2,
                'leases_jobs{queue="default",state="cancelled"}': 1,
                'leases_jobs{queue="finished",state="done"}': 1,
                'leases_jobs{queue="mail",state="done"}': 2,
                'leases_jobs{queue="mail",state="given up"}': 1,
                'leases_holds{state="held"}': 1,
            },
        )
        self.assertEqual(status().counts["done"], 3)

    def test_empty_queue_has_a_zero_for_every_state(self):
        add()
        for queue, argv in ("default", []), ("mail", ["--queue", "mail"]):
            metrics = self.metrics(*argv)
            self.assertEqual(set(metrics.values()), {0})
            self.assertIn(f'leases_jobs{{queue="{queue}",state="unknown"}}', metrics)

    def test_labels_are_escaped_and_never_repeated(self):
        for queue in QUEUE_NAMES:
            add(queue, queue=queue)
        metrics = self.metrics()
        self.assertTrue(all(name.isprintable() for name in metrics))
        self.assertEqual(metrics['leases_jobs{queue="a\\"b",state="waiting"}'], 1)
        self.assertEqual(metrics['leases_jobs{queue="a\\\\nb",state="waiting"}'], 2)

    @unittest.skipUnless(find_spec("prometheus_client"), "requires prometheus_client")
    def test_official_parser_accepts_the_output(self):
        from prometheus_client.parser import text_string_to_metric_families

        for queue in QUEUE_NAMES:
            add(queue, queue=queue)
        self.execute("UPDATE leases_queue SET ready_at = 0 WHERE number = 1")
        families = list(text_string_to_metric_families(self.leases("--prometheus")[1]))
        self.assertEqual(
            [(family.name, family.type) for family in families],
            [
                ("leases_jobs", "gauge"),
                ("leases_oldest_due_job_age_seconds", "gauge"),
                ("leases_holds", "gauge"),
                ("leases_task_jobs", "gauge"),
                ("leases_schedule_lateness_seconds", "gauge"),
                ("leases_workers", "gauge"),
            ],
        )
        jobs, ages, *_ = (family.samples for family in families)
        self.assertEqual(
            {job.labels["queue"]: job.value for job in jobs if job.value},
            {'a"b': 1, "a\\b": 1, "a\\nb": 2, "é\\x1b[2J": 1, "{x},y=1": 1},
        )
        self.assertEqual({age.labels["queue"]: age.value for age in ages}['a"b'], math.inf)


class EncodingTest(CommandTest):
    @slow
    def test_metrics_are_utf8_with_unix_line_ends_in_any_locale(self):
        add("a", queue="é", db=self.db)
        self.environment["PYTHONIOENCODING"] = "latin-1"
        with open(self.folder / "metrics", "wb") as file:
            self.leases("status", "--prometheus", stdout=file)
        output = (self.folder / "metrics").read_bytes()
        self.assertIn('queue="é"'.encode(), output)
        self.assertNotIn(b"\r", output)
