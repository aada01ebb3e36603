"""What each release has stored opens whole, and its jobs finish without repeating a step."""

import json
import os
import sqlite3
import unittest
from contextlib import closing

import leasekit
import leasekit.testing
from leases import FencedSink, Lease, LeaseTable, reconcile
from tests.project.documentation import requires_leasekit_sql
from tests.records import old_programs
from tests.records.support import DUMPS, DumpTestCase, SchemaTestCase, hash_path
from tests.support.slow import slow


def list_definitions(path):
    with closing(sqlite3.connect(path)) as connection:
        statements = connection.execute("SELECT sql FROM sqlite_master WHERE sql > '' ORDER BY 1")
        return [sql.rstrip() for (sql,) in statements]


class LeaseFormatTest(SchemaTestCase):
    def test_first_release_keeps_its_rows_and_tables(self):
        self.restore(DUMPS / "f1da54a")
        before = list_definitions(self.db)
        with LeaseTable(self.db) as table, FencedSink(self.db) as sink:
            self.assertIsNone(table.claim("done", "C", now=99, ttl=10))
            self.assertEqual(table.claim("open", "B", now=10, ttl=10), Lease("open", "B", 2, 20))
            self.assertEqual(sink.write("open", 2, "whole"), "written")
            self.assertEqual(sink.write("done", 1, "old"), "stale")
            self.assertEqual(reconcile(table, sink), [])
        self.assertEqual(self.dump()["lease"][0], ("done", "B", 2, 20, "new"))
        self.assertEqual(self.dump()["sink"][0], ("done", 2, 2, 0, "new"))
        self.assertEqual(list_definitions(self.db), before)

    def test_new_database_has_the_same_tables(self):
        self.restore(DUMPS / "f1da54a")
        with LeaseTable(self.folder / "new.db"), FencedSink(self.folder / "new.db"):
            pass
        self.assertEqual(list_definitions(self.folder / "new.db"), list_definitions(self.db))


@unittest.skipUnless(os.name == "posix", "edit requires POSIX")
class EditCopyTest(SchemaTestCase):
    def test_copy_is_published(self):
        file = self.folder / "plan.md"
        for name, text in json.loads((DUMPS / "0.7.0/edit.json").read_text()).items():
            path = self.folder / name.replace("HASH", hash_path(file))
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        self.assert_succeeds("edit", "plan.md", "--end", "draft.md")
        self.assertEqual(file.read_text(), "one\ntwo\nthree\nfour\n")
        self.assertEqual(list(self.folder.glob("*draft*")), [])


