"""The locks of tasks: exclusion, waiting and fencing."""

import threading
from collections import Counter
from contextlib import suppress
from functools import cached_property
from itertools import pairwise
from unittest import mock

from leasekit import LeaseLost, Retry, cancel, forget, history, hold, retry, sql, status
from leasekit.records.jobs import store
from leasekit.records.jobs.endings import Ending
from leasekit.records.jobs.outcomes import Verdict, VerdictKind
from leasekit.records.jobs.store import JobStore
from leasekit.records.tasks.lock_watch import LockWatch
from leasekit.records.tasks.locks import change_lock
from leasekit.tasks import Tasks
from leasekit.testing import run_job
from tests.queue.tasks.support import TaskTestCase, fail
from tests.support.holds import TIMEOUT_SECONDS
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

SUCCEEDED = Verdict(VerdictKind.SUCCEEDED, "")
ADD_WAITING = """
WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < {count})
INSERT INTO leases_queue (name, state, due, lane, task)
SELECT '{count}/' || n, 'open', 0, 'waiting for {count}/' || n, 'other' FROM numbers
"""


class LockTest(TaskTestCase):
    def holders(self):
        return self.rows("SELECT name, job FROM leases_lock ORDER BY name")

    def test_one_job_for_each_lock_is_claimed_and_the_others_use_no_attempt(self):
        one, other = self.define("one", lock="user/{key}"), self.define("other", lock="user/1")
        names = [one.add(1), other.add(), one.add(2), one.add("1"), self.define("free").add()]
        self.assertEqual(self.claim("one", "other", "free", slots=9), names[::2])
        self.assertEqual(self.claim("one", "other", "free", slots=9), [])
        self.assertEqual(self.holders(), [("user/1", names[0]), ("user/2", names[2])])
        self.assertEqual(self.jobs("attempts"), [(1,), (0,), (1,), (0,), (1,)])

    def test_lock_uses_defaults_and_can_be_long(self):
        task = self.define("task", lock="{key}")
        names = [task.add(key) for key in (None, "", "x" * 9000 + "a", "x" * 9000 + "b")]
        task.add()
        task.add("x" * 9000 + "a")
        self.assertEqual(self.claim("task", slots=9), names)

    def test_waiting_jobs_take_no_slot_and_then_run_in_order(self):
        def hold_until_the_free_job_has_run(held):
            return has_run.wait(TIMEOUT_SECONDS)

        has_run = threading.Event()
        locked = self.define("locked", action=hold_until_the_free_job_has_run, lock="lock")
        for key in range(6):
            locked.add(key)
        self.define("free", action=lambda held: has_run.set() or True).add()
        self.tasks.work(concurrency=2)
        self.assertEqual([call[1] for call in self.calls if call != "free"], list(range(6)))
        self.assertEqual(self.jobs("result, attempts, epoch"), [("true", 1, 1)] * 7)
        self.assertEqual(self.holders(), [])

    @slow
    def test_draining_one_lock_reads_a_bounded_number_of_rows_for_each_job(self):
        def take_turns(request, found, refused, original=store.take_turns):
            counts.update(rows=sum(map(len, found)), transactions=1)
            return original(request, found, refused)

        counts, task = Counter(), self.define("task", lock="lock")
        for _ in range(count := 1000):
            task.add()
        with mock.patch.object(store, "take_turns", take_turns):
            self.tasks.work(concurrency=8, ttl=3600)
        self.assertEqual(self.states(), ["done"] * count)
        self.assertLess(counts["rows"], 3 * count)
        self.assertLess(counts["transactions"], 3 * count)

    def test_jobs_that_are_not_running_block_nobody(self):
        def leave_unknown(held):
            with suppress(RuntimeError):
                held.effect("step", fail)

        def postpone(held):
            if held.epoch == 1:
                raise Retry(after=60)

        self.define("delayed", lock="lock").using(delay=120).add()
        self.define("postponed", action=postpone, lock="lock").add()
        self.define("backing off", action=fail, attempts=2, lock="lock").add()
        self.define("given up", action=fail, attempts=1, lock="lock").add()
        self.define("unknown", action=leave_unknown, attempts=1, lock="lock").add()
        self.define("last", lock="lock").add()
        self.tasks.work(concurrency=1)
        self.assertEqual(self.calls[4:], ["last", "backing off", "postponed", "delayed"])
        self.assertEqual(self.holders(), [])

    def test_waiting_job_that_is_cancelled_or_unserved_blocks_nobody(self):
        others = Tasks()
        holder = self.define("holder", others, lock="lock").add()
        self.define("unserved", others, lock="lock").add()
        task = self.define("task", lock="lock")
        first, _ = task.add(1), task.add(2)
        self.assertEqual(self.claim("holder", "unserved", "task", slots=9), [holder])
        cancel(first)
        self.assertEqual(self.holders(), [("lock", holder)])
        self.expire_leases()
        cancel(holder)
        self.assertEqual(self.holders(), [])
        self.tasks.work()
        self.assertEqual(self.calls, [("task", 2)])

    def test_waiting_job_keeps_the_worker_until_a_dead_holders_lease_expires(self):
        self.define("holder", Tasks(), lock="lock").add()
        self.define("task", lock="lock").add()
        self.claim("holder")
        self.clock.sleep(599)
        self.tasks.work()
        self.assertEqual(self.calls, ["task"])
        self.assertGreater(self.clock.offset_ns, 599.5 * 10**9)

    def test_lock_is_not_taken_just_after_an_outage(self):
        self.define("holder", lock="lock").add()
        self.claim("holder")
        self.clock.sleep(601)
        self.define("rival", lock="lock").add()
        self.assertEqual(self.claim("rival", grace_ms=60_000), [])
        self.assertEqual(len(self.claim("rival")), 1)

    def test_dead_holder_and_its_rival_can_be_found_together(self):
        for attempts in 1, 2:
            for priority in -1, 1:
                with self.subTest(attempts=attempts, priority=priority):
                    tasks = Tasks()
                    dead = self.define("dead", tasks, lock="lock", attempts=attempts).add()
                    self.claim("dead")
                    self.expire_leases()
                    rival = self.define("rival", tasks, lock="lock", priority=priority).add()
                    tasks.work(concurrency=4)
                    states = [status(name).jobs[0].state for name in (dead, rival)]
                    self.assertEqual(states, ["done" if attempts == 2 else "given up", "done"])
                    self.assertEqual(self.holders(), [])

    def test_job_that_was_added_with_another_lock_waits_for_the_current_one(self):
        async def coroutine(held, key):
            self.calls.append(("coroutine", key))

        self.define("holder", Tasks(), lock="user/1").add()
        self.define("task", Tasks()).add(1)
        self.define("coroutine", Tasks(), lock="old").add(1)
        self.define("task", Tasks(), lock="old").add(2)
        # A job that is requeued waits a millisecond, in which an existing "release" could pass it.
        release = self.define("release", action=lambda held: self.expire_leases()).using(name="one")
        self.define("task", action=lambda held: release.add(), lock="user/{key}", attempts=1)
        self.tasks.task(lock="user/{key}", attempts=1)(coroutine)
        self.claim("holder")
        self.tasks.work()
        self.assertEqual(self.calls, [("task", 2), "release", ("task", 1), ("coroutine", 1)])
        self.assertEqual((self.states()[1:], self.holders()), (["done"] * 4, []))

    def test_change_of_a_lock_costs_no_attempt_beside_an_open_intent(self):
        def send(held):
            return held.effect("step", fail, check=lambda key: "sent")

        self.define("task", earlier := Tasks(), send, attempts=2).add()
        self.work_now(earlier)
        self.define("task", action=send, attempts=2, lock="new")
        self.tasks.work()
        self.assertEqual(self.jobs("state, attempts"), [("done", 2)])

    def test_stale_attempt_does_not_change_a_lock(self):
        name = self.define("task", lock="old").add()
        self.claim("task")
        stale = JobStore(self.session()).find(name)
        self.expire_leases()
        self.claim("task")
        change_lock(stale, "new", self.session())
        self.assertEqual((self.jobs("lock_name"), self.holders()), ([("old",)], [("old", name)]))

    def test_direct_call_requires_the_same_lock(self):
        def outer(held, key):
            return inner(held, 1)

        inner = self.define("inner", lock="user/{key}")
        task = self.tasks.task(lock="user/{key}", attempts=1)(outer)
        task.add(1)
        refused = task.add(2)
        self.assertEqual(self.tasks.work(), [refused])
        run_job(task, payload={"key": 1})
        with hold("name") as held:
            self.assertRaisesRegex(RuntimeError, "requires the lock 'user/1'", inner, held, 1)
        self.assertEqual(self.calls, [("inner", 1)] * 2)

    def test_direct_call_without_a_held_requires_the_lock_of_the_running_job(self):
        inner = self.tasks.task(name="inner", lock="user/{key}")(lambda key: key)
        task = self.tasks.task(name="outer", lock="user/{key}", attempts=1)(lambda key: inner(1))
        task.add(1)
        refused = task.add(2)
        self.assertEqual(self.tasks.work(), [refused])
        self.assertRaisesRegex(RuntimeError, "requires the lock 'user/1'", inner, 1)

    def test_locks_do_not_share_names_with_holds_or_jobs(self):
        self.define("task", lock="name").using(name="job").add()
        self.define("other", lock="job").add()
        with hold("name"):
            self.assertEqual(len(self.claim("task", "other", slots=2)), 2)

    def check_stalled_holder(self, take_over):
        """Return the events of a job whose first attempt stalls while `take_over` runs."""

        def stall(held):
            if held.epoch == 1:
                self.expire_leases()
                take_over()
                self.assertRaises(LeaseLost, held.effect, "step", self.calls.append)
                with self.assertRaises(LeaseLost), self.transaction(connection):
                    sql.fence(connection, held)
                self.calls.append(held.lost.is_set())

        connection = self.connect_application()
        name = self.define("stalled", action=stall, lock="lock").add()
        self.tasks.work()
        self.assertIn(True, self.calls)
        return [event.event for event in history(name)]

    def test_holder_that_has_lost_its_lock_can_neither_write_nor_complete(self):
        rivals = Tasks()
        rival = self.define("rival", rivals, lock="lock")
        events = self.check_stalled_holder(lambda: (rival.using(name="rival").add(), rivals.work()))
        self.assertEqual(self.calls, ["stalled", "rival", True, "stalled"])
        self.assertEqual(events[-3:], ["rejected", "taken_over", "succeeded"])
        self.assertEqual(self.jobs("attempts"), [(2,), (1,)])

    def test_holder_that_is_given_up_loses_its_lock(self):
        rivals = Tasks()
        self.define("stalled", rivals, lock="lock", attempts=1)
        self.check_stalled_holder(rivals.work)
        self.assertEqual((self.states(), self.holders()), (["given up"], []))

    def test_worker_does_not_take_a_lock_from_its_own_job(self):
        def stall(held):
            self.expire_leases()
            self.define("rival", Tasks(), lock="lock").using(name="rival").add()
            self.wait_until(lambda: self.jobs("lane")[1] != ("tasks",) or "rival" in self.calls)

        self.define("stalled", action=stall, lock="lock").add()
        self.define("rival", lock="lock")
        self.tasks.work(concurrency=2)
        self.assertEqual(self.calls, ["stalled", "rival"])


