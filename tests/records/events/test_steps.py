"""The events of effects and fenced transactions."""

import asyncio
import sqlite3
from contextlib import closing, suppress
from unittest import mock

from leasekit import Cancelled, LeasesError, NotPerformed, cancel, history, sql
from tests.project.documentation import requires_leasekit_sql
from tests.records.events.support import HistoryTestCase


class StepHistoryTest(HistoryTestCase):
    def connect(self):
        connection = sqlite3.connect(self.folder / "app.db")
        sql.create_tables(connection)
        return closing(connection)

    def test_effects(self):
        with self.failing_hold() as held:
            self.assertRaises(NotPerformed, held.effect, "mail", self.refuse)
            held.effect("mail", self.send)
        with self.hold() as held:
            held.effect("mail", self.send)  # a replay
        effects = [event for event in history() if event.event.startswith("effect")]
        self.assertEqual(
            [(event.epoch, event.event, event.detail) for event in effects],
            [
                (1, "effect_started", "step 'mail', attempt 1"),
                (1, "effect_cleared", "step 'mail', attempt 1"),
                (1, "effect_started", "step 'mail', attempt 2"),
                (1, "effect_done", "step 'mail', attempt 2"),
            ],
        )

    def test_intent_and_its_event_are_atomic(self):
        with self.hold() as held:
            with self.after_recording("effect_started", before_commit=LeasesError("no commit")):
                self.assertRaises(LeasesError, held.effect, "mail", self.send)
        self.assertEqual((self.kinds(), self.calls), (["started", "succeeded"], []))

    def test_rejected_effects(self):
        async def send(key):
            self.fail("called")

        with self.assertRaises(Cancelled), self.hold() as held:
            cancel("job")
            # The database rejects the first call. The process then knows of the loss.
            self.assertRaises(Cancelled, held.effect, "mail", self.send)
            self.assertRaises(Cancelled, asyncio.run, held.effect("other", send))
        self.assertEqual(self.kinds()[2:], ["effect_rejected", "effect_rejected", "rejected"])
        self.assertIn("'mail'", history()[2].detail)

    @requires_leasekit_sql
    def test_rejected_transactions(self):
        with self.assertRaises(Cancelled), self.hold() as held, self.connect() as connection:
            sql.fence(connection, held)
            connection.commit()
            cancel("job")
            self.assertRaises(Cancelled, sql.fence, connection, held)
            self.assertRaises(Cancelled, sql.record_once, connection, held, "step")
        self.assertEqual(self.attempts()[2:], [(1, "transaction_rejected")] * 2 + [(1, "rejected")])

    @requires_leasekit_sql
    def test_failure_to_record_does_not_hide_a_rejection(self):
        error = sqlite3.OperationalError("database is locked")
        with suppress(Cancelled), self.hold() as held, self.connect() as connection:
            cancel("job")
            with (
                mock.patch("leasekit.records.events.recorder.record_separately", side_effect=error),
                self.assertLogs("leasekit", "WARNING") as logs,
            ):
                self.assertRaises(Cancelled, held.effect, "mail", self.send)
                self.assertRaises(Cancelled, sql.fence, connection, held)
        logged = [record.lease_event for record in logs.records]
        self.assertEqual(logged, ["effect_rejected", "transaction_rejected"])
