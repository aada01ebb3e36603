"""What `explore` reports about a job's result, its databases, and an ending other than done."""

import io
import os
import sqlite3
from contextlib import closing, redirect_stderr
from unittest import mock

from leasekit import GiveUp, Retry
from leasekit.testing import explore
from tests.testing.support import ExploreTestCase, find_email, send_email

OUTPUT = "{name}.txt"


def publish(held):
    held.output.touch()


class WeakPassTest(ExploreTestCase):
    def test_rows_that_the_default_observe_skips(self):
        def handler(held):
            with closing(sqlite3.connect("app.db")) as db:
                db.executescript(
                    f"CREATE TABLE IF NOT EXISTS t ({held.payload}); REPLACE INTO t VALUES (1)"
                )
            held.output.touch()

        with self.assertWarnsRegex(UserWarning, "SQLite"):
            explore(handler, output=OUTPUT, payload="n")
        self.assert_passes(handler, output=OUTPUT, payload="n UNIQUE")

    def test_result_that_a_fault_changes(self):
        def handler(held):
            receipts = []
            held.effect("mail", lambda key: receipts.append(send_email(key)))
            return receipts

        with self.assertWarnsRegex(UserWarning, "result"):
            explore(handler)

    def test_result_that_always_varies_is_only_noted(self):
        summary = self.assert_passes(lambda held: publish(held) or os.getpid(), output=OUTPUT)
        self.assertIn("not compared", *summary.notes)


class ExpectTest(ExploreTestCase):
    def test_expected_ending_passes_and_any_other_fails(self):
        for ending, other in (Retry, GiveUp), (GiveUp, Retry):

            def handler(held, ending=ending):
                held.tool(once_per=[], key="key", check=find_email)(send_email)()
                raise ending

            self.assertGreater(self.assert_passes(handler, expect=ending).unknown, 0)
            self.assert_reports("Unexpected ending: without", handler, expect=other)
            self.assert_reports("Unfinished job: without", handler)
        self.assertRaises(TypeError, explore, handler, expect=Retry())

    def test_job_that_completes_only_after_a_fault(self):
        def handler(held):
            if held.attempt == 1:
                raise Retry

        self.assert_reports("Unexpected ending: after", handler, expect=Retry)

    def test_retry_with_an_open_intent_is_a_failure(self):
        def handler(held):
            held.effect("mail", mock.Mock(side_effect=Retry))

        self.assert_reports("Unexpected ending: without", handler, expect=Retry)

    def test_stale_write_is_still_found(self):
        def handler(held):
            send_email()
            raise Retry

        self.assert_reports("Stale write", handler, expect=Retry)

    def test_conflict_does_not_pass_for_giving_up(self):
        def handler(held):
            held.tool(once_per=[])(send_email)(held.attempt)
            raise GiveUp

        self.assert_reports("Unexpected ending: after", handler, expect=GiveUp, observe=list)


class ProgressTest(ExploreTestCase):
    @mock.patch.dict(os.environ, TERM="xterm")
    def test_only_a_terminal_shows_it(self):
        for is_terminal in True, False:
            with redirect_stderr(io.StringIO()) as stream:
                stream.isatty = mock.Mock(return_value=is_terminal)
                count = explore(publish, output=OUTPUT).schedules
            self.assertEqual(f"{count} of {count}" in stream.getvalue(), is_terminal)
