"""Jobs with generated names are removed whole, and that admits no stale worker."""

import itertools
import math
from contextlib import suppress
from unittest import mock

from leasekit import LeaseLost, add, cancel, forget, hold, sql
from leasekit.queue.tasks.cleaner import Cleaner
from leasekit.records.leases.statements import RAISE_FLOOR
from leasekit.records.tasks import removal
from leasekit.records.tasks import sql as task_sql
from leasekit.tasks import Tasks
from leases import reconcile
from tests.queue.tasks.support import TaskTestCase, fail
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

DAY = 86400
TABLES = "lease", "sink", "leases_queue", "leases_generation", "leases_effect", "leases_lock"


def use_step(held):
    return held.effect("step", str)


class RemovalTest(TaskTestCase):
    def count_rows(self):
        return sum(self.rows(f"SELECT count(*) FROM {table}")[0][0] for table in TABLES)

    def test_worker_removes_done_jobs_after_thirty_days(self):
        self.define("task", action=use_step, lock="lock").add()
        self.tasks.work()
        self.clock.sleep(29.9 * DAY)
        self.tasks.work()
        self.assertEqual(self.states(), ["done"])
        self.clock.sleep(0.2 * DAY)
        self.tasks.work()
        self.assertEqual(self.count_rows(), 0)

    def test_keep_counts_from_the_completion_and_removes_scheduled_runs(self):
        self.tasks = Tasks(keep=DAY / 2)
        self.define("late").add()
        self.define("scheduled", every=1000 * DAY)
        self.clock.sleep(DAY)
        for _ in range(2):
            self.tasks.work()
        self.assertEqual(self.states(), ["done"])
        self.clock.sleep(1000 * DAY)
        self.tasks.work()
        self.assertEqual(self.jobs("task"), [("scheduled",)])
        self.tasks = Tasks(keep=DAY / 2)
        self.define("scheduled")
        self.clock.sleep(DAY)
        self.tasks.work()
        self.assertEqual(self.count_rows(), 0)

    def test_worker_keeps_all_other_jobs(self):
        others, task = Tasks(), self.define("task", keep=0)
        kept = [
            task.using(name=name).add() for name in ("named", "task/@20200101T000000Z-scheduled")
        ]
        cancel(cancelled := task.add())
        kept += cancelled, self.define("failed", action=fail, attempts=1, keep=0).add()
        kept += self.define("forever", keep=math.inf).add(), self.define("task/@1", others).add()
        task.add()
        others.work()
        for _ in range(2):
            self.tasks.work()
            self.clock.sleep(DAY)
        self.assertEqual([name for (name,) in self.jobs("name")], kept)

    @slow
    def test_worker_removes_every_page_before_it_exits(self):
        task = self.define("task", keep=60)
        for _ in range(2 * task_sql.REMOVAL_PAGE_SIZE + 1):
            task.add()
        self.tasks.work(concurrency=8)
        self.clock.sleep(120)
        self.tasks.work()
        self.assertEqual(self.count_rows(), 0)

    def test_running_worker_removes_jobs_without_taking_that_for_a_restore(self):
        def stop_once_removed(seconds, sleep=self.clock.sleep):
            sleep(max(seconds, 1))
            if self.clock.offset_ns > 40 * 10**9:
                raise KeyboardInterrupt

        self.define("task", keep=5).add()
        with (
            mock.patch.object(self.clock, "sleep", stop_once_removed),
            mock.patch("leasekit.queue.worker.data_loss.time", self.clock),
            self.assertNoLogs("leasekit", "WARNING"),
        ):
            self.assertRaises(KeyboardInterrupt, self.tasks.work, forever=True)
        self.assertEqual((self.calls, self.count_rows()), (["task"], 0))

    def test_forget_removes_finished_jobs_whole(self):
        self.define("done", action=use_step).add()
        failed = self.define("failed", action=fail, attempts=1).add()
        unknown = self.define(
            "unknown", action=lambda held: held.effect("a", fail), attempts=1
        ).add()
        self.tasks.work()
        cancel(unknown)
        waiting = self.define("waiting").add()
        self.assertEqual((forget(before=0), forget(failed)), (1, 1))
        self.assertRaisesRegex(ValueError, "unfinished", forget, waiting)
        self.assertRaisesRegex(ValueError, "unknown", forget, unknown)
        self.assertEqual(self.count_rows(), 1 + 4)

    def test_job_whose_epoch_is_not_below_the_time_keeps_its_epoch(self):
        name = self.define("task", keep=0).add()
        with self.tables() as (table, _):
            table.advance(name, 2**62)
        for _ in range(2):
            self.tasks.work()
        forget(name)
        with hold(name) as held:
            self.assertGreater(held.epoch, 2**62 + 1)

    def test_name_that_is_used_again_gets_a_higher_epoch_and_new_operation_ids(self):
        def note(held):
            seen.append((held.epoch, use_step(held)))

        def run_hold(name):
            with hold(name, once=True) as held:
                note(held)

        task = self.define("task", action=note)
        for use_again in (
            lambda name: (task.using(name=name).add(), self.tasks.work()),
            lambda name: (add(name), self.work(note)),
            run_hold,
        ):
            seen, name = [], task.add()
            self.tasks.work()
            for _ in range(2):
                forget(name)
                use_again(name)
            epochs, keys = zip(*seen, strict=True)
            self.assertTrue(1 == epochs[0] < epochs[1] < epochs[2], epochs)
            self.assertEqual(len(set(keys)), 3)

    def test_stale_holder_of_a_removed_job_writes_nothing(self):
        def stall(held):
            if held.epoch == 1:
                self.expire_leases()
                self.tasks.work()
                forget(held.name)
                if is_added_again:
                    task.using(name=held.name).add()
                    self.claim("task")
                self.assertRaises(LeaseLost, use_step, held)
                with self.assertRaises(LeaseLost), self.transaction(connection):
                    sql.fence(connection, held)
                self.calls.append("refused")
                if is_added_again:
                    cancel(held.name)

        connection, task = self.connect_application(), self.define("task", action=stall)
        for is_added_again in False, True:
            task.add()
            self.tasks.work()
            self.assertEqual(self.calls[-1], "refused")
            self.assertEqual(self.states(), ["cancelled"] * is_added_again)
            self.assertEqual(self.count_rows(), 5 if is_added_again else 2)  # the epochs stay

    def test_sink_still_rejects_the_handler_of_a_removed_job(self):
        def stall(held):
            if len(self.calls) == 1:
                supersede(held.name)
                forget(held.name)
                with self.tables() as (_, sink):
                    self.calls.append(str(sink.write(held.name, held.epoch, "value")))

        def take_over(name):
            self.expire_leases()
            self.tasks.work()

        def restore(name):
            with self.tables() as (table, sink):
                reconcile(table, sink)
            self.execute(RAISE_FLOOR)
            self.tasks.work()
            self.clock.sleep(1)  # until the new epoch is in the past

        task = self.define("task", action=stall)
        for supersede in cancel, take_over, restore:  # noqa: B007  # `stall` calls it
            self.calls.clear()
            task.add()
            self.tasks.work()
            self.assertEqual((self.calls[-1], self.jobs()), ("stale", []))

    def test_job_that_is_added_after_a_restore_leaves_no_row(self):
        add()
        self.execute(RAISE_FLOOR)
        name = self.define("task").add()
        self.tasks.work()
        self.clock.sleep(1)
        forget(name)
        self.assertEqual(self.count_rows(), 1)  # the floor

    def test_worker_removes_jobs_only_in_its_own_queues(self):
        others = Tasks(keep=math.inf)
        self.define("task", others, queue="billing").add()
        self.define("task", queue="shop", keep=0).add()
        for tasks in others, self.tasks, self.tasks:
            tasks.work()
        self.assertEqual(self.jobs("queue"), [("billing",)])

    def refuse_removal(self, names):
        listed = ", ".join(f"'{name}'" for name in names)
        self.execute(
            f"CREATE TRIGGER kept BEFORE DELETE ON leases_queue WHEN old.name IN ({listed}) "
            "BEGIN SELECT raise(ABORT, 'referenced'); END"
        )

    def test_removal_skips_the_jobs_that_it_cannot_delete(self):
        task = self.define("task", keep=60)
        names = [task.add() for _ in range(7)]
        self.tasks.work()
        self.refuse_removal(names[2:4])
        self.clock.sleep(120)
        new = task.add()
        with mock.patch.object(removal, "warn_once") as warn:
            self.tasks.work()
        self.assertEqual([name for (name,) in self.jobs("name")], [*names[2:4], new])
        self.assertIn("keep=math.inf", warn.call_args.args[0])

    @slow
    @sqlite_only
    def test_pass_reads_neither_other_jobs_nor_a_skipped_one_again(self):
        def count_steps(cleaner):
            steps = itertools.count()
            session._db.connection.set_progress_handler(lambda: next(steps) < 0, 10)
            while cleaner.remove_old_jobs(session) == 0:
                pass
            return next(steps)

        def measure(count):
            """Add jobs that must stay, of each kind."""
            with suppress(InterruptedError), hold(f"parent {count}", once=True):
                for key in range(count):
                    task.add(key)
                raise InterruptedError
            self.tasks.work()
            for key in range(count):
                cancel(task.add(key))
                task.using(delay=DAY).add(key)
            self.clock.sleep(10)
            cleaner = Cleaner()
            cleaner.serve(self.tasks._catalog.tasks.values(), ["default"])
            steps = count_steps(cleaner), count_steps(cleaner)
            self.execute("UPDATE leases_queue SET state = 'cancelled' WHERE state = 'open'")
            return steps

        task = self.define("task", keep=0)
        add()
        session = self.session()
        (full, between), (larger_full, larger_between) = measure(20), measure(180)
        self.assertLess(larger_full, 12 * full)
        self.assertLess(larger_between, 2 * between)

    def test_name_that_ends_in_a_time_is_an_ordinary_one(self):
        with hold("home/@20270108T030000Z") as held:
            self.assertEqual(held.epoch, 1)

    def test_prune_deletes_the_applications_rows_of_removed_jobs(self):
        def write(held):
            with self.transaction(connection):
                sql.fence(connection, held)
                self.assertTrue(sql.record_once(connection, held, "step"))
            if held.name == unfinished:
                fail(held)

        def list_names(table):
            names = {name for (name,) in connection.execute(f"SELECT name FROM {table}")}
            connection.commit()
            return names

        connection = self.connect_application()
        task = self.define("task", action=write, attempts=1, lock="{key}")
        removed, unfinished, named = task.add(1), task.add(2), task.using(name="named").add(3)
        self.tasks.work()
        forget(removed, named)
        sql.prune(connection, before=DAY)
        self.assertEqual(list_names("leases_fence"), {unfinished, named})
        self.assertEqual(list_names("leases_operation"), {removed, unfinished, named})
        sql.prune(connection, before=0)
        self.assertEqual(list_names("leases_operation"), {unfinished})