class LookTest(TaskTestCase):
    """At which locks a worker looks for waiting jobs."""

    def setUp(self):
        super().setUp()
        self.stop_clock()
        self.task = self.define("task", lock="{key}")

    @cached_property
    def store(self):
        return JobStore(self.session())

    def step(self, *succeeded, slots=1):
        """Complete claims, and return the next."""
        endings = [Ending(each.job, each.lease, SUCCEEDED, 5) for each in succeeded]
        step = self.store.complete_and_claim(endings, self.request("task", slots=slots))
        self.store.pending = None
        return step.claims

    def poll_slowly(self):
        def poll(query, poll=self.store.session.poll):
            self.clock.sleep(5)
            return poll(query)

        with mock.patch.object(self.store.session, "poll", poll):
            self.store.poll(self.request("task"))

    def test_release_brings_back_the_next_job_for_any_worker(self):
        other = JobStore(self.session())
        self.claim("task", store=other)
        _, waiting = self.task.add(1), self.task.add(1)
        self.step(*self.step(slots=2))
        self.task.add(1)
        self.assertEqual(self.claim("task", store=other), [waiting])

    def test_worker_looks_again_at_a_lock_that_it_has_released_without_a_claim(self):
        _, waiting = self.task.add(1), self.task.add(1)
        (claim,) = self.step(slots=2)
        self.step()
        self.store.complete([Ending(claim.job, claim.lease, SUCCEEDED, 5)])
        self.assertEqual(self.claim("task", store=self.store), [waiting])

    def test_worker_looks_again_at_the_locks_that_it_has_found_held(self):
        self.poll_slowly()  # so that the next poll does not walk
        names = [self.task.add(key) for key in [1, 2, 3] * 2]
        self.step(slots=6)
        self.execute("DELETE FROM leases_lock")  # as a release that has not seen them
        self.assertTrue(self.store.poll(self.request("task")).has_claimable_job)
        self.assertEqual(self.claim("task", store=self.store, slots=6), names[3:])

    def test_look_at_many_locks_has_few_enough_parameters_for_an_old_sqlite(self):
        watch, job = LockWatch(), self.store.find(self.task.add(1))
        watch.note_jobs(job._replace(task=job.task._replace(lock=f"{n}")) for n in range(600))
        _, parameters = watch.begin_claim(now=0)
        self.assertLess(len(parameters), 999)

    def test_worker_looks_again_at_the_lock_of_a_job_that_it_has_given_up(self):
        _, waiting = self.task.add(1), self.task.add(1)
        self.step(slots=2)
        self.step()
        self.execute("UPDATE leases_queue SET attempts = 5 WHERE epoch = 1")
        self.expire_leases()
        self.assertFalse(self.step())
        self.assertEqual(self.claim("task", store=self.store), [waiting])

    def test_claim_follows_a_poll_that_has_found_a_free_lock(self):
        _, waiting = self.task.add(1), self.task.add(1)
        self.step(slots=2)
        self.step()
        self.execute("DELETE FROM leases_lock")
        self.assertTrue(self.store.poll(self.request("task")).has_claimable_job)
        self.assertEqual(self.claim("task", store=self.store), [waiting])

    def test_slow_walk_delays_the_next_by_half_a_second_at_most(self):
        self.task.add(1), self.task.add(1)
        self.claim("task", slots=2)
        self.poll_slowly()
        self.execute("DELETE FROM leases_lock")
        self.clock.sleep(0.4)
        self.assertFalse(self.store.poll(self.request("task")).has_claimable_job)
        self.assertFalse(self.step())
        self.clock.sleep(0.1)
        self.assertTrue(self.step())

    @sqlite_only
    def test_claim_does_not_visit_the_other_locks(self):
        def measure(count):
            self.task.add(1), self.task.add(1)
            self.execute(ADD_WAITING.format(count=count))
            first = self.step(slots=2)
            return self.count_steps(self.store, lambda: self.step(*self.step(*self.step(*first))))

        measure(1)
        few = measure(2)
        self.assertLess(measure(1000), 1.1 * few)


