"""Selecting and following events. `tests.integration.postgres.test_history` repeats the tests."""

import time
from datetime import datetime, timedelta, timezone
from unittest import mock

from leasekit import ServerError, history, retention
from leasekit.backends.urls import locate
from leasekit.records.events import reader, sql
from leasekit.records.events.reader import HistoryReader
from tests.records.events.support import HistoryTestCase
from tests.support.slow import slow


def names_of(events):
    return [event.name for event in events]


class SelectionTest(HistoryTestCase):
    def test_missing_database_is_an_error_and_is_not_created(self):
        for function in history, retention:
            self.assertRaises(FileNotFoundError, function)
        self.assertFalse(locate().exists())

    def test_database_of_an_earlier_release_has_no_events_and_is_not_changed(self):
        session = self.session()
        self.assertEqual((history(), history("a")), ([], []))
        self.assertEqual(retention(), (30 * 86400, 1_000_000))
        query = "SELECT name FROM {tables} WHERE name = 'leases_event'", {}
        self.assertEqual(session.read(query).results, [[]])

    @slow
    def test_names_are_merged_in_order_across_pages(self):
        names = ["a", "b", "c"] * 1100
        self.record(*names)
        self.assertEqual(names_of(history()), names)
        self.assertEqual(names_of(history("c", "a", "a")), ["a", "c"] * 1100)

    def test_names_are_compared_whole(self):
        long = "é" * 600
        names = [
            long[:499],
            long[:500],
            f"{long}1",
            f"{long}2",
            "a",
            "A",
            "a%",
            "a'; --",
            "{name}",
            "%(name)s",
        ]
        self.record(*names)
        for name in names:
            self.assertEqual(names_of(history(name)), [name])

    def test_since(self):
        self.record("old")
        self.clock.sleep(7200)
        self.record("new")
        old, new = history()
        self.assertEqual(old.time.utcoffset(), timedelta(0))
        self.assertLess(abs(old.time.timestamp() - time.time()), 600)
        naive = new.time.astimezone().replace(tzinfo=None)
        elsewhere = new.time.astimezone(timezone(timedelta(hours=9)))
        for since in 3600, timedelta(hours=1), new.time, naive, elsewhere:
            self.assertEqual(history(since=since), [new])
            self.assertEqual(history("old", "new", since=since), [new])
        self.assertEqual(history(since=1e300), [old, new])

    def test_invalid_arguments(self):
        self.record("a")
        for error, names, since in (
            (ValueError, [""], None),
            (ValueError, ["a\0"], None),
            (TypeError, [["a"]], None),
            (ValueError, [], -1),
            (ValueError, [], float("nan")),
            (TypeError, [], "1h"),
            (ValueError, [], datetime.min.replace(tzinfo=timezone(timedelta(hours=1)))),
        ):
            self.assertRaises(error, history, *names, since=since)

    def test_name_is_found_without_a_working_directory(self):
        self.record("a")
        with mock.patch.object(reader, "os") as os:
            os.path.realpath.side_effect = FileNotFoundError
            self.assertEqual(names_of(history("a")), ["a"])

    @slow
    def test_statements_for_one_name_use_its_index(self):
        self.record(*map(str, range(3000)), *["frequent"] * 3000, *map(str, range(3000)))
        self.execute("ANALYZE leases_event")
        explain = "EXPLAIN" if locate().is_server else "EXPLAIN QUERY PLAN"
        parameters = dict.fromkeys(("since", "first", "epoch", "recorded_at"), 1)
        parameters |= dict.fromkeys(("worker", "kind", "detail"), "") | {"last": 9000}
        for statement in sql.LIST_PAGE_OF_NAME, sql.INSERT_UNLESS_ENDED:
            for name in "7", "frequent":
                query = f"{explain} {statement}", {**parameters, "name": name}
                with self.session().transaction(query) as transaction:
                    self.assertIn("leases_event_name", str(transaction.results))


class FollowTest(HistoryTestCase):
    def follow(self, *names, since=None):
        self.session()
        follower = HistoryReader(locate(), names, since)
        return lambda: names_of(follower.read_new())

    def hide(self, name):
        """Remove an event as if it were uncommitted, and return a function that commits it."""
        (event,) = history(name)
        self.execute(f"DELETE FROM leases_event WHERE number = {event.number}")
        override = "OVERRIDING SYSTEM VALUE" if locate().is_server else ""
        values = f"({event.number}, {{now}}, '{name}', 1, 'w', 'started', '')"
        return lambda: self.execute(f"INSERT INTO leases_event {override} VALUES {values}")

    def test_each_event_is_read_once(self):
        read_new = self.follow()
        self.assertEqual(read_new(), [])  # before the tables exist
        for count in 1, 2500, 0, 3:
            names = [f"{count}/{index}" for index in range(count)]
            self.record(*names)
            self.assertEqual(read_new(), names)

    def test_selection_applies_to_old_and_new_events(self):
        self.record("a")
        self.clock.sleep(7200)
        read_recent = self.follow("a", since=3600)
        self.assertEqual(read_recent(), [])
        self.record(*["a", "b"] * 1200)
        read_new = self.follow("a", since=3600)
        self.assertEqual(read_new(), ["a"] * 1200)
        self.record("b", "a")
        self.assertEqual(read_new(), ["a"])

    def test_event_that_commits_after_a_later_one_is_not_missed(self):
        self.record("a", "b", "c", "d", "e")
        commit_b, commit_d = self.hide("b"), self.hide("d")
        read_new = self.follow()
        self.assertEqual(read_new(), ["a", "c", "e"])
        commit_d()
        self.assertEqual(read_new(), ["d"])
        commit_b()
        self.assertEqual((read_new(), read_new()), (["b"], []))

    def test_missing_number_is_not_polled_forever(self):
        self.record("a", "b", "c")
        commit = self.hide("b")
        read_new = self.follow()
        with mock.patch.object(reader, "GAP_TIMEOUT_SECONDS", 0):
            self.assertEqual(read_new(), ["a", "c"])
        commit()
        self.assertEqual(read_new(), [])

    @slow
    def test_error_in_any_query_neither_repeats_nor_skips_events(self):
        names = [str(index) for index in range(2300)]
        self.record(*names)
        backend = locate()
        for failing_query in range(8):
            follower = HistoryReader(backend, (), None)
            read, seen, counter = backend.read, [], iter(range(100))

            def fail_once(query, read=read, counter=counter, failing_query=failing_query):
                if next(counter) == failing_query:
                    raise ServerError("unavailable")
                return read(query)

            with mock.patch.object(backend, "read", fail_once):
                for _ in range(2):
                    try:
                        for event in follower.read_new():
                            seen.append(event.name)
                    except ServerError:
                        continue
            self.assertEqual(seen, names)

    def test_following_continues_after_a_restore(self):
        self.record("a", "b", "c")
        read_new = self.follow()
        read_new()
        commit = self.hide("b")
        self.hide("c")
        self.assertEqual(read_new(), [])
        commit()
        self.assertEqual(read_new(), ["b"])
