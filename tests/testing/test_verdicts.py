"""`explore` reports each common mistake, and passes the corrected handler."""

import asyncio
import sqlite3
from contextlib import closing
from pathlib import Path

from leasekit import sql
from tests.project.documentation import requires_leasekit_sql
from tests.testing.support import OUTBOX, ExploreTestCase, PaymentsMixin, find_email, send_email

REPORT = Path("report.txt")
INSERT = "INSERT INTO payment VALUES (100)"


class FileTest(ExploreTestCase):
    def test_plain_write_is_a_stale_write(self):
        def handler(held):
            text = f"attempt {held.attempt}"
            REPORT.write_text(text)

        message = self.assert_reports("Stale write", handler)
        line = handler.__code__.co_firstlineno + 2
        self.assertIn(f'test_verdicts.py", line {line}, in handler\n    REPORT.write', message)
        self.assertRegex(message, "Expected.*attempt 2.*\nActual.*attempt 1")
        self.assertIn("held.output", message)

    def test_check_of_lost_does_not_prevent_a_stale_write(self):
        def handler(held):
            if not held.lost.is_set():
                REPORT.write_text(f"attempt {held.attempt}")

        self.assertIn("    REPORT.write_text", self.assert_reports("Stale write", handler))

    def test_output_passes(self):
        def handler(held):
            if not held.lost.is_set():
                held.output.write_text("report")

        summary = self.assert_passes(handler, output="{name}.txt")
        self.assertEqual(summary, (6, 0, 0, 0, ()))  # two lines and the return, with two faults

    def test_work_that_a_successor_skips_is_lost(self):
        def handler(held):
            if held.attempt == 1 or not OUTBOX.exists():
                OUTBOX.touch()
                held.effect("mail", send_email, check=find_email)

        message = self.assert_reports("Repeated or lost work", handler)
        self.assertIn("after this line", message)


@requires_leasekit_sql
class DatabaseTest(PaymentsMixin, ExploreTestCase):
    """The tests use three methods to reach the shop, so that they also run on PostgreSQL."""

    def setUp(self):
        self.shop = {"setup": self.create_shop, "observe": self.read_payments}

    def connect(self):
        return closing(sqlite3.connect("shop.db", timeout=60))

    def test_unfenced_insert_is_a_stale_write(self):
        def handler(held):
            with self.connect() as shop:
                shop.execute(INSERT)
                shop.commit()

        message = self.assert_reports("Stale write", handler, **self.shop)
        self.assertRegex(message, r"Expected.* \[\(100,\)\]\nActual.* \[\(100,\), \(100,\)\]")
        self.assertIn("call fence", message)

    def test_fence_without_record_once_repeats_work(self):
        def handler(held):
            with self.connect() as shop:
                sql.fence(shop, held)
                shop.execute(INSERT)
                shop.commit()

        message = self.assert_reports("Repeated or lost work", handler, **self.shop)
        self.assertRegex(message, "after this line:\n.*\n    shop.commit")
        self.assertIn("call record_once", message)

    def test_record_once_that_is_committed_before_its_rows_loses_work(self):
        def handler(held):
            with self.connect() as shop:
                sql.fence(shop, held)
                is_first = sql.record_once(shop, held, "payment")
                shop.commit()
                if is_first:
                    sql.fence(shop, held)
                    shop.execute(INSERT)
                    shop.commit()

        message = self.assert_reports("Repeated or lost work", handler, **self.shop)
        self.assertRegex(message, r"Expected.* \[\(100,\)\]\nActual.* \[\]")

    def test_fence_with_record_once_passes_although_b_waits_for_the_commit_of_a(self):
        def handler(held):
            with self.connect() as shop:
                sql.fence(shop, held)
                if sql.record_once(shop, held, "payment"):
                    shop.execute(INSERT)
                shop.commit()

        self.assertEqual(self.assert_passes(handler, **self.shop).blocked, 3)


class EmailTest(ExploreTestCase):
    def test_plain_call_is_a_stale_write(self):
        def handler(held):
            send_email()

        message = self.assert_reports("Stale write", handler)
        self.assertRegex(message, "in handler\n    send_email.*\n.*in send_email\n    with OUTBOX")
        self.assertIn("before the end of this block", message)  # which flushes the file
        self.assertIn("held.effect", message)

    def test_effect_passes_but_is_unknown_after_a_crash_just_before_or_after_its_call(self):
        def send(key):
            return OUTBOX.write_text(key) and "sent"  # as `find_email` does

        self.assertEqual(self.assert_passes(lambda held: held.effect("mail", send)).unknown, 2)
        summary = self.assert_passes(lambda held: held.effect("mail", send, check=find_email))
        self.assertEqual(summary.unknown, 1)

    def test_effect_that_may_be_repeated_is_reported(self):
        def handler(held):
            held.effect("mail", send_email, repeat=True)

        self.assert_reports("Stale write", handler)


class CoroutineTest(ExploreTestCase):
    def test_write_after_an_await_is_a_stale_write(self):
        async def handler(held):
            await asyncio.sleep(0)
            REPORT.write_text(f"attempt {held.attempt}")

        self.assertIn("    REPORT.write_text", self.assert_reports("Stale write", handler))

    def test_write_on_another_thread_is_a_stale_write(self):
        def write(attempt):
            REPORT.write_text(f"attempt {attempt}")

        async def handler(held):
            await asyncio.to_thread(write, held.attempt)

        self.assertIn("    REPORT.write_text", self.assert_reports("Stale write", handler))

    def test_effect_and_output_pass_in_an_asynchronous_test(self):
        async def send(key):
            return send_email(key)

        async def handler(held):
            held.output.write_text(await held.effect("mail", send))

        async def async_test():
            self.assert_passes(handler, output="{name}.txt")

        asyncio.run(async_test())