class KeptLockTest(TaskTestCase):
    """`cancel` or a timeout ends the attempt of a function that is still running."""

    def test_lock_is_kept_until_the_function_returns(self):
        def cancel_itself(held):
            cancel(held.name)
            forget(held.name)
            self.calls.append(self.claim("rival"))

        self.define("holder", action=cancel_itself, lock="lock").add()
        rival = self.define("rival", Tasks(), lock="lock").add()
        self.tasks.work()
        self.assertEqual((self.calls, self.claim("rival")), (["holder", []], [rival]))

    def test_lock_is_kept_for_one_ttl_even_from_the_same_job(self):
        name = self.define("task", lock="lock").add()
        self.claim("task")
        self.clock.sleep(500)
        cancel(name)
        retry(name)
        self.clock.sleep(590)
        self.assertEqual(self.claim("task"), [])
        self.clock.sleep(20)
        self.assertEqual(self.claim("task"), [name])

    def test_row_that_was_kept_for_a_dead_worker_is_removed(self):
        name = self.define("task", lock="lock").add()
        self.claim("task")
        cancel(name)
        for seconds, count in (590, 1), (20, 0):
            self.clock.sleep(seconds)
            self.tasks.work()
            self.assertEqual(self.rows("SELECT count(*) FROM leases_lock"), [(count,)])

    @slow
    def test_lock_outlasts_the_limit_until_the_function_returns(self):
        def overrun(held):
            self.wait_until(lambda: self.states()[-2] == "given up")
            self.calls.append(self.claim("rival"))
            has_looked.set()

        has_looked = threading.Event()
        wait = self.define(
            "wait",
            action=lambda held: (
                has_looked.wait(TIMEOUT_SECONDS) and self.wait_until(lambda: self.claim("rival"))
            ),
            limit=None,
        )
        holder = self.define("holder", action=overrun, lock="lock", limit=0.01, attempts=1)
        rival = self.define("rival", Tasks(), lock="lock")
        wait.add()
        name = holder.add()
        rival.add()
        self.assertEqual(self.tasks.work(concurrency=2, ttl=600), [name])
        self.assertEqual((self.calls[-1], self.jobs("attempts")[-1]), ([], (1,)))


