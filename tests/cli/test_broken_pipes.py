"""`leases work` stops when its commands fail because nothing reads their output."""

import os
import shlex
import unittest

from leasekit import add, status
from tests.support.commands import LEASES, TIMEOUT_SECONDS, CommandTest
from tests.support.slow import slow


@slow
@unittest.skipUnless(os.name == "posix", "requires a POSIX system")
class BrokenPipeTest(CommandTest):
    def work(self, names, script, *options, closed=("stdout",)):
        """Return a worker's exit status and messages, and the first letter of each job's state."""
        add(*names, db=self.db)
        reader, writer = os.pipe()
        os.close(reader)
        argv = "work", "--attempts", "1", *options, "--", "sh", "-c", script
        worker = self.start(*argv, **dict.fromkeys(closed, writer))
        os.close(writer)
        stderr = worker.communicate(timeout=TIMEOUT_SECONDS)[1]
        states = {job.name: job.state[0] for job in status(done=True, db=self.db).jobs}
        return worker.returncode, "".join(map(states.get, names)), stderr

    def test_worker_stops_after_three_jobs_and_lets_the_running_one_end(self):
        script = f"""
        [ "$LEASE_NAME" = a ] || {{ echo; exit; }}
        until {shlex.join(LEASES)} status | grep -q ' [3-5] given up'; do sleep 0.02; done
        """
        exit_status, states, stderr = self.work("abcdef", script, "-j", "2", "--forever")
        self.assertEqual((exit_status, states), (141, "dgggww"))
        self.assertIn("standard output has no reader", stderr)

    def test_standard_error_counts_too(self):
        self.assertEqual(self.work("abcd", "echo >&2", closed=["stderr"])[:2], (141, "gggw"))

    def test_any_other_ending_restarts_the_count(self):
        script = 'case "$LEASE_NAME" in c) ;; f) exit 1;; *) echo;; esac'
        self.assertEqual(self.work("abcdefgh", script)[:2], (123, "ggdggggg"))

    def test_one_job_cannot_stop_the_worker(self):
        script = f"[ $LEASE_EPOCH -gt 3 ] || {{ {shlex.join(LEASES)} retry a; exit 141; }}"
        self.assertEqual(self.work("a", script, "--attempts", "4")[:2], (0, "d"))

    def test_own_pipeline_of_a_command_does_not_stop_the_worker(self):
        for names, options, closed in (
            ("abcd", (), ()),
            ("efgh", ("--log-dir", "logs"), ("stdout", "stderr")),
            ("ijkl", ("--output", "{name}.txt", "--stdout"), ("stdout",)),
        ):
            outcome = self.work(names, "exit 141", *options, closed=closed)
            self.assertEqual(outcome[:2], (123, "gggg"), options)
