"""Operation IDs and pruning. `tests.integration.drivers` repeats it on a server."""

import shutil
from datetime import timedelta
from unittest import mock

from leasekit import LeaseLost, SchemaTooNew, add, cancel, forget, retry
from leasekit.records.jobs.operations import OperationScope
from leasekit.sql import statements
from tests.sql.support import OperationTestCase
from tests.support.slow import slow


class OperationIdTest(OperationTestCase):
    def test_formula_does_not_change(self):
        # printf 'i\0n\0g\0s' | sha256sum
        operation_id = OperationScope("i", "n", "g").operation_id("s")
        self.assertEqual(operation_id, "5d2d54fb50f403936fa87c3962ac7784")

    def test_worker_notices_a_later_migration_before_it_records_a_step(self):
        def handler(held):
            self.execute("UPDATE leases_schema SET version = version + 1")
            try:
                self.assertRaises(SchemaTooNew, self.app.write_once, held, "step")
            finally:
                self.execute("UPDATE leases_schema SET version = version - 1")

        add("job")
        self.assertEqual(self.work(handler, attempts=1), [])

    def test_name_and_step_are_not_confused(self):
        for name, step in ("a", "b/c"), ("a/b", "c"), ("a/", "b/c"), ("ab", "/c"):
            with self.hold(name, once=True) as held:
                self.assertIs(self.app.write_once(held, step), True)

    def test_step_survives_retry_and_cancel_and_is_shared_with_a_hold(self):
        add("job")
        self.assertIs(self.give_up(), True)
        retry("job")
        self.assertIs(self.give_up(), False)
        cancel("job")
        retry("job")
        self.assertIs(self.attempt(), False)
        self.assertEqual(self.items(), ["step"])

    def test_forget_renews_the_steps_of_a_completed_name(self):
        for forget_job in lambda: forget("job"), lambda: forget(before=0), lambda: None:
            self.assertIs(self.attempt(succeeds=False), True)
            self.assertIs(self.attempt(), False)
            forget_job()

    def test_forget_renews_the_steps_of_a_failed_job(self):
        for close in lambda: None, lambda: cancel("job"), lambda: None:
            add("job")
            self.assertIs(self.give_up(), True)
            close()
            forget("job")

    def test_refused_forget_keeps_the_steps(self):
        add("job")
        self.attempt(succeeds=False)
        self.attempt("other")
        self.assertRaises(ValueError, forget, "job")
        self.assertEqual(forget(before=0), 1)
        self.assertIs(self.attempt(), False)

    def test_stale_worker_cannot_record_a_step_of_the_next_generation(self):
        with self.losing_hold(once=True) as stale:
            self.app.call("fence", stale)
            self.expire_leases()
            with self.hold(once=True):
                pass
            forget("job")
            self.assertRaises(LeaseLost, self.app.call, "record_once", stale, "step")
        self.assertIs(self.attempt(), True)

    def test_lost_installation_id_is_replaced(self):
        add()
        self.execute("DELETE FROM leases_installation")
        self.assertEqual([self.attempt(succeeds=False), self.attempt()], [True, False])


class InstallationTest(OperationTestCase):
    def test_step_survives_the_restore_of_a_backup_from_before_the_job(self):
        add()
        backup = shutil.copy(self.db, self.folder / "backup.db")
        self.assertEqual([self.attempt(), self.attempt(db=backup)], [True, False])

    def test_another_lease_database_has_its_own_steps(self):
        other = self.folder / "other.db"
        self.assertEqual([self.attempt(succeeds=False), self.attempt(db=other)], [True, True])
        self.assertEqual(self.app.call("prune", before=0, db=other), 1)
        self.assertIs(self.attempt(), False)


class PruneTest(OperationTestCase):
    def recorded_names(self):
        return sorted(name for (name,) in self.committed("SELECT name FROM leases_operation"))

    @slow
    def test_only_rows_of_work_that_cannot_run_again_are_deleted(self):
        for name in "given up", "cancelled", "waiting", "added again", "forgotten job":
            add(name)
            self.give_up(name)
        cancel("cancelled")
        forget("added again", "forgotten job")
        add("added again")
        self.give_up("added again")
        retry("waiting")
        for name in "done", "forgotten hold":
            self.attempt(name)
        forget("forgotten hold")
        for name in "failed hold", "missing":
            self.attempt(name, succeeds=False)
        self.execute("DELETE FROM lease WHERE resource = 'missing'")

        with mock.patch.object(statements, "LIST_OLD_OPERATIONS", self.with_page_size(2)):
            self.assertEqual(self.app.call("prune", before=0), 4)
        kept = ["added again", "cancelled", "failed hold", "given up", "missing", "waiting"]
        self.assertEqual(self.recorded_names(), kept)
        retry("added again")
        self.assertIs(self.attempt("added again"), False)

    def with_page_size(self, size):
        limit = f"LIMIT {statements.PRUNE_PAGE_SIZE}"
        return statements.LIST_OLD_OPERATIONS.replace(limit, f"LIMIT {size}")

    def test_more_rows_than_one_page_are_deleted(self):
        count = statements.PRUNE_PAGE_SIZE + 1
        with self.hold(once=True) as held, self.app.begin():
            self.app.call("fence", held)
            for number in range(count):
                self.app.call("record_once", held, f"item/{number}")
        self.assertEqual((self.app.call("prune", before=0), self.recorded_names()), (count, []))

    def test_recent_rows_are_kept(self):
        self.attempt("old")
        self.clock.sleep(7200)
        self.attempt("recent")
        self.assertEqual(self.app.call("prune", before=timedelta(days=36500)), 0)
        self.assertEqual(self.app.call("prune", before=timedelta(hours=1)), 1)
        self.assertEqual(self.recorded_names(), ["recent"])

    def test_lease_database_is_neither_created_nor_migrated(self):
        self.assertRaises(FileNotFoundError, self.app.call, "prune", before=0)
        with self.hold():
            pass
        self.assertEqual(self.app.call("prune", before=0), 0)
        self.assertRaisesRegex(Exception, "leases_queue", self.execute, "DELETE FROM leases_queue")

    def test_invalid_age_is_refused(self):
        self.attempt()
        for before, error in (-1, ValueError), (float("nan"), ValueError), ("30d", TypeError):
            self.assertRaises(error, self.app.call, "prune", before=before)
        self.assertEqual(self.recorded_names(), ["job"])
