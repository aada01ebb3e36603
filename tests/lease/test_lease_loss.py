"""Who has lost what it held, and who has not: pauses, rivals, limits, and woken zombies.

python3 -m unittest tests.lease.test_lease_loss
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from concurrent.futures import TimeoutError as StillRunning
from contextlib import ExitStack, suppress
from typing import Final
from unittest import mock

from leasekit import hold
from leasekit.lease.cancellation import Cancellation
from leases import FencedSink, Lease, LeaseLost, LeaseTable
from tests.support.holds import LIMIT, ROOT, SHORT, HoldTest, enter, later, write

MONDAY: Final = """
import os, sys
from pathlib import Path
from leasekit import hold
from leases import LeaseLost

file, moment, ending, fenced = sys.argv[1:]
rename = os.replace

def pause(now):
    if now == moment:
        os.kill(os.getpid(), int(ending))

def replace(old, new):
    pause("rename")
    rename(old, new)

os.replace = replace
try:
    with hold("monday", output=file if fenced else None) as held:
        new = held.output or Path(file + ".new")
        new.write_text("monday")
        pause("work")
        if not fenced:
            replace(new, file)
except LeaseLost:
    print("lost", end="")
"""


class LossTest(HoldTest):
    """Pauses with a rival and without, and the limit."""

    @mock.patch("leasekit.backends.base.time")
    def test_a_pause_without_a_rival_is_no_loss(self, clock: mock.Mock) -> None:
        clock.time_ns.return_value = 10**18  # frozen, so that the lease expires exactly once
        with hold("run", output=self.file, once=True, ttl=SHORT) as held:
            write(held, "new")
            clock.time_ns.return_value += 3600 * 10**9
            self.wait_until(lambda: self.rows("SELECT min(epoch) FROM lease") == [(2,)])
            self.assertFalse(held.lost.is_set())
            with FencedSink(self.db) as sink:  # what it writes elsewhere is as good as before
                self.assertEqual(sink.write("run", held.epoch, "42"), "written")
        self.assertEqual(self.file.read_text(), "new")
        self.assertEqual(self.rows("SELECT epoch, value FROM sink WHERE value > ''"), [(2, "42")])
        self.assertEqual(self.rows("SELECT result FROM lease WHERE resource = 'run'"), [("42",)])

    def test_a_rival_that_came_and_went_as_we_claim_again_wins(self) -> None:
        claim = LeaseTable.claim

        def come_between(
            table: LeaseTable, name: str, owner: str, *, now: int, ttl: int
        ) -> Lease | None:
            if lease := claim(table, name, "rival", now=now, ttl=ttl):
                table.release(lease, now=now)
            return claim(table, name, owner, now=now, ttl=ttl)

        holding = hold("job")
        holding.__enter__()
        with mock.patch.object(LeaseTable, "claim", come_between), later(hours=1):
            self.assertRaises(LeaseLost, holding.__exit__, None, None, None)
        self.assert_given_back("job")

    def test_the_first_reason_is_told(self) -> None:
        first, alarm = LeaseLost("job", 1, 2), Cancellation()
        for reason in (first, TimeoutError()):
            alarm.cancel(reason)
        self.assertIs(alarm.reason, first)

    def test_threads_that_ask_at_once_after_a_pause_agree(self) -> None:
        with (holding := hold("job")), later(hours=1, for_all=True), ThreadPoolExecutor() as pool:
            claim = LeaseTable.claim

            def ask_meanwhile(
                table: LeaseTable, name: str, owner: str, *, now: int, ttl: int
            ) -> Lease | None:
                claiming.stop()
                with suppress(StillRunning):
                    pool.submit(holding.confirm).result(0.1)
                return claim(table, name, owner, now=now, ttl=ttl)

            claiming = mock.patch.object(LeaseTable, "claim", ask_meanwhile)
            claiming.start()
            holding.confirm()
        self.assertEqual(self.rows("SELECT epoch FROM lease"), [(2,)])

    def test_asked_in_between_it_names_every_loss(self) -> None:
        for name, file in (("job", None), ("other", self.file)):
            with self.subTest(name), ExitStack() as stack:
                stack.enter_context(holding := hold("job", output=self.file))
                holding.confirm()
                with later(hours=1), hold(name, output=file) as rival:
                    if file:
                        write(rival, "new")
                self.assertRaises(LeaseLost, holding.confirm)
                self.assertRaises(LeaseLost, stack.close)

    def test_whoever_has_lost_leaves_the_newest_alone(self) -> None:
        older = ExitStack()
        older.enter_context(hold("job"))
        with later(hours=1), hold("job"):  # which ends well
            with self.assertRaises(LeaseLost), later(hours=2):  # it sleeps, too: its lease is over
                older.close()

    def test_a_renewal_that_comes_as_we_claim_again_is_no_loss(self) -> None:
        claim = LeaseTable.claim

        def renew_first(
            table: LeaseTable, name: str, owner: str, *, now: int, ttl: int
        ) -> Lease | None:
            table.renew(Lease(name, owner, 1, now), now=0, ttl=now + ttl)
            return claim(table, name, owner, now=now, ttl=ttl)

        with (holding := hold("job")), later(hours=1):
            with mock.patch.object(LeaseTable, "claim", renew_first):
                holding.confirm()
        self.assertEqual(self.rows("SELECT epoch FROM lease"), [(1,)])

    def test_a_fence_that_somebody_raised_is_a_loss(self) -> None:
        with self.assertRaises(LeaseLost), hold("run", once=True), FencedSink(self.db) as sink:
            sink.seal("run", 9)
        self.assert_given_back("run")

    def test_a_rival_in_the_pause_wins(self) -> None:
        with self.assertRaises(LeaseLost) as caught, hold("job", output=self.file) as held:
            write(held, "old")
            with later(hours=1):
                enter(hold("job"))
        self.assertEqual((caught.exception.epoch, caught.exception.current), (1, 2))
        self.assertFalse(self.file.exists())

    def test_a_rival_for_the_file_alone_wins(self) -> None:
        with self.assertRaises(LeaseLost), hold("monday", output=self.file, once=True) as held:
            write(held, "old")
            with later(hours=1), hold("tuesday", output=self.file) as rival:
                write(rival, "new")
        self.assertEqual(self.file.read_text(), "new")
        self.assert_given_back("monday", "tuesday", self.file_resource)

    def test_work_that_meets_its_loss_first_is_lost(self) -> None:
        with self.assertRaises(LeaseLost), hold("monday", output=self.file) as held:
            with later(hours=1), hold("tuesday", output=self.file) as rival:
                write(rival, "new")
            write(held, "old")  # its folder is gone
            self.fail("it could write")

    def test_one_overtaken_as_it_begins_is_lost(self) -> None:
        def overtake(place: str, mode: int) -> None:
            making.stop()
            os.mkdir(place, mode)
            with later(hours=1), hold("tuesday", output=self.file) as rival:
                write(rival, "new")

        making = mock.patch("os.mkdir", overtake)
        making.start()
        self.assertRaises(LeaseLost, enter, hold("monday", output=self.file))
        self.assertEqual(self.file.read_text(), "new")
        self.assert_given_back("monday", self.file_resource)

    def test_the_work_is_told_of_its_loss(self) -> None:
        with self.assertRaises(LeaseLost), hold("job", ttl=SHORT) as held:
            with LeaseTable(self.db) as leases:
                leases.advance("job", 9)
            self.assertTrue(held.lost.wait(LIMIT))

    def test_past_the_limit_nothing_is_published(self) -> None:
        with self.assertRaisesRegex(TimeoutError, "'job' has taken longer than 0.1 s"):
            with hold("job", output=self.file, limit=0.1, ttl=SHORT) as held:
                write(held, "late")
                self.assertTrue(held.lost.wait(LIMIT))
                with hold("job", output=self.file, wait=LIMIT) as next_one:  # the first still hangs
                    write(next_one, "new")
        self.assertEqual(self.file.read_text(), "new")
        self.assert_given_back("job")

    def test_a_second_database_does_no_harm(self) -> None:
        with self.assertRaises(LeaseLost), hold("job", output=self.file) as held:
            write(held, "old")
            with hold("job", output=self.file, db=self.folder / "other.db") as rival:
                write(rival, "new")
        self.assertEqual(self.file.read_text(), "new")

    def test_a_replaced_database_does_no_harm(self) -> None:
        with self.assertRaises(LeaseLost), hold("monday", output=self.file) as held:
            write(held, "old")
            for one in self.folder.glob("jobs.db*"):
                one.rename(self.folder / f"moved-{one.name}")
            with hold("tuesday", output=self.file) as rival:
                write(rival, "new")
        self.assertEqual(self.file.read_text(), "new")


@unittest.skipUnless(hasattr(signal, "SIGSTOP"), "it requires SIGSTOP")
class ZombieTest(HoldTest):
    """Monday's run sleeps, Tuesday's replaces the file, and Monday's wakes."""

    def test_c39_a_run_that_wakes_after_another_publishes_nothing(self) -> None:
        self.assertEqual(self.monday("work", signal.SIGSTOP), ("lost", "tuesday"))
        runs = "SELECT resource, epoch FROM lease WHERE resource LIKE '%day' ORDER BY resource"
        self.assertEqual(self.rows(runs), [("monday", 1), ("tuesday", 1)])

    def test_c40_a_rename_that_comes_too_late_changes_nothing(self) -> None:
        self.assertEqual(self.monday("rename", signal.SIGSTOP), ("lost", "tuesday"))

    def test_c40_with_the_name_alone_held_the_late_rename_overwrites(self) -> None:
        self.assertEqual(self.monday("rename", signal.SIGSTOP, fenced=False), ("", "monday"))

    def test_one_killed_leaves_nothing_behind(self) -> None:
        self.assertEqual(self.monday("work", signal.SIGKILL), ("", "tuesday"))

    def monday(
        self, moment: str, ending: signal.Signals, *, fenced: bool = True
    ) -> tuple[str, str]:
        """Stop or kill Monday's run, and let Tuesday's go first.

        Return what Monday's says then, and what is in the file.
        """
        monday = subprocess.Popen(
            [sys.executable, "-c", MONDAY, self.file, moment, str(ending.value), "fenced" * fenced],
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdout=subprocess.PIPE,
            text=True,
        )
        self.addCleanup(monday.kill)
        self.wait_until(lambda: os.waitpid(monday.pid, os.WNOHANG | os.WUNTRACED)[0] != 0)
        with later(hours=1), hold("tuesday", output=self.file) as held:
            write(held, "tuesday")
        if ending == signal.SIGSTOP:
            monday.send_signal(signal.SIGCONT)
        told, _ = monday.communicate(timeout=LIMIT)
        self.assertEqual([one.name for one in self.folder.glob(".*")], [])
        return told, self.file.read_text()
