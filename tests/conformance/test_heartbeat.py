"""`heartbeat` renews a lease in a background thread."""

from __future__ import annotations

import itertools
import queue
import sqlite3
import threading
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any
from unittest import mock

import leases
from leases import Lease, LeaseTable, heartbeat
from tests.support.core import TOP, ContractTest, DatabaseTest, StandingClock
from tests.support.spawned import FOREVER


class WaitingTest(ContractTest):
    """A lease that a thread keeps, of whatever store."""

    def setUp(self) -> None:
        super().setUp()
        self.leases, self.clock = self.table(), StandingClock()
        self.held = self.leases.claim("r", "A", now=0, ttl=9)
        self.renewals, self.closed = list[int](), threading.Event()

    def beating(self, during: Callable[[], object] = lambda: None) -> Any:
        """Keep the lease, and let something happen in each renewal before its answer."""

        def opened() -> Any:
            table = self.store.LeaseTable(self.places[0])
            renew, close = table.renew, table.close

            def late(lease: Lease, *, now: int, ttl: int) -> Any:
                self.renewals.append(now)
                during()
                return renew(lease, now=now, ttl=ttl)

            def last() -> None:
                close()
                self.closed.set()

            table.renew, table.close = late, last
            return table

        return heartbeat(opened, self.held, ttl=9, clock=self.clock, tick=1e-6)

    def await_loss(self, beat: Any) -> None:
        self.assertTrue(beat.lost.wait(FOREVER), "`lost` was not set")
        self.assertIs(beat.held(), False)

    def test_the_next_renewal_counts_from_where_the_last_began(self) -> None:
        with self.beating(lambda: setattr(self.clock, "now", self.renewals[-1] + 2)):
            self.clock.move(3)
            self.clock.move(6)
        self.assertEqual(self.renewals, [3, 6])
        self.assertEqual(self.stored(), [("r", "A", 1, 15, None)])

    def test_a_row_that_is_gone_is_a_loss(self) -> None:
        gone = mock.Mock()
        gone.renew.return_value = gone.get.return_value = None
        with heartbeat(lambda: gone, self.held, ttl=9, clock=self.clock, tick=1e-6) as beat:
            self.clock.now = 3
            self.await_loss(beat)
        self.assertEqual(beat.lease, self.held)

    def test_c21_a_clock_that_raises_is_a_loss(self) -> None:
        for error in (OSError("no clock"), ZeroDivisionError("no clock")):
            self.clock.error = []
            with self.assertRaisesRegex(type(error), "no clock"), self.beating() as beat:
                self.clock.error = [error]
                self.await_loss(beat)
        self.assertEqual(self.stored(), [("r", "A", 1, 9, None)])

    def test_the_blocks_own_exception_comes_before_the_clocks(self) -> None:
        with self.assertRaises(KeyError), self.beating() as beat:
            self.clock.error = [OSError("no clock")]
            self.await_loss(beat)
            raise KeyError

    def test_c22_a_renewal_that_waits_outlives_no_lease(self) -> None:
        begun, go = threading.Event(), threading.Event()

        def wait() -> None:
            begun.set()
            go.wait(FOREVER)

        with self.beating(wait) as beat:
            self.clock.now = 3
            self.assertTrue(begun.wait(FOREVER))
            self.clock.now = 12
            self.assertEqual((beat.held(), self.stored()[0][3]), (False, 9))
            go.set()
            self.await_loss(beat)
        self.assertEqual((self.renewals, self.stored()), ([3], [("r", "A", 1, 12, None)]))

    def test_c24_a_deadline_counts_from_before_the_wait(self) -> None:
        with self.beating(lambda: setattr(self.clock, "now", 12)) as beat:
            self.clock.now = 3
            self.await_loss(beat)
            self.assertEqual(beat.lease.deadline, 12)
        self.assertEqual(self.stored(), [("r", "A", 1, 12, None)])

    def test_c24_a_claim_during_the_wait_is_a_loss(self) -> None:
        def claim() -> None:
            with self.store.LeaseTable(self.places[0]) as rival:
                rival.claim("r", "B", now=9, ttl=9)

        with self.beating(claim) as beat:
            self.clock.now = 3
            self.await_loss(beat)
        self.assertEqual(self.stored(), [("r", "B", 2, 18, None)])

    def test_a_lease_that_another_took_is_a_loss(self) -> None:
        for owner, result in itertools.product("0AB", (None, "theirs")):  # an A is another, too
            self.clock.now = 0
            self.held = self.leases.claim(f"{owner} {result}", "A", now=0, ttl=9)
            with self.beating() as beat:
                newer = self.leases.claim(self.held.resource, owner, now=9, ttl=9)
                if result is not None:
                    self.leases.complete(newer, result, now=9)
                self.clock.now = 3
                self.await_loss(beat)
            row = (self.held.resource, owner, 2, 18, result)
            self.assertEqual(self.leases.get(self.held.resource), row)

    def test_a_lease_that_was_ended_is_a_loss(self) -> None:
        ends: dict[str, Callable[[], object]] = {
            "advanced": lambda: self.leases.advance("advanced", 2),
            "released": lambda: self.leases.release(self.held, now=0),
        }
        for name, end in ends.items():
            self.clock.now = 0
            self.held = self.leases.claim(name, "A", now=0, ttl=9)
            with self.beating() as beat:
                end()
                self.clock.now = 3
                self.await_loss(beat)
        self.assertEqual([row[2:4] for row in self.stored()], [(2, 0), (1, 9), (1, 0)])


