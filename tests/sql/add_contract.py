"""The tests of `leasekit.sql.add` that run with every driver."""

from contextlib import suppress

from leasekit import JobConflict, add, cancel, forget, result

HOSTILE = "ключ '); DROP TABLE item; -- %s %(queue)s {now} :queue ? \\"


class AddContract:
    """What every driver must do. It is part of `test_contract.ContractTest`."""

    def added(self):
        return [name for (name,) in self.committed("SELECT name FROM leases_queue ORDER BY number")]

    def test_job_is_added_only_when_the_transaction_commits(self):
        add(db=self.app_address)
        for names in ["a"], ["c", "b"]:
            before = self.added()
            with suppress(InterruptedError), self.app.begin():
                self.app.call("add", *names)
                raise InterruptedError
            with self.app.begin():
                self.assertEqual(self.app.call("add", *names), len(names))
                self.assertEqual(self.added(), before)
        self.assertEqual(self.added(), ["a", "c", "b"])

    def test_worker_runs_the_added_jobs_with_their_options(self):
        def echo(held):
            order.append(held.name)
            return held.payload

        order = []
        add(db=self.app_address)
        with self.app.begin():
            self.app.call("add", "plain", queue=HOSTILE)
            self.app.call("add", HOSTILE, payload=[HOSTILE], queue=HOSTILE, priority=2**31 - 1)
            self.app.call("add", "delayed", delay=40 * 86400)
        self.work(echo, queue=HOSTILE, db=self.app_address)
        self.assertEqual(order, [HOSTILE, "plain"])
        self.assertEqual([result(name, db=self.app_address) for name in order], [[HOSTILE], None])
        delays = self.committed("SELECT due - ready_at FROM leases_queue WHERE name = 'delayed'")
        self.assertEqual(delays, [(40 * 86400_000,)])

    def test_forget_erases_the_payloads_of_a_connection_without_secure_delete(self):
        if self.app_address != self.app_file:
            self.skipTest("it requires SQLite")
        add(db=self.app_address)
        with self.app.begin():
            self.app.execute("PRAGMA secure_delete = OFF")  # the default, except on Debian
            self.app.call("add", *"abcde", payload="diagnosis " * 100)  # which splits a page
            self.app.call("add", *"vwxyz", payload="remaining " * 100)
        for name in "abcde":
            cancel(name, db=self.app_address)
        forget(*"abcde", db=self.app_address)
        self.assertEqual(self.app_file.read_bytes().count(b"diagnosis"), 0)

    def test_conflict_adds_nothing_and_leaves_the_transaction_usable(self):
        add("old", payload={"x": 1, "y": 2}, db=self.app_address)
        with self.app.begin():
            self.app.insert("before")
            self.assertRaises(JobConflict, self.app.call, "add", "new", "old")
            self.assertRaises(JobConflict, self.app.call, "add", "old", queue="other")
            self.assertEqual(self.app.call("add", "old", "next", payload={"y": 2, "x": 1}), 1)
            self.app.insert("after")
        self.assertEqual((self.added(), self.items()), (["old", "next"], ["after", "before"]))

    def test_missing_queue_is_reported_and_not_created(self):
        with self.app.begin():
            self.app.insert("before")
            self.assertRaisesRegex(ValueError, "no job queue", self.app.call, "add", "job")
        self.assertEqual(self.items(), ["before"])
        self.assertRaisesRegex(Exception, "leases_queue", self.added)

    def test_add_is_refused_in_autocommit_mode(self):
        add(db=self.app_address)
        app = self.connect_in_autocommit_mode()
        self.assertRaisesRegex(ValueError, "autocommit", app.call, "add", "job")
        self.assertEqual(self.added(), [])
