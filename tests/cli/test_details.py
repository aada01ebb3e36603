"""`leases status NAME`, and the details that `--json` and `status` give for a name."""

import json
import os
import unittest
from contextlib import suppress
from unittest import mock

from leasekit import LeaseLost, add, cancel, edit, forget, hold, retry, status, work
from tests.support.commands import CommandTest
from tests.support.slow import slow


class DetailsTest(CommandTest):
    def setUp(self):
        super().setUp()
        patch = mock.patch.dict(os.environ, LEASES_DB=self.environment["LEASES_DB"])
        patch.start()
        self.addCleanup(patch.stop)

    def details(self, name):
        report = status(name)
        (job,) = *report.jobs, *report.ended
        return job.details

    def run_attempt(self, name, error=None):
        def handler(held):
            self.key = held.effect("charge", lambda key: {"id": "ch_47", "key": key})["key"]
            if error:
                raise error
            return {"total": 99}

        retry(name)
        work(handler, attempts=1)

    @slow
    def test_text_json_and_python_have_the_same_facts(self):
        add("order", payload={"to": "ada"})
        for error in KeyError("first"), *[KeyError("middle")] * 3, KeyError("last"), None:
            self.run_attempt("order", error)
        text = self.run_in_process("status", "order")[1]
        for fact in '{"to": "ada"}', '{"total": 99}', "charge", self.key, "ch_47", "raise error":
            self.assertIn(fact, text)
        self.assertRegex(text, "(?s)first error[^\n]*'first'.*last error[^\n]*'last'.*succeeded")

        (job,) = json.loads(self.run_in_process("status", "--json", "order")[1])["jobs"]
        printed, details = job.pop("details"), self.details("order")
        listed = json.loads(self.run_in_process("status", "--json", "--done")[1])["jobs"]
        self.assertEqual((job.pop("arguments"), job.pop("lock_holder")), ({"to": "ada"}, None))
        self.assertEqual([job], listed)
        self.assertEqual((printed["payload"], printed["result"]), ({"to": "ada"}, {"total": 99}))
        self.assertEqual((details.payload, details.result), ({"to": "ada"}, {"total": 99}))
        self.assertEqual(printed["steps"], [step._asdict() for step in details.steps])
        self.assertEqual(details.steps[0][:4], ("charge", self.key, "done", 1))
        self.assertEqual(printed["first_error"]["detail"], "KeyError: 'first'")
        self.assertEqual(printed["last_error"]["traceback"], details.last_error.traceback)
        self.assertEqual((len(printed["history"]), printed["outcome"]["event"]), (10, "succeeded"))

    def test_new_job_has_nothing_from_a_forgotten_one(self):
        add("order")
        self.run_attempt("order", KeyError())
        forget("order")
        self.assertEqual(status("order").ended, ())
        add("order")
        self.assertFalse(any(self.details("order")))

    def test_result_that_was_not_stored_is_not_shown_as_null(self):
        add("order")
        work(lambda held: object())
        self.assertRegex(self.run_in_process("status", "order")[1], "no result .* not JSON")

    def test_large_values_are_shortened_only_on_a_terminal(self):
        value = "x" * 5000
        add("order", payload=value)
        work(lambda held: max(held.effect(str(step), lambda key: value) for step in range(12)))
        self.assertEqual(self.run_in_process("status", "order")[1].count(value), 14)
        self.assertEqual(self.on_terminal("status", "--json", "order")[1].count(value), 15)
        self.assertLess(len(self.on_terminal("status", "order")[1]), 6000)

    @slow
    def test_control_characters_are_escaped(self):
        def handler(held):
            held.effect("\x1b[2J", lambda key: "\x9b2J")
            raise ValueError("\x1b[2J\r\x9b")

        add("\x1b[2J", payload="\x9b2J", queue="\x1b[2J")
        work(handler, attempts=1, queue="\x1b[2J")
        for argv in (), ("\x1b[2J",):
            output = self.run_in_process("status", *argv)[1]
            self.assertTrue(output.replace("\n", "").isprintable(), output)

    def test_hold_that_has_ended_shows_its_outcome_and_still_counts_as_not_held(self):
        for error in KeyError("old"), None, KeyError("disk full"):
            with suppress(KeyError), hold("nightly"):
                if error:
                    raise error
        exit_status, stdout, stderr = self.run_in_process("status", "nightly")
        self.assertEqual((exit_status, stderr, status("nightly").jobs), (2, "", []))
        self.assertRegex(stdout, "outcome +failed.*disk full")
        self.assertIn("disk full", self.details("nightly").first_error.detail)
        report = json.loads(self.run_in_process("status", "--json", "nightly")[1])
        self.assertEqual(report["ended"][0]["details"]["outcome"]["event"], "failed")

    def test_outcome_is_that_of_the_latest_holder(self):
        with suppress(LeaseLost), hold("nightly"):
            cancel("nightly")
            with hold("nightly"):
                self.assertIsNone(self.details("nightly").outcome)
        details = self.details("nightly")
        self.assertEqual(
            (details.history[-1].event, details.outcome.event), ("rejected", "succeeded")
        )

    @unittest.skipUnless(os.name == "posix", "edit requires POSIX")
    def test_path_finds_the_outcome_of_an_edit(self):
        with edit(self.folder / "plan.md") as held:
            held.output.write_text("plan")
        self.assertRegex(self.run_in_process("status", "plan.md")[1], "outcome +succeeded")
