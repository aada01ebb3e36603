"""Run the code of the effects guide, with mocks in place of its clients."""

import os
import re
import unittest
from contextlib import suppress
from unittest import mock

from leasekit import EffectUnknown, add, hold, result, retry, status, work
from tests.project.documentation import ExampleTest, blocks_by_heading, code_blocks
from tests.support.slow import slow

PAGE = "docs/guides/effects.md"
PROGRAM = "Call a function"
SDK = "Turn off an SDK's retries"
CHECK = "Confirm an earlier call"
NOT_PERFORMED = "Report that nothing happened"
REPLAY_RULE = "Keep a retry on its path"
SKIPPING = "Allow skipping"
JOB = "invoice/45"
KEYS_DIGEST = re.compile(r"(?<=--keys )[0-9a-f]{8}\b")  # random, as the keys are
KEY = re.compile("[0-9a-f]{32}")


class EffectsGuideTest(ExampleTest):
    def setUp(self):
        super().setUp()
        self.mail = mock.Mock()

    def load(self, heading, name, **names):
        namespace = {"mail": self.mail, **names}
        exec(blocks_by_heading(PAGE, "python")[heading], namespace)
        return namespace[name]

    def fail_once(self, handler, reason):
        """Run a new job whose only attempt fails for `reason`, and return the job's state."""
        add(JOB, payload="text", db=self.db)
        with self.assertLogs("leasekit", "WARNING"):
            self.assertEqual(work(handler, attempts=1, db=self.db), [JOB])
        (job,) = status(JOB, db=self.db).jobs
        self.assertIn(reason, job.reason)
        return job.state

    def finish(self, handler):
        """Run the job again, and return its result."""
        retry(JOB, db=self.db)
        self.assertEqual(work(handler, attempts=1, db=self.db), [])
        return result(JOB, db=self.db)

    def test_every_python_block_has_a_test(self):
        headings = [PROGRAM, NOT_PERFORMED, SDK, CHECK, REPLAY_RULE, SKIPPING]
        self.assertEqual(list(blocks_by_heading(PAGE, "python")), headings)

    @slow
    def test_programs_print_what_their_comments_say(self):
        blocks = blocks_by_heading(PAGE, "python")
        self.check_program(f"{blocks[PROGRAM]}\n{blocks[REPLAY_RULE]}")

    def test_loop_that_skips_its_finished_items_mails_each_once(self):
        orders = [mock.Mock(id=number) for number in range(2)]
        first_listing = iter(mock.Mock(side_effect=[orders[0], OSError]), None)
        listings = mock.Mock(side_effect=[first_listing, orders[1:]])
        handler = self.load(SKIPPING, "mail_orders", list_unmailed_orders=listings)
        self.mail.send.return_value = None
        self.assertEqual(self.fail_once(handler, "OSError"), "given up")
        self.finish(handler)
        self.assertEqual([each.args[0] for each in self.mail.send.call_args_list], orders)

    def test_check_confirms_a_call_but_never_permits_another(self):
        send_invoice = self.load(CHECK, "send_invoice")
        self.mail.send.side_effect = TimeoutError
        self.mail.find.side_effect = None, False, "m-17"
        with suppress(TimeoutError), hold(JOB, once=True, db=self.db) as held:
            send_invoice(held)
        for _not_found in None, False:
            with self.assertRaises(EffectUnknown), hold(JOB, once=True, db=self.db) as held:
                send_invoice(held)
        with hold(JOB, once=True, db=self.db) as held:
            self.assertEqual(send_invoice(held), "m-17")
        self.mail.send.assert_called_once()
        self.mail.find.assert_called_with(**self.mail.send.call_args.kwargs)

    def test_sdk_example_stores_json_and_turns_off_retries(self):
        openai = mock.Mock()
        openai.OpenAI().responses.create().model_dump.return_value = {"id": "r-1"}
        with mock.patch.dict("sys.modules", openai=openai):
            summarize = self.load(SDK, "summarize")
        add(JOB, payload={"input": "text"}, db=self.db)
        self.assertEqual(self.finish(summarize), {"id": "r-1"})
        openai.OpenAI.assert_called_with(max_retries=0)

    @slow
    def test_refused_connection_allows_another_call(self):
        send_invoice = self.load(NOT_PERFORMED, "send_invoice")
        self.mail.send.side_effect = ConnectionRefusedError, "m-17"
        self.assertEqual(self.fail_once(send_invoice, "NotPerformed"), "given up")
        self.assertEqual(self.finish(send_invoice), "m-17")

    def test_timeout_makes_the_job_unknown(self):
        send_invoice = self.load(NOT_PERFORMED, "send_invoice")
        self.mail.send.side_effect = TimeoutError("timed out")
        self.assertEqual(self.fail_once(send_invoice, "timed out"), "unknown")

    @slow
    @unittest.skipUnless(os.name == "posix", "it requires a POSIX shell")
    def test_status_prints_the_documented_explanation(self):
        # test_manual.py checks the `console` blocks, but this excerpt shows a random key.
        _, make_unknown, _ = code_blocks(PAGE, "console")
        self.run_session(make_unknown)
        documented, _ = code_blocks(PAGE, "text")[1:]
        printed = KEY.sub("", self.shell(f"leases status {JOB}"))
        self.check_output(printed, f"...{KEY.sub('', documented)}...")

    @slow
    def test_status_prints_the_documented_commands_after_an_outage(self):
        send = mock.Mock(side_effect=ConnectionRefusedError("mail is down"))
        add(*(f"welcome/{number}" for number in range(1, 51)), db=self.db)
        work(lambda held: held.effect("mail", send), attempts=1, db=self.db)
        _, documented = code_blocks(PAGE, "text")[1:]
        printed = KEYS_DIGEST.sub("", self.run_in_process("status")[1])
        self.check_output(printed, f"...{KEYS_DIGEST.sub('', documented)}...")
