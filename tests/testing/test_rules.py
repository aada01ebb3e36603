"""What `explore` traces, checks, leaves out and warns about."""

import importlib
import json
import os
import sqlite3
import sys
import tempfile
import uuid
from contextlib import closing
from pathlib import Path
from unittest import mock

from leasekit import GiveUp, add
from leasekit.testing import explore
from tests.testing.support import OUTBOX, ExploreTestCase, send_email

OUTPUT = "{name}.txt"
REPORT = Path("report.txt")


def publish(held):
    held.output.write_text("report")


class CheckTest(ExploreTestCase):
    def test_check_receives_the_final_state_of_every_schedule(self):
        states = []
        summary = self.assert_passes(publish, output=OUTPUT, check=states.append)
        self.assertGreater(len(states), summary.schedules)
        self.assertEqual(states, [{"job.txt": "report"}] * len(states))

    def test_check_rejects_a_state_by_raising_or_by_returning_false(self):
        for check, text in (
            (lambda state: state["nope"], "KeyError"),
            (lambda state: False, "False"),
        ):
            heading = "Failed check: without any fault"
            self.assertIn(text, self.assert_reports(heading, publish, output=OUTPUT, check=check))

    def test_check_also_judges_an_unknown_job(self):
        def handler(held):
            held.effect("mail", send_email)

        message = self.assert_reports("Failed check: after a crash", handler, check=bool)
        self.assertIn("ended unknown", message)

    def test_state_that_observe_cannot_read_is_a_violation(self):
        def handler(held):
            if held.attempt == 1:
                held.output.write_text("{}")
            else:
                held.output.write_text("{")

        def observe():
            return json.loads(Path("job.txt").read_text())

        message = self.assert_reports(
            "Failed check: after", handler, output=OUTPUT, observe=observe
        )
        self.assertIn("JSONDecodeError", message)

    def test_observe_must_return_comparable_values(self):
        with self.assertRaisesRegex(ValueError, "plain data"):
            explore(publish, output=OUTPUT, observe=object)


class UnfinishedJobTest(ExploreTestCase):
    def test_handler_that_fails_undisturbed_is_reported_with_its_traceback(self):
        def handler(held):
            return held.payload["id"]

        message = self.assert_reports("Unfinished job: without any fault", handler, payload={})
        self.assertIn('    return held.payload["id"]\n', message)
        self.assertIn("KeyError: 'id'", message)

    def test_successor_that_fails_on_a_leftover_is_reported(self):
        def handler(held):
            os.mkdir("lock")
            os.rmdir("lock")

        self.assertIn("FileExistsError", self.assert_reports("Unfinished job: after", handler))

    def test_successor_that_gives_up_is_reported(self):
        def handler(held):
            if held.attempt > 1:
                raise GiveUp("too late \x1b[2J")

        message = self.assert_reports("Unfinished job: after a pause, the job is given up", handler)
        self.assertNotIn("\x1b", message)


class WarningTest(ExploreTestCase):
    def assert_warns(self, pattern, handler, **options):
        with self.assertWarnsRegex(UserWarning, pattern) as caught:
            summary = explore(handler, **options)
        self.assertEqual(summary.notes, (str(caught.warning),))
        self.assertEqual(caught.filename, __file__)

    def test_varying_state_skips_the_comparison_with_an_undisturbed_run(self):
        def handler(held):
            held.output.write_text(str(uuid.uuid4()))

        self.assert_warns("Two undisturbed runs", handler, output=OUTPUT)

    def test_epoch_in_the_state_is_not_repeated_work(self):
        def handler(held):
            held.output.write_text(str(held.epoch))

        self.assert_warns("Two undisturbed runs", handler, output=OUTPUT)

    def test_varying_state_does_not_hide_a_stale_write(self):
        self.assert_reports("Stale write", lambda held: REPORT.write_text(str(uuid.uuid4())))

    def test_fake_in_the_tests_memory_does_not_pass_silently(self):
        outbox = []
        self.assert_warns("did not change", lambda held: outbox.append(1), observe=outbox.copy)

    def test_stale_write_of_the_same_content_does_not_pass_silently(self):
        self.assert_warns("same content", lambda held: REPORT.write_text("report"))


class ScheduleTest(ExploreTestCase):
    def test_visits_to_a_line_are_bounded_and_the_summary_says_so(self):
        def handler(held):
            for _ in range(1000):
                pass
            held.output.write_text("report")

        summary = self.assert_passes(handler, output=OUTPUT)
        self.assertEqual((summary.schedules, summary.omitted), (2 * 8, 2 * (998 + 997)))
        self.assertIn("3,990 schedules were left out", summary.notes[0])

    def test_only_the_installed_package_of_the_handler_is_traced(self):
        with tempfile.TemporaryDirectory() as directory:
            packages = Path(directory, "site-packages")
            packages.mkdir()
            (packages / "a_library.py").write_text("def render():\n    return 'report'\n")
            (packages / "an_application.py").write_text(
                "import json, a_library\n"
                "def handler(held):\n"
                "    held.output.write_text(json.dumps(a_library.render()))\n"
            )
            with mock.patch.object(sys, "path", [str(packages), *sys.path]):
                handler = importlib.import_module("an_application").handler
            del sys.modules["an_application"], sys.modules["a_library"]
            self.assertEqual(self.assert_passes(handler, output=OUTPUT).schedules, 4)

    def test_each_schedule_has_its_own_directory_and_lease_database(self):
        def setup():
            self.assertEqual(os.listdir(), [])
            places.extend([os.getcwd(), os.environ["LEASES_DB"]])

        def handler(held):
            add("next")
            held.output.write_text(os.getcwd())

        places, directory = [], os.getcwd()
        with mock.patch.dict(os.environ, LEASES_DB="production"):
            self.assert_passes(handler, output=OUTPUT, setup=setup)
            self.assertEqual((os.getcwd(), os.environ["LEASES_DB"]), (directory, "production"))
        self.assertEqual(len(set(places)), len(places))
        self.assertEqual(list(filter(os.path.exists, places)), [])

    def test_default_state_has_all_files_except_databases(self):
        def setup():
            os.mkdir("images")
            Path("images/logo").write_bytes(b"\xff")
            with closing(sqlite3.connect("shop")) as shop:
                shop.execute("CREATE TABLE payment (amount)")

        def check(state):
            self.assertEqual(state, {"images/logo": b"\xff", "job.txt": "report"})

        self.assert_passes(publish, output=OUTPUT, setup=setup, check=check)

    def test_worker_that_holds_a_file_lock_is_resumed_first(self):
        import fcntl

        def handler(held):
            with open("lock", "w") as lock:
                fcntl.flock(lock, fcntl.LOCK_EX)
                OUTBOX.exists() or OUTBOX.write_text(f"{held.name}")

        self.assertEqual(self.assert_passes(handler).blocked, 2)
