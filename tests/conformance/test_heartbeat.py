"""`heartbeat` renews a lease in a background thread."""

import itertools
import math
import os
import queue
import re
import sqlite3
import threading
import unittest
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from typing import Any
from unittest import mock

import leases
from leases import Lease, LeaseTable, heartbeat
from tests.support.core import MAX_INT, ContractTest, DatabaseTest, SteppedClock
from tests.support.spawned import TIMEOUT_SECONDS
from tests.support.wal_files import list_files


class WaitingTest(ContractTest):
    """`heartbeat` handles slow renewals and detects a lost lease, on any store."""

    def setUp(self) -> None:
        super().setUp()
        self.leases = self.table()
        self.clock = SteppedClock()
        self.lease = self.leases.claim("r", "A", now=0, ttl=9)
        self.renewals = []

    def make_heartbeat(self, during: Callable[[], object] = lambda: None) -> Any:
        """Return a heartbeat that records each renewal and calls `during` before it."""

        def open_table() -> Any:
            table = self.store.LeaseTable(self.table_location)
            renew = table.renew

            def recording_renew(lease: Lease, *, now: int, ttl: int) -> Any:
                self.renewals.append(now)
                during()
                return renew(lease, now=now, ttl=ttl)

            table.renew = recording_renew
            return table

        return heartbeat(open_table, self.lease, ttl=9, clock=self.clock, tick=1e-6)

    def wait_for_loss(self, beat: Any) -> None:
        self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS), "`lost` was not set")
        self.assertIs(beat.held(), False)

    def test_interrupt_while_the_thread_starts_leaves_no_thread(self) -> None:
        def start_and_interrupt(thread, start=threading.Thread.start):
            start(thread)
            threads.append(thread)
            raise KeyboardInterrupt

        threads = []
        for start in start_and_interrupt, mock.Mock(side_effect=KeyboardInterrupt):
            with mock.patch.object(threading.Thread, "start", start):
                with self.assertRaises(KeyboardInterrupt), self.make_heartbeat():
                    self.fail("the block ran")
        self.assertEqual([thread.is_alive() for thread in threads], [False])

    def test_next_renewal_is_scheduled_from_the_start_of_the_previous_one(self) -> None:
        def take_two_ticks():
            self.clock.now = self.renewals[-1] + 2

        with self.make_heartbeat(take_two_ticks):
            self.clock.move(3)
            self.clock.move(6)
        self.assertEqual(self.renewals, [3, 6])
        self.assertEqual(self.lease_rows(), [("r", "A", 1, 15, None)])

    def test_table_that_never_granted_the_lease_is_an_error(self) -> None:
        granted = self.lease
        for change in {"resource": "no row"}, {"epoch": 2}, {"owner": "B"}:
            self.lease = lease = granted._replace(**change)
            self.clock.now = 3
            with self.assertRaisesRegex(LookupError, f"{lease.resource}.*epoch {lease.epoch}"):
                with self.make_heartbeat() as beat:
                    self.wait_for_loss(beat)
        self.assertEqual(self.lease_rows(), [("r", "A", 1, 9, None)])

    def test_lease_is_lost_if_the_clock_raises(self) -> None:
        for error in (OSError("no clock"), ZeroDivisionError("no clock")):
            self.clock.error = None
            with self.assertRaisesRegex(type(error), "no clock"), self.make_heartbeat() as beat:
                self.clock.error = error
                self.wait_for_loss(beat)
        self.assertEqual(self.lease_rows(), [("r", "A", 1, 9, None)])

    def test_block_exception_takes_precedence_over_a_clock_error(self) -> None:
        with self.assertRaises(KeyError) as raised, self.make_heartbeat() as beat:
            self.clock.error = OSError("no clock")
            self.wait_for_loss(beat)
            raise KeyError
        self.assertIs(raised.exception.__context__, self.clock.error)

    def test_lease_expires_while_its_renewal_is_blocked(self) -> None:
        started = threading.Event()
        resume = threading.Event()

        def wait() -> None:
            started.set()
            resume.wait(TIMEOUT_SECONDS)

        with self.make_heartbeat(wait) as beat:
            self.clock.now = 3
            self.assertTrue(started.wait(TIMEOUT_SECONDS))
            self.clock.now = 12
            self.assertEqual((beat.held(), self.lease_rows()[0].deadline), (False, 9))
            resume.set()
            self.wait_for_loss(beat)
        self.assertEqual((self.renewals, self.lease_rows()), ([3], [("r", "A", 1, 12, None)]))

    def test_new_deadline_is_measured_from_the_start_of_the_renewal(self) -> None:
        def stall_for_a_whole_ttl():
            self.clock.now = 12

        with self.make_heartbeat(stall_for_a_whole_ttl) as beat:
            self.clock.now = 3
            self.wait_for_loss(beat)
            self.assertEqual(beat.lease.deadline, 12)
        self.assertEqual(self.lease_rows(), [("r", "A", 1, 12, None)])

    def test_lease_is_lost_if_claimed_during_a_renewal(self) -> None:
        def claim() -> None:
            with self.store.LeaseTable(self.table_location) as rival:
                rival.claim("r", "B", now=9, ttl=9)

        with self.make_heartbeat(claim) as beat:
            self.clock.now = 3
            self.wait_for_loss(beat)
        self.assertEqual(self.lease_rows(), [("r", "B", 2, 18, None)])

    def test_lease_is_lost_if_superseded(self) -> None:
        for owner, result in itertools.product("0AB", (None, "theirs")):  # even by the same owner
            self.clock.now = 0
            self.lease = self.leases.claim(f"{owner} {result}", "A", now=0, ttl=9)
            with self.make_heartbeat() as beat:
                newer = self.leases.claim(self.lease.resource, owner, now=9, ttl=9)
                if result is not None:
                    self.leases.complete(newer, result, now=9)
                self.clock.now = 3
                self.wait_for_loss(beat)
            row = (self.lease.resource, owner, 2, 18, result)
            self.assertEqual(self.leases.get(self.lease.resource), row)

    def test_lease_is_lost_if_advanced_or_released(self) -> None:
        ends: dict[str, Callable[[], object]] = {
            "advanced": lambda: self.leases.advance("advanced", 2),
            "released": lambda: self.leases.release(self.lease, now=0),
        }
        for name, end in ends.items():
            self.clock.now = 0
            self.lease = self.leases.claim(name, "A", now=0, ttl=9)
            with self.make_heartbeat() as beat:
                end()
                self.clock.now = 3
                self.wait_for_loss(beat)
        self.assertEqual(
            [(row.epoch, row.deadline) for row in self.lease_rows()], [(2, 0), (1, 9), (1, 0)]
        )