class Clock:
    """A clock that the test moves."""

    def __init__(self) -> None:
        self.now = 0

    def __call__(self) -> int:
        return self.now


class HeartbeatFilesTest(DatabaseTest):
    """`heartbeat` over SQLite, by a clock that the test moves; each renewal tells how it went."""

    def setUp(self) -> None:
        super().setUp()
        self.clock, self.told, self.gate = Clock(), queue.Queue[Any](), threading.Event()
        self.gate.set()
        self.closed: list[object] = []
        self.granted = self.table().claim("r", "A", now=0, ttl=9)

    def beating(self, opens: Any = None, **options: Any) -> Any:
        test = self

        class Told(LeaseTable):
            def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
                test.told.put(f"begun at {now}")
                test.gate.wait(FOREVER)
                try:
                    renewed = super().renew(lease, now=now, ttl=ttl)
                except sqlite3.Error as error:
                    test.told.put(str(error).partition(" (")[0])
                    raise
                test.told.put(renewed)
                return renewed

            def close(self) -> None:
                test.closed.append(threading.current_thread())
                super().close()

        opens = opens or partial(Told, self.path, timeout=0)
        given = {"ttl": 9, "clock": self.clock, "tick": 1e-7, **options}
        return heartbeat(opens, self.granted, **given)

    def hear(self) -> Any:
        return self.told.get(timeout=FOREVER)

    def test_c21_a_busy_database_is_no_loss(self) -> None:
        other = self.plain()
        other.execute("BEGIN IMMEDIATE")
        with self.beating() as beat:
            for tick in (3, 4, 5):
                self.clock.now = tick
                self.assertEqual(self.hear(), f"begun at {tick}")
                self.assertEqual(self.hear(), "database is locked")
                self.assertTrue(beat.held())
            other.execute("ROLLBACK")
            self.clock.now = 6
            self.assertEqual((self.hear(), self.hear()), ("begun at 6", Lease("r", "A", 1, 15)))
            self.assertTrue(beat.held())
        self.assertFalse(beat.lost.is_set())
        self.assertEqual(len(self.closed), 4)  # after an error it is opened anew

    def test_c21_a_database_that_stays_busy_is_a_loss_at_the_deadline(self) -> None:
        self.plain().execute("BEGIN IMMEDIATE")
        with self.beating() as beat:
            self.clock.now = 8
            self.assertEqual((self.hear(), self.hear()), ("begun at 8", "database is locked"))
            self.clock.now = 9
            self.assertFalse(beat.held())
            self.assertTrue(beat.lost.wait(FOREVER))
        self.assertTrue(self.told.empty())

    def test_a_heartbeat_that_wakes_too_late_renews_nothing(self) -> None:
        for self.clock.now in (9, 30):
            with self.beating() as beat:
                self.assertTrue(beat.lost.wait(FOREVER))
            self.assertEqual((self.told.empty(), self.closed), (True, []))

    def test_a_table_that_cannot_be_opened_is_tried_again(self) -> None:
        tries = itertools.count()

        def opens() -> LeaseTable:
            if next(tries) < 2:
                raise sqlite3.OperationalError("unable to open database file")
            return LeaseTable(self.path)

        with self.beating(opens, clock=itertools.count().__next__, ttl=60) as beat:
            while beat.lease == self.granted:
                self.assertFalse(beat.lost.is_set())
        self.assertEqual(next(tries), 3)

    def test_c21_a_defect_is_a_loss_and_comes_out_of_the_block(self) -> None:
        def defect() -> Any:
            raise TypeError("a bug")

        self.clock.now = 3
        with self.assertRaisesRegex(TypeError, "a bug"), self.beating(defect) as beat:
            self.assertTrue(beat.lost.wait(FOREVER))
            self.assertFalse(beat.held())

    def test_it_keeps_no_process_alive(self) -> None:
        with self.beating():
            self.assertTrue(threading.enumerate()[-1].daemon)

    def test_wrong_arguments_start_no_thread(self) -> None:
        before = set(threading.enumerate())
        wrong: list[tuple[type[Exception], dict[str, Any]]] = [
            *((TypeError, {name: 1.0}) for name in ("opens", "clock", "ttl")),
            *((TypeError, {"tick": value}) for value in (True, "1", None)),
            *((ValueError, {"tick": value}) for value in (0, -1, float("inf"), float("nan"))),
            *((ValueError, {"ttl": value}) for value in (0, -1, TOP + 1)),
            *((TypeError, {"until": value}) for value in (True, 1.0, "1")),
            *((ValueError, {"until": value}) for value in (-1, TOP + 1)),
        ]
        for error, options in wrong:
            with self.subTest(options), self.assertRaises(error), self.beating(**options):
                self.fail("the block ran, but should have been refused")
        with self.beating(until=0):  # which renews nothing, and is none of them
            pass
        self.granted = ("r", "A", 1, 9)
        with self.assertRaises(TypeError), self.beating():
            self.fail("the block ran, but should have been refused")
        self.assertLessEqual(set(threading.enumerate()), before)

    def pauses(self, ttl: int, opens: Any = None, **options: Any) -> list[float]:
        """Let a heartbeat's own pauses move its clock; give them up to its loss, after the fourth.

        They are in seconds, as it asks for them.
        """
        pauses, main, clock, path = list[float](), threading.current_thread(), self.clock, self.path

        class Pause(threading.Event):
            def wait(self, timeout: float | None = None) -> bool:
                if threading.current_thread() is main:
                    return super().wait(timeout)
                pauses.append(timeout or 0)
                clock.now += round(pauses[-1] / options.get("tick", 0.001))
                if len(pauses) == 4:
                    with LeaseTable(path) as other:
                        other.advance(granted.resource, 2)
                return False

        clock.now = 1_000_000
        granted = self.table().claim(f"{ttl} {options}", "A", now=clock.now, ttl=ttl)
        passing = mock.Mock(wraps=threading, Event=Pause, TIMEOUT_MAX=threading.TIMEOUT_MAX)
        opens = opens or partial(LeaseTable, self.path)
        with mock.patch.object(leases, "threading", passing):
            with heartbeat(opens, granted, ttl=ttl, clock=clock, **options) as beat:
                self.assertTrue(beat.lost.wait(FOREVER))
        return pauses

    def test_it_sleeps_until_the_next_renewal_is_due(self) -> None:
        self.assertEqual(self.pauses(9, tick=0.5), [1.5] * 4)
        self.assertEqual(self.pauses(9), [0.003] * 4)  # a tick is a millisecond
        self.assertEqual(self.pauses(2, tick=1), [1] * 4)  # a tick is the least
        self.assertEqual(self.pauses(1, tick=1), [1])

    def test_c33_a_clock_that_is_an_hour_behind_for_a_moment_costs_nothing(self) -> None:
        for ttl, pause in (9, 0.003), (3, 0.001):
            behind = iter([3_600_000])

            def wrong(clock: Clock, behind: Iterator[int] = behind) -> int:
                return clock.now - next(behind, 0)

            with mock.patch.object(type(self.clock), "__call__", wrong):
                self.assertEqual(self.pauses(ttl), [pause] * 4)

    def test_after_an_error_it_sleeps_a_twentieth_of_its_ttl(self) -> None:
        def opens() -> Any:
            raise sqlite3.OperationalError("unable to open database file")

        self.assertEqual(self.pauses(380, opens, tick=1), [126, *[19] * 13, 7])
        self.assertEqual(self.pauses(9, opens, tick=1), [3, *[1] * 6])  # at least a tick

    def test_a_ttl_of_ages_is_no_overflow(self) -> None:
        self.granted = self.table().claim("s", "A", now=0, ttl=TOP)
        with self.beating(ttl=TOP, tick=1) as beat:
            self.assertTrue(beat.held())
        self.assertFalse(beat.lost.is_set())
