"""The `leasekit` logger receives the events that the history records."""

import subprocess
import sys
from contextlib import suppress

from leasekit import LeaseLost, add, cancel, forget, history, hold, resolve, retention, retry
from leasekit.records.events.logger import get_logger
from tests.records.events.support import HistoryTestCase, fail
from tests.support.holds import ROOT, TIMEOUT_SECONDS, run_empty_block
from tests.support.queues import succeed
from tests.support.slow import slow


class LoggerTest(HistoryTestCase):
    def test_record_has_no_secret_and_keeps_its_exception_if_it_can(self):
        def handler(held):
            if held.name == "message":
                raise ConnectionError(f"cannot reach {url}")
            int(None, password="hunter2")

        url = "https://shop:hunter2@shop.invalid"
        add("message", "source")
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.work(handler, attempts=1)
            get_logger().warning("%s", url)
        self.assertNotIn("hunter2", "".join(logs.output))
        self.assertEqual(["Traceback" in line for line in logs.output], [True, True, False])
        self.assertEqual([bool(each.exc_info) for each in logs.records], [False, True, False])

    def test_sql_error_keeps_its_exc_info_but_prints_no_values(self):
        error = ValueError("DETAIL:  Failing row contains (1, hunter2).")
        with self.assertLogs("leasekit") as logs:
            get_logger().warning("%s", error, exc_info=error)
        self.assertNotIn("hunter2", logs.output[0])
        self.assertIs(logs.records[0].exc_info[1], error)

    @slow
    def test_each_event_is_logged_once_with_its_fields(self):
        def interrupt(held):
            raise KeyboardInterrupt

        with self.assertLogs("leasekit", "INFO") as logs:
            add("a")
            self.assertRaises(KeyboardInterrupt, self.work, interrupt)
            self.work(fail, attempts=2)
            retry(all=True)
            self.work(lambda held: self.work_as_rival(succeed))
            forget("a")
            self.assertRaises(ValueError, forget, "a")
            add("b")
            self.claim_and_die()
            self.work(self.fail, attempts=1)
            cancel("b")
            self.leave_intent(name="c")
            resolve("c", "mail", attempt=1, again=True)
            with suppress(LeaseLost), hold("d"):
                cancel("d")
            run_empty_block(hold("e", once=True))
            retention(max_events=1000)
        logged = [
            (
                each.lease_name,
                each.lease_epoch,
                each.lease_worker,
                each.lease_event,
                each.lease_detail,
            )
            for each in logs.records
        ]
        recorded = [event[2:] for event in history() if event.worker != "dead"]
        self.assertEqual(logged, recorded)

    def test_takeovers_and_rejections_are_warnings(self):
        with self.assertLogs("leasekit", "INFO") as logs:
            with suppress(LeaseLost), self.hold():
                self.expire_leases()
                run_empty_block(hold("job"))
        self.assertEqual(
            [(record.lease_event, record.levelname) for record in logs.records],
            [
                ("started", "INFO"),
                ("taken_over", "WARNING"),
                ("succeeded", "INFO"),
                ("rejected", "WARNING"),
            ],
        )

    def test_failed_attempt_is_one_warning_with_its_traceback(self):
        add("job")
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.work(fail, attempts=2)
        self.assertEqual(
            [(record.lease_event, record.exc_info[0]) for record in logs.records],
            [("failed", ValueError), ("given_up", ValueError)],
        )

    def test_messages_have_no_control_characters_or_passwords(self):
        with self.assertLogs("leasekit", "INFO") as logs:
            with suppress(OSError), hold("a\n%s"):
                raise OSError("\x1b[2J a://u:SECRET@h")
        for line in logs.output:
            self.assertTrue(line.isprintable(), line)
        self.assertNotIn("SECRET", repr([vars(record) for record in logs.records]))

    @slow
    def test_routine_events_do_not_import_logging(self):
        program = "import leasekit, sys\nwith leasekit.hold('a', db=sys.argv[1]): pass\n"
        program += "print('logging' in sys.modules)"
        command = [sys.executable, "-S", "-c", program, self.folder / "other.db"]
        output = subprocess.check_output(command, cwd=ROOT, text=True, timeout=TIMEOUT_SECONDS)
        self.assertEqual(output, "False\n")