class ManualClock:
    """A clock that the test moves."""

    def __init__(self) -> None:
        self.now = 0

    def __call__(self) -> int:
        return self.now


class SQLiteHeartbeatTest(DatabaseTest):
    """`heartbeat` on SQLite. Each renewal puts its start and its outcome in `events`."""

    def setUp(self) -> None:
        super().setUp()
        self.clock = ManualClock()
        self.events = queue.Queue()
        self.closed: list[object] = []
        self.lease = self.table().claim("r", "A", now=0, ttl=9)

    def make_heartbeat(self, opens: Any = None, **options: Any) -> Any:
        test = self

        class RecordingTable(LeaseTable):
            def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
                test.events.put(f"started at {now}")
                try:
                    renewed = super().renew(lease, now=now, ttl=ttl)
                except sqlite3.Error as error:
                    test.events.put(str(error).partition(" (")[0])
                    raise
                test.events.put(renewed)
                return renewed

            def close(self) -> None:
                test.closed.append(threading.current_thread())
                super().close()

        opens = opens or partial(RecordingTable, self.path, timeout=0)
        arguments = {"ttl": 9, "clock": self.clock, "tick": 1e-7, **options}
        return heartbeat(opens, self.lease, **arguments)

    def next_event(self) -> Any:
        return self.events.get(timeout=TIMEOUT_SECONDS)

    def test_renewal_is_retried_while_the_database_is_busy(self) -> None:
        other = self.connect()
        other.execute("BEGIN IMMEDIATE")
        with self.make_heartbeat() as beat:
            for tick in (3, 4, 5):
                self.clock.now = tick
                self.assertEqual(self.next_event(), f"started at {tick}")
                self.assertEqual(self.next_event(), "database is locked")
                self.assertTrue(beat.held())
            other.execute("ROLLBACK")
            self.clock.now = 6
            self.assertEqual(
                (self.next_event(), self.next_event()), ("started at 6", Lease("r", "A", 1, 15))
            )
            self.assertTrue(beat.held())
        self.assertFalse(beat.lost.is_set())
        self.assertEqual(len(self.closed), 4)  # the table is reopened after each error

    def test_lease_is_lost_if_the_database_is_busy_until_the_deadline(self) -> None:
        self.connect().execute("BEGIN IMMEDIATE")
        with self.make_heartbeat() as beat:
            self.clock.now = 8
            self.assertEqual(
                (self.next_event(), self.next_event()), ("started at 8", "database is locked")
            )
            self.clock.now = 9
            self.assertFalse(beat.held())
            self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))
        self.assertTrue(self.events.empty())

    def test_expired_lease_is_not_renewed(self) -> None:
        for now in (9, 30):
            self.clock.now = now
            with self.make_heartbeat() as beat:
                self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))
            self.assertEqual((self.events.empty(), self.closed), (True, []))

    def test_failure_to_open_the_table_is_retried(self) -> None:
        attempts = itertools.count()

        def opens() -> LeaseTable:
            if next(attempts) < 2:
                raise sqlite3.OperationalError("unable to open database file")
            return LeaseTable(self.path)

        with self.make_heartbeat(opens, clock=itertools.count().__next__, ttl=60) as beat:
            while beat.lease == self.lease:
                self.assertFalse(beat.lost.is_set())
        self.assertEqual(next(attempts), 3)

    def test_programming_error_sets_lost_and_is_raised_from_the_block(self) -> None:
        def open_with_bug() -> Any:
            raise TypeError("a bug")

        self.clock.now = 3
        with self.assertRaisesRegex(TypeError, "a bug"), self.make_heartbeat(open_with_bug) as beat:
            self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))
            self.assertFalse(beat.held())

    def test_renewal_thread_is_a_daemon(self) -> None:
        with self.make_heartbeat():
            self.assertTrue(threading.enumerate()[-1].daemon)

    def test_invalid_arguments_start_no_thread(self) -> None:
        before = set(threading.enumerate())
        for parameter, error, values in (
            ("opens", TypeError, [1.0, self.path, self.sink()]),
            ("opens", ValueError, [self.enter(LeaseTable(":memory:"))]),
            ("clock", TypeError, [1.0]),
            ("ttl", TypeError, [1.0]),
            ("ttl", ValueError, [0, -1, MAX_INT + 1]),
            ("tick", TypeError, [True, "1", None]),
            ("tick", ValueError, [0, -1, float("inf"), float("nan")]),
            ("until", TypeError, [True, 1.0, "1"]),
            ("until", ValueError, [-1, MAX_INT + 1]),
        ):
            for value in values:
                with self.subTest(parameter, value=value), self.assertRaises(error):
                    with self.make_heartbeat(**{parameter: value}):
                        self.fail("the block ran, but should have been refused")
        with self.make_heartbeat(until=0):  # valid, although it never renews
            pass
        self.lease = ("r", "A", 1, 9)
        with self.assertRaises(TypeError), self.make_heartbeat():
            self.fail("the block ran, but should have been refused")
        self.assertLessEqual(set(threading.enumerate()), before)

    def pauses(self, ttl: int, opens: Any = None, **options: Any) -> list[float]:
        """Run a heartbeat until the lease is lost, and return its sleep durations in seconds.

        Each sleep advances the clock instead of waiting. The fourth also ends the lease.
        """
        pauses: list[float] = []
        main = threading.current_thread()
        clock = self.clock
        path = self.path

        class SimulatedEvent(threading.Event):
            def wait(self, timeout: float | None = None) -> bool:
                if threading.current_thread() is main:
                    return super().wait(timeout)
                pauses.append(timeout or 0)
                clock.now += round(pauses[-1] / options.get("tick", 0.001))
                if len(pauses) == 4:
                    with LeaseTable(path) as other:
                        other.advance(lease.resource, 2)
                return False

        clock.now = 1_000_000
        lease = self.table().claim(f"{ttl} {options}", "A", now=clock.now, ttl=ttl)
        fake_threading = mock.Mock(
            wraps=threading, Event=SimulatedEvent, TIMEOUT_MAX=threading.TIMEOUT_MAX
        )
        opens = opens or partial(LeaseTable, self.path)
        with mock.patch.multiple(leases, threading=fake_threading, FIRST_SLEEP_SECONDS=math.inf):
            with heartbeat(opens, lease, ttl=ttl, clock=clock, **options) as beat:
                self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))
        return pauses

    def test_thread_sleeps_until_the_next_renewal(self) -> None:
        self.assertEqual(self.pauses(9, tick=0.5), [1.5] * 4)
        self.assertEqual(self.pauses(9), [0.003] * 4)  # a tick is a millisecond
        self.assertEqual(self.pauses(2, tick=1), [1] * 4)  # at least one tick
        self.assertEqual(self.pauses(1, tick=1), [1])

    def test_clock_in_nanoseconds_renews_in_time_with_the_default_tick(self) -> None:
        main, clock, ttl = threading.current_thread(), self.clock, 30 * 10**9

        class SimulatedEvent(threading.Event):
            def wait(self, timeout: float | None = None) -> bool:
                if threading.current_thread() is main:
                    return super().wait(timeout)
                clock.now += round((timeout or 0) * 10**9)
                return False

        table, clock.now = self.table(), 0
        lease = table.claim("fine", "A", now=0, ttl=ttl)
        with mock.patch("threading.Event", SimulatedEvent):
            with heartbeat(table, lease, ttl=ttl, clock=clock, until=10 * ttl) as beat:
                self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))
        self.assertGreater(beat.lease.deadline, 10 * ttl)

    def test_until_before_the_grant_is_refused(self) -> None:
        table, self.clock.now = self.table(), 1000
        lease = table.claim("late", "A", now=1000, ttl=600)
        beat = partial(heartbeat, table, lease, clock=self.clock)
        with self.assertRaisesRegex(ValueError, "before the lease was"), beat(ttl=600, until=999):
            self.fail("the block ran")
        with beat(ttl=60, until=1200):  # the claim had a longer ttl
            self.clock.now = 1100
        with beat(ttl=600, until=1050):  # it has passed since
            pass

    def test_clock_that_briefly_jumps_back_does_not_delay_renewal(self) -> None:
        for ttl, pause in (9, 0.003), (3, 0.001):
            offsets = iter([3_600_000])  # one hour

            def jump_back_once(clock: ManualClock, offsets: Iterator[int] = offsets) -> int:
                return clock.now - next(offsets, 0)

            with mock.patch.object(type(self.clock), "__call__", jump_back_once):
                self.assertEqual(self.pauses(ttl), [pause] * 4)

    def test_retry_interval_is_a_twentieth_of_the_ttl(self) -> None:
        def opens() -> Any:
            raise sqlite3.OperationalError("unable to open database file")

        self.assertEqual(self.pauses(380, opens, tick=1), [126, *[19] * 13, 7])
        self.assertEqual(self.pauses(9, opens, tick=1), [3, *[1] * 6])  # at least a tick

    def test_maximum_ttl_does_not_overflow(self) -> None:
        self.lease = self.table().claim("s", "A", now=0, ttl=MAX_INT)
        with self.make_heartbeat(ttl=MAX_INT, tick=1) as beat:
            self.assertTrue(beat.held())
        self.assertFalse(beat.lost.is_set())


