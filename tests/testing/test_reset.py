"""`reset` keeps one test's jobs from reaching the next."""

from leasekit import LeaseLost, add, cancel, connect, hold, status
from leasekit.backends.urls import locate
from leasekit.testing import reset, run_job
from tests.support.queues import QueueTestCase
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only
from tests.support.wal_files import list_files


class ResetTest(QueueTestCase):
    def setUp(self):
        super().setUp()
        self.handle = connect()
        self.addCleanup(self.handle.close)

    @slow
    def test_jobs_in_every_state_run_again_with_new_keys_and_higher_epochs(self):
        def handler(held):
            def call(key):
                calls.append((key, held.epoch))
                if held.payload == "fail":
                    raise OSError

            held.effect("step", call)

        calls = []
        add("done")
        add("unknown", payload="fail")
        self.work(handler, attempts=1)
        with hold("once", once=True) as held:
            handler(held)
        add("waiting", "cancelled")
        cancel("cancelled")

        reset(self.handle)
        self.assertEqual((status().jobs, self.rows("SELECT 1 FROM leases_effect")), ([], []))
        for name in "done", "unknown", "once":
            run_job(handler, name=name, payload="new", db=self.handle)
        self.assertEqual(list(dict(calls).values()), [1, 1, 1, 2, 2, 2])
        self.assertIsNone(status("unknown").jobs[0].details.last_error)

    def test_remaining_holder_loses_its_name_and_its_file(self):
        with self.assertRaises(LeaseLost), hold("name", output=self.file) as old:
            old.output.write_text("old")
            reset(self.handle)
            with hold("name", output=self.file) as new:
                new.output.write_text("new")
        self.assertEqual(self.file.read_text(), "new")

    def test_database_must_be_explicit_and_is_not_created(self):
        reset(self.handle)
        self.assertFalse(locate().exists())
        add("job")
        self.assertRaises(TypeError, reset, None)
        self.assertRaises(ValueError, reset, "")
        self.assertEqual(self.jobs("name"), [("job",)])

    @sqlite_only
    def test_handle_is_closed(self):
        add("job", db=self.handle)
        reset(self.handle)
        self.assertEqual(list_files(self.folder), [self.db.name])
