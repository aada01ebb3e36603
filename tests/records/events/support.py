"""Fixtures for tests of the history."""

from contextlib import contextmanager
from unittest import mock

from leasekit import OutcomeUnknown, history
from leasekit.records.events.model import NewEvent
from leasekit.records.events.recorder import Recorder, record_separately
from tests.holds.effects.support import EffectTestCase


class HistoryTestCase(EffectTestCase):
    def kinds(self, *names):
        return [event.event for event in history(*names)]

    def attempts(self, *names):
        return [(event.epoch, event.event) for event in history(*names)]

    def last_detail(self, *names):
        return history(*names)[-1].detail

    def record(self, *names):
        """Record one event for each name, in one transaction."""
        session = self.session()
        record_separately(session, [NewEvent(name, 1, "w", "started") for name in names])
        session.close()

    @contextmanager
    def after_recording(self, kind, *, before_commit=None, after_commit=None):
        """Raise an exception in or after the first transaction that records an event of `kind`."""
        session_type = type(self.session())
        transaction, add, add_ending = session_type.transaction, Recorder.add, Recorder.add_ending
        kinds, failed = [], []

        def watch_add(recorder, transaction, events):
            kinds.extend(event.kind for event in events)
            add(recorder, transaction, events)

        def watch_add_ending(recorder, transaction, event):
            kinds.append(event.kind)
            add_ending(recorder, transaction, event)

        def raise_once(error):
            if error and kind in kinds and not failed:
                failed.append(error)
                raise error

        @contextmanager
        def failing_transaction(session, *queries):
            with transaction(session, *queries) as opened:
                yield opened
                raise_once(before_commit)
            raise_once(after_commit)

        with (
            mock.patch.object(session_type, "transaction", failing_transaction),
            mock.patch.object(session_type, "try_write", return_value=False),
            mock.patch.multiple(Recorder, add=watch_add, add_ending=watch_add_ending),
        ):
            yield
        self.assertTrue(failed, f"no transaction recorded {kind!r}")

    def losing_reply(self, kind):
        return self.after_recording(kind, after_commit=OutcomeUnknown("the reply was lost"))


def fail(held):
    raise ValueError("bad row")
