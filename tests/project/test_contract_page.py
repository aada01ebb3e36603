"""Each wrong handler in docs/concepts/contract.md does the harm that its right one avoids."""

import contextvars
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from unittest import mock
from uuid import uuid4

from leasekit import LeaseLost, Retry, hold, sql
from leasekit.agents import tool
from leasekit.testing import Violation, check_replay, run_job
from tests.project.documentation import requires_leasekit_sql, run_block
from tests.support.holds import HoldTestCase, clock_ahead
from tests.support.slow import slow


def handlers(rule, **names):
    names = run_block("docs/concepts/contract.md", rule, **names)
    return names["wrong"], names["right"]


@slow
class RulesTest(HoldTestCase):
    def test_stale_worker_overwrites_a_plain_file(self):
        def build_report():
            with clock_ahead(hours=1), hold("job", output=report) as successor:
                successor.output.write_text("new")
            return "old"

        report, contents = self.folder / "report.txt", []
        names = {"Path": self.folder.joinpath, "build_report": build_report}
        for handler in handlers("Write through the library", **names):
            with self.assertRaises(LeaseLost), hold("job", output=report) as held:
                handler(held)
            contents.append(report.read_text())
        self.assertEqual(contents, ["old", "new"])

    def test_generated_step_is_stopped(self):
        send = mock.Mock(return_value="sent")
        names = {"uuid4": uuid4, "send_invoice": send}
        wrong, right = handlers("Use the same step in every attempt", **names)
        self.assertRaises(Violation, check_replay, wrong)
        check_replay(right)
        self.assertEqual(send.call_count, 1 + 1)

    def test_retry_without_the_key_charges_twice(self):
        bank, charges = mock.Mock(), []
        for handler in handlers("Act once in a step", bank=bank):
            bank.charge = mock.Mock(side_effect=[TimeoutError, "paid"])
            run_job(handler)
            keys = {call.kwargs.get("idempotency_key", uuid4()) for call in bank.charge.mock_calls}
            charges.append(len(keys))
        self.assertEqual(charges, [2, 1])

    def test_job_is_done_without_its_abandoned_thread(self):
        sent = []

        @tool(once_per=["to"])
        def send_email(to):
            sent.append(to)

        with self.assertLogs("leasekit"), ThreadPoolExecutor(1) as pool:
            pool.submit(int)  # a thread that starts inside the job can inherit its context
            names = {"pool": pool, "send_email": send_email, "contextvars": contextvars}
            wrong, right = handlers("Wait for your tasks and threads", **names)
            run_job(wrong)
            self.assertEqual(pool.submit(sent.copy).result(), [])
            run_job(right)
            self.assertEqual(sent, ["ada@example.com"])

    @requires_leasekit_sql
    def test_uncommitted_row_of_a_step_is_refused(self):
        bank = mock.Mock(charge=mock.Mock(side_effect=["first", "second"]))
        names = {"bank": bank, "update_totals": mock.Mock(side_effect=[KeyError, None])}
        with closing(sqlite3.connect(":memory:")) as db:
            db.execute("CREATE TABLE payment (receipt)")
            sql.create_tables(db)
            wrong, right = handlers("Control your transactions", db=db, sql=sql, **names)
            self.assertRaisesRegex(RuntimeError, "written rows", run_job, wrong)
            self.assertRaises(KeyError, run_job, right, db=self.db)
            run_job(right, db=self.db)
            self.assertEqual(db.execute("SELECT * FROM payment").fetchall(), [("second",)])

    def test_caught_error_completes_the_job(self):
        names = {"import_orders": mock.Mock(side_effect=ConnectionError), "logger": mock.Mock()}
        wrong, right = handlers("Return only when the work is complete", Retry=Retry, **names)
        self.assertIsNone(run_job(wrong))
        self.assertRaises(Retry, run_job, right)