class HandoverTest(TaskTestCase):
    """A worker has a backlog for a lock, and one with another profile has a job for it too."""

    def drain_backlog(self, between_jobs):
        def run(held):
            between_jobs(len(self.calls))
            times.append(self.clock.offset_ns / 10**9)

        self.stop_clock()  # or the real time of each poll would shorten the sleeps
        times, bulk = [], self.define("bulk", action=run, lock="lock")
        for key in range(4):
            bulk.add(key)
        self.others = Tasks()
        self.define("urgent", self.others, lock="lock").add()
        self.tasks.work()
        return times

    def test_waiting_worker_gets_the_next_turn(self):
        def run_others(seconds, sleep=self.clock.sleep):
            with mock.patch.object(self.clock, "sleep", sleep):
                self.others.work()

        def look(count):
            if count == 1:  # as a worker that has the same tasks
                self.claim("urgent", profile=profile)

        self.others = Tasks()
        self.define("urgent", self.others, lock="lock")
        worker = self.others._new_worker(None, 1, False, None, 30)
        worker._serve()
        profile = worker.settings.selection.profile
        with mock.patch.object(self.clock, "sleep", run_others):
            self.drain_backlog(look)
        self.assertEqual(self.calls[:3], [("bulk", 0), "urgent", ("bulk", 1)])

    def test_job_that_is_already_set_aside_reserves_the_lock_again(self):
        def look(count):
            self.assertEqual(self.claim("urgent", profile="other"), [])

        times = self.drain_backlog(look)
        self.assertEqual([round(later - earlier) for earlier, later in pairwise(times)], [1] * 3)

    def test_dead_worker_delays_the_others_once(self):
        times = self.drain_backlog(
            lambda count: count == 1 and self.claim("urgent", profile="dead")
        )
        self.assertEqual([round(later - earlier) for earlier, later in pairwise(times)], [1, 0, 0])

    def test_lock_waits_longer_for_a_worker_whose_slots_were_busy(self):
        def look(count):
            if count == 1:
                store = JobStore(self.session())
                self.claim("nothing", store=store)
                self.clock.sleep(2)
                self.claim("urgent", store=store, profile="busy")

        first, second, *_ = self.drain_backlog(look)
        self.assertEqual(round(second - first), 4)

    def test_workers_with_one_profile_hand_nothing_over(self):
        task = self.define("task", lock="lock")
        task.add(), task.add()
        self.claim("task", profile="same")
        self.claim("task", profile="same")
        self.assertEqual(self.rows("SELECT next_profile FROM leases_lock"), [(None,)])
