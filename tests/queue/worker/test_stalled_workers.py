"""A queue worker resumes after its job was given up or taken over."""

import os
import signal
import unittest
from collections import namedtuple
from contextlib import contextmanager
from functools import partial
from unittest import mock

from leasekit import add, cancel, forget, history, hold, retry
from leasekit.holds.files.publish import StagedFile
from leasekit.holds.renewal import RenewalScheduler
from leasekit.records.jobs.store import JobStore
from leases import OutcomeUnknown
from tests.cli.support import WAIT_FOR_GO, QueueCommandTestCase
from tests.support.holds import TIMEOUT_SECONDS, run_empty_block, write_output
from tests.support.queues import QueueTestCase
from tests.support.slow import slow

WorkerExit = namedtuple("WorkerExit", ["status", "errors"])


class StalledWorkerTest(QueueTestCase):
    def stall_until_given_up(self, name):
        self.clock.sleep(3600)
        self.assertEqual(self.work(mock.Mock(), attempts=1), [name])

    def work_on(self, name, during=lambda: None):
        """Run one job that writes its output and calls `during`. Return the last log message."""

        def handler(held):
            write_output(held, "late")
            during()

        add(name)
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.work(handler, attempts=1, ttl=600, output=self.folder / "{name}.md")
        return logs.output[-1]

    def test_stall_in_the_handler_still_completes_and_publishes(self):
        self.assertIn(
            "is now done", self.work_on("report", lambda: self.stall_until_given_up("report"))
        )
        self.assertEqual(self.jobs("state, reason"), [("done", None)])
        self.assertEqual(self.file.read_text(), "late")

    def test_stall_after_publishing_still_completes(self):
        def publish_and_stall(output, publish=StagedFile.publish):
            publish(output)
            self.stall_until_given_up("report")

        with mock.patch.object(StagedFile, "publish", publish_and_stall):
            self.work_on("report")
        self.assertEqual((self.jobs("state"), self.file.read_text()), ([("done",)], "late"))

    @contextmanager
    def stalling_before_job_is_read(self):
        """Let the first attempt's lease expire, and claim it again as the renewal thread does."""
        clients = []

        def note_clients(scheduler, *added, add=RenewalScheduler.add):
            for client in added:
                if (client.lease.resource, client.initial_epoch) == ("report", 1):
                    clients.append(client)
            add(scheduler, *added)

        def stall_and_update(store, *arguments, update=JobStore.update, **options):
            while clients:
                self.clock.sleep(3600)
                clients.pop().confirm()
            return update(store, *arguments, **options)

        with (
            mock.patch.object(RenewalScheduler, "add", note_clients),
            mock.patch.object(JobStore, "update", stall_and_update),
        ):
            yield
        self.assertEqual(clients, [])

    def test_second_stall_before_publishing_still_completes(self):
        with self.stalling_before_job_is_read():
            self.work_on("report", lambda: self.stall_until_given_up("report"))
        self.assertEqual(self.jobs("state, reason"), [("done", None)])
        self.assertEqual(self.file.read_text(), "late")

    @unittest.skipUnless(os.name == "posix", "it requires symbolic links")
    def test_stall_while_a_linked_output_is_set_up_does_not_requeue_the_job(self):
        self.file.symlink_to(self.folder / "target")
        add("report")
        with self.stalling_before_job_is_read():
            self.work(partial(write_output, text="new"), ttl=600, output=self.folder / "{name}.md")
        self.assertEqual([each.event for each in history("report")], ["started", "succeeded"])

    @unittest.skipUnless(os.name == "posix", "it requires symbolic links")
    def test_stalled_setup_does_not_hide_the_linked_output_of_a_successor_from_cancel(self):
        self.file.symlink_to(self.folder / "target")
        options, seen = {"ttl": 600, "output": self.folder / "{name}.md"}, {}

        def update_after_takeover(*arguments, update=JobStore.update):
            def successor(held):
                seen["update"] = update(*arguments)
                cancel("report")
                seen["is staged"] = held.output.parent.exists()

            self.clock.sleep(3600)
            with mock.patch.object(JobStore, "update", update):
                self.work(successor, **options)
            return seen["update"]

        add("report")
        with mock.patch.object(JobStore, "update", update_after_takeover):
            self.work(self.fail, **options)
        self.assertFalse(seen["is staged"])

    def test_retry_during_the_stall_keeps_the_finished_work(self):
        runs = 0

        def stall_and_retry():
            nonlocal runs
            runs += 1
            if runs == 1:
                self.stall_until_given_up("report")
                retry(all=True)

        self.work_on("report", stall_and_retry)
        self.assertEqual(runs, 1)
        self.assertEqual(self.jobs("state"), [("done",)])

    def test_cancel_just_before_the_rename_publishes_nothing(self):
        def stall_and_publish(output, publish=StagedFile.publish):
            self.stall_until_given_up("report")
            cancel("report")
            publish(output)

        with mock.patch.object(StagedFile, "publish", stall_and_publish):
            self.work_on("report")
        self.assertEqual((self.jobs("state"), self.file.exists()), ([("cancelled",)], False))

    def test_forgotten_job_publishes_nothing(self):
        def stall_and_forget():
            self.stall_until_given_up("report")
            forget("report")

        log = self.work_on("report", stall_and_forget)
        self.assertIn("lost", log)
        self.assertEqual((self.jobs(), self.file.exists()), ([], False))

    def test_old_attempt_does_not_publish_for_a_new_job_of_the_same_name(self):
        def stall_and_replace():
            self.stall_until_given_up("report")
            forget("report")
            add("report", queue="other")

        self.work_on("report", stall_and_replace)
        self.assertFalse(self.file.exists())

    def test_old_attempt_does_not_complete_a_new_job_of_the_same_name(self):
        epochs = []

        def handler(held):
            epochs.append(held.epoch)
            if len(epochs) == 1:
                self.stall_until_given_up("a")
                forget("a")
                add("a")

        add("a")
        self.work(handler, attempts=1, ttl=600)
        self.assertEqual((epochs, self.jobs()), ([1, 2], [("a", "done", 1)]))

    def test_both_workers_log_a_takeover(self):
        def handler(held):
            self.clock.sleep(3600)
            self.work(lambda held: None)

        add("a")
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.work(handler, ttl=600)
        takeover, loss = logs.output
        self.assertRegex(takeover, f"'a' was taken over from .*:{os.getpid()}")
        self.assertIn("lost the lease on 'a'", loss)

    def test_loss_is_logged_during_shutdown(self):
        interrupt = mock.patch.object(JobStore, "complete_and_claim", side_effect=KeyboardInterrupt)
        self.addCleanup(interrupt.stop)

        def handler(held):
            self.clock.sleep(3600)
            self.work(mock.Mock())
            interrupt.start()

        add("a")
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.assertRaises(KeyboardInterrupt, self.work, handler, ttl=600)
        self.assertIn("lost the lease on 'a'", logs.output[-1])

    def test_loss_before_the_handler_starts_is_logged(self):
        def stall(*_):
            self.clock.sleep(3600)
            self.work(mock.Mock())
            return str(self.file)

        with mock.patch("leasekit.queue.worker.output_pattern.OutputPattern.prepare_path", stall):
            self.assertIn("lost the lease on 'report'", self.work_on("report"))

    def test_lost_commit_reply_is_not_logged_as_a_lost_job(self):
        errors = [OutcomeUnknown("the reply was lost")]

        def lose_reply(
            store, succeeded, *arguments, original=JobStore.complete_and_claim, **options
        ):
            result = original(store, succeeded, *arguments, **options)
            if succeeded and errors:
                raise errors.pop()
            return result

        add("a", "b")
        with (
            mock.patch.object(JobStore, "complete_and_claim", lose_reply),
            self.assertNoLogs("leasekit", "WARNING"),
        ):
            self.work(lambda held: None)
        self.assertEqual((errors, self.jobs("state")), ([], [("done",)] * 2))

    def test_loss_to_a_hold_is_logged(self):
        def handler(held):
            self.clock.sleep(3600)
            run_empty_block(hold("a", once=True))

        add("a")
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.work(handler, ttl=600)
        _takeover, loss = logs.output
        self.assertIn("lost the lease on 'a'", loss)

    def test_failure_after_a_hold_has_completed_the_job_is_rejected(self):
        def handler(held):
            self.clock.sleep(3600)
            run_empty_block(hold("a", once=True))
            self.work(self.fail)  # which only marks the job as done
            raise ValueError("late")

        add("a")
        self.work(handler, ttl=600)
        self.assertEqual((self.jobs("state"), history("a")[-1].event), ([("done",)], "rejected"))

    def test_stall_without_a_rival_logs_nothing(self):
        add("a", "b")
        with self.assertNoLogs("leasekit", "WARNING"):
            self.work(lambda held: self.clock.sleep(3600), ttl=600)
        self.assertEqual(self.jobs("state"), [("done",)] * 2)