@slow
class DumpTest(DumpTestCase):
    def test_jobs_keep_their_states_and_run_in_their_order(self):
        def handle(held):
            old_programs.act(held.name, held.attempt)
            held.output.touch()

        for subtest in self.each_dump(
            "9fd2f36", "0.7.0", "0.12.0", "0.13.0", "0.14.0", "0.27.0", "0.28.0", "0.29.0"
        ):
            with subtest:
                states = {
                    "given up": ("given up", 1),
                    "cancelled": ("cancelled", 0),
                    "backoff": ("free again", 1),
                    "dead": ("free again", 1),
                    "z waiting": ("waiting", 0),
                    "a waiting é": ("waiting", 0),
                }
                self.assertEqual(self.list_states("default"), states)
                self.assertIn("broken", leasekit.status("given up").jobs[0].reason)
                leasekit.add("new")
                leasekit.work(handle, output="{name}.txt")
                runs = [("z waiting", 1), ("a waiting é", 1), ("backoff", 2), ("new", 1)]
                # The first release of the queue delays a job as soon as it claims it.
                runs.insert(3 if self.release == "9fd2f36" else 0, ("dead", 2))
                self.assertEqual(old_programs.calls, runs)
                self.assertIsNone(leasekit.result("done"))
                with self.assertRaises(leasekit.Done), leasekit.hold("once"):
                    self.fail("the name is done")
                self.assert_succeeds("check")

    def test_payloads_results_and_priorities_stay(self):
        for subtest in self.each_dump("0.12.0", "0.13.0", "0.14.0", "0.27.0", "0.28.0", "0.29.0"):
            with subtest:
                self.assertEqual(leasekit.result("echo"), {"text": "é"})
                self.assertEqual(leasekit.add("echo", payload={"text": "é"}, queue="payloads"), 0)
                self.assertEqual(leasekit.add("forgotten", payload=3, queue="payloads"), 1)
                calls = self.finish(lambda held: old_programs.act(held.payload), "payloads")
                self.assertEqual(calls, [(2,), ([1, None],), (3,)])

    def test_attempts_without_an_outcome_keep_their_count(self):
        def handle(held):
            old_programs.act(held.name, held.attempt)

        for _ in self.each_dump("0.27.0", "0.28.0", "0.29.0"):
            self.assertRegex(leasekit.status("uncounted").jobs[0].owner, r"^host:\d+$")
            self.assertEqual(leasekit.status("crashed").jobs[0].reason, "its worker died")
            self.finish(handle, "uncounted")
            self.assertEqual(self.finish(handle, "crashed"), [("uncounted", 1), ("crashed", 3)])

    @requires_leasekit_sql
    def test_recorded_operations_are_not_repeated(self):
        for subtest in self.each_dump("0.13.0", "0.27.0", "0.28.0", "0.29.0"):
            with subtest:
                leasekit.add("new", queue="operations")
                self.assertEqual(self.finish(old_programs.pay, "operations"), [("new", "payment")])

    def test_effects_are_not_repeated(self):
        for subtest in self.each_dump("0.14.0", "0.15.0", "0.20.0", "0.27.0", "0.28.0", "0.29.0"):
            with subtest:
                self.assertEqual(self.list_states("effects")["unknown"], ("unknown", 1))
                leasekit.resolve("unknown", "mail", attempt=1, done="looked up")
                calls = self.finish(old_programs.send_mail, "effects")
                self.assertEqual(calls, [("waiting", "mail")])
                results = {name: [name, "mail"] for name in ("sent", "failed", "running")}
                results |= {"unknown": "looked up", "resolved": "found"}
                self.assertEqual({name: leasekit.result(name) for name in results}, results)

    def test_tasks_keep_their_steps_hooks_and_schedules(self):
        for _ in self.each_dump("0.28.0", "0.29.0"):
            tasks, _deposit = old_programs.define_tasks()
            with self.assertLogs("leasekit"):  # the takeover
                self.assertEqual(tasks.work(), [])
            leasekit.testing.reset(self.address)  # closes the connections
            hook = "notify", "given up", {"account": "ada", "amount": -1}
            self.assertCountEqual(old_programs.calls, [hook, ("pay", 2), ("sweep",)])

    def test_lists_show_the_times_that_a_tasks_job_has_stored(self):
        for _ in self.each_dump("0.28.0"):
            finished = [(job.task, job.state) for job in leasekit.list_jobs() if job.finished_at]
            self.assertIn(("deposit", "given up"), finished)
            self.assertLessEqual({state for _, state in finished}, {"done", "given up"})
            self.assertEqual((leasekit.list_workers(), leasekit.list_schedules()), ([], []))

    def test_child_is_not_added_again_and_absorbed_jobs_share_a_run(self):
        for _ in self.each_dump("0.29.0"):
            tasks, *_ = old_programs.define_family()
            with self.assertLogs("leasekit"):  # the takeovers
                self.assertEqual(tasks.work(), [])
            results = [leasekit.result(job.name) for job in leasekit.list_jobs(task="reindex")]
            parents = [job.parent for job in leasekit.list_jobs(task="resize")]
            leasekit.testing.reset(self.address)  # closes the connections
            calls = ("resize", 1), ("resize", 2), ("reindex", 7)
            self.assertCountEqual(old_programs.calls, calls)
            self.assertEqual((results, parents), ([["reindex", 7]] * 3, ["parent"] * 2))

    def test_worker_schedule_and_progress_are_listed(self):
        for _ in self.each_dump("0.29.0"):
            worker = next(each for each in leasekit.list_workers() if "parents" in each.queues)
            self.assertEqual((worker.state, worker.version), ("lost", "0.29.0"))
            (schedule,) = leasekit.list_schedules()
            self.assertEqual(schedule[:3], ("sweep", "schedule", "every 1m"))
            self.assertEqual(leasekit.status("parent").jobs[0].progress, (1, 2, "resized é"))

    def test_history_stays(self):
        for subtest in self.each_dump("0.15.0", "0.20.0", "0.27.0", "0.28.0", "0.29.0"):
            with subtest:
                stored = self.query("SELECT name, epoch, kind FROM leases_event ORDER BY number")
                events = leasekit.history()
                self.assertEqual([(each.name, each.epoch, each.event) for each in events], stored)
                failure = next(e for e in events if (e.name, e.event) == ("failed", "failed"))
                self.assertEqual(failure.detail, "RuntimeError: broken")
                self.assertEqual(bool(failure.traceback), self.release != "0.15.0")
                self.assertEqual(leasekit.retention().max_events == 5000, self.release != "0.20.0")

    def test_tools_replay_their_refusals_and_results(self):
        for subtest in self.each_dump("0.21.0", "0.22.0", "0.27.0", "0.28.0", "0.29.0"):
            with subtest:
                self.assertEqual(self.finish(old_programs.call_tool, "tools"), [])
                self.assertEqual(leasekit.result("tool"), ["no", "sent"])
                if self.release != "0.21.0":
                    self.assertEqual(leasekit.result("typed"), ["no", "Letter(lines=['sent'])"])

    def test_tools_still_compare_their_arguments(self):
        for subtest in self.each_dump("0.21.0", "0.27.0", "0.28.0", "0.29.0"):
            with subtest:
                leasekit.retry("tool")
                leasekit.work(lambda held: old_programs.call_tool(held, ["other"]), queue="tools")
                self.assertRegex(
                    leasekit.status("tool").jobs[0].reason, "^conflicting argument 'body'"
                )
                self.assertEqual(old_programs.calls, [])

    def test_retry_must_stay_on_the_marked_path(self):
        def take_other_path(held):
            held.require_replay(wait=0)
            old_programs.take_path(held, ["mail", "voucher"])

        for subtest in self.each_dump("0.23.0", "0.27.0", "0.28.0", "0.29.0"):
            with subtest:
                leasekit.retry("marked")
                self.assertEqual(leasekit.work(take_other_path, queue="marks"), ["marked"])
                self.assertEqual(self.finish(old_programs.take_path, "marks"), [])