class TableArgumentTest(DatabaseTest):
    """`heartbeat` renews in the file that granted the lease, or ends with the reason."""

    def setUp(self):
        super().setUp()
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.folder)
        self.build = self.folder / "build"
        self.build.mkdir()
        self.clock = SteppedClock()
        self.leases = self.enter(LeaseTable("leases.db", timeout=0))
        self.lease = self.leases.claim("r", "A", now=0, ttl=9)

    def make_heartbeat(self, open_leases):
        return heartbeat(open_leases, self.lease, ttl=9, clock=self.clock, tick=1e-6)

    def test_same_file_is_reopened_after_a_chdir_and_on_a_retry(self):
        other = self.connect()
        with self.make_heartbeat(self.leases) as beat:
            os.chdir(self.build)
            other.execute("BEGIN IMMEDIATE")
            self.clock.move(3)
            other.execute("ROLLBACK")
            self.clock.move(4)
            self.assertEqual(beat.lease.deadline, 13)
        self.assertIsNone(self.leases.claim("r", "B", now=9, ttl=9))
        self.assertEqual(os.listdir(self.build), [])

    def test_no_connection_is_open_before_the_first_renewal(self):
        """An open connection would keep a forked child from using the database."""
        self.leases.close()
        with self.make_heartbeat(self.leases) as beat:
            self.clock.move(2)
            self.assertEqual(list_files(self.folder), ["build", "leases.db"])  # no WAL
            self.clock.move(3)
            self.assertEqual(beat.lease.deadline, 12)

    def test_removed_file_is_not_created_again(self):
        self.leases.close()
        self.path.unlink()
        with self.assertRaisesRegex(sqlite3.OperationalError, "removed.*leases.db"):
            with self.make_heartbeat(self.leases):
                self.clock.move(3)
                self.clock.now = 9
        self.assertEqual(list_files(self.folder), ["build"])

    @unittest.skipIf(os.name == "nt", "Windows cannot rename an open file")
    def test_copy_is_not_renewed_but_the_original_is_when_it_returns(self):
        with closing(sqlite3.connect("copy.db")) as copy:
            self.connect().backup(copy)
        with self.make_heartbeat(self.leases) as beat:
            self.path.rename("aside.db")
            os.rename("copy.db", self.path)
            self.clock.move(3)
            self.assertEqual((beat.lease, beat.held()), (self.lease, True))
            os.rename("aside.db", self.path)
            self.clock.move(4)
            self.clock.now = 13  # a later expiry does not bring the earlier error back
        self.assertEqual(beat.lease.deadline, 13)

    def test_subclass_is_refused_only_if_the_thread_would_bypass_it(self):
        class Extended(LeaseTable):
            pass

        class Vetoing(LeaseTable):
            def renew(self, lease, *, now, ttl):
                return None

        with self.make_heartbeat(self.enter(Extended(self.path))) as beat:
            self.clock.move(3)
        self.assertEqual(beat.lease.deadline, 12)
        with self.assertRaisesRegex(TypeError, "pass a function"):
            with self.make_heartbeat(self.enter(Vetoing(self.path))):
                self.fail("the block ran, but should have been refused")

    def test_clock_in_another_unit_is_an_error_once_a_renewal_is_missed(self):
        seconds = 1_800_000_000
        lease = self.leases.claim("s", "A", now=seconds * 1000, ttl=30_000)
        with mock.patch("leases.FIRST_SLEEP_SECONDS", TIMEOUT_SECONDS):  # the block ends first
            with heartbeat(self.leases, lease, ttl=30_000, clock=lambda: seconds):
                pass
        with self.assertRaisesRegex(ValueError, f"clock returned {seconds}"):
            with heartbeat(self.leases, lease, ttl=3, clock=lambda: seconds) as beat:
                self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))

    def test_table_is_closed_after_a_programming_error(self):
        table = mock.Mock(**{"renew.side_effect": RuntimeError("a bug")})
        self.clock.now = 3
        with self.assertRaises(RuntimeError), self.make_heartbeat(lambda: table) as beat:
            self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))
        table.close.assert_called_once()

    def test_function_that_opens_another_database_is_an_error(self):
        wrong = re.escape(os.path.join("build", "leases.db"))
        with self.assertRaisesRegex(LookupError, f"{wrong}.*no record of epoch 1.*chdir"):
            with self.make_heartbeat(partial(LeaseTable, "leases.db")) as beat:
                os.chdir(self.build)
                self.clock.now = 3
                self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))

    def test_file_that_cannot_be_opened_is_an_error_only_if_the_lease_expires(self):
        open_leases = partial(LeaseTable, "missing/leases.db")
        with self.make_heartbeat(open_leases) as beat:
            self.clock.move(8)
        self.assertTrue(beat.held())
        with self.assertRaisesRegex(sqlite3.OperationalError, "unable to open.*missing"):
            with self.make_heartbeat(open_leases):
                self.clock.move(8)
                self.clock.now = 9

    def test_function_that_returns_the_callers_table_is_an_error(self):
        self.clock.now = 3
        with self.assertRaisesRegex(RuntimeError, "opens a new lease table.*thread.*leases.db"):
            with self.make_heartbeat(lambda: self.leases) as beat:
                self.assertTrue(beat.lost.wait(TIMEOUT_SECONDS))
        self.assertTrue(self.leases.release(self.lease, now=3))