@slow
@unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
class StoppedProcessTest(QueueCommandTestCase):
    def stall(self, *options):
        """Stop one worker while another runs; return the status and errors of both."""
        self.run_in_process("add", "a")
        command = f'echo first > "${{LEASE_OUTPUT:-/dev/null}}"; {WAIT_FOR_GO}'
        first = self.start_worker("--ttl", "1", *options, command=command)
        self.suspend(first)
        (self.folder / "go").write_text("0\n")
        second_status, _, second_errors = self.leases("work", *options, "true")
        first.send_signal(signal.SIGCONT)
        _, first_errors = first.communicate(timeout=TIMEOUT_SECONDS)
        return WorkerExit(first.returncode, first_errors), WorkerExit(second_status, second_errors)

    def test_state_and_file_agree_after_the_job_was_given_up(self):
        first, second = self.stall("--attempts", "1", "--output", "{name}.md")
        self.assertEqual((first.status, second.status), (0, 123))
        self.assertEqual((self.jobs(), self.wait_for_text("a.md")), ([("a", "done", 1)], "first\n"))

    def test_both_workers_report_a_takeover(self):
        first, second = self.stall()
        self.assertIn("lost the lease on 'a'", first.errors)
        self.assertIn("'a' was taken over", second.errors)
        self.assertEqual(self.jobs(), [("a", "done", 2)])
