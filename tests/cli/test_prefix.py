"""The option --prefix of `status`, `log`, `cancel`, `retry` and `forget`."""

import json
import shlex

from leasekit import GiveUp, add, hold, status, work
from tests.support.commands import CommandTest

PREFIX = "é_%*\\/"
DECOYS = "éa%*\\/", "É_%*\\/", "é_%*\\", "xé_%*\\/"  # what a pattern or a collation would match


def give_up(held):
    if held.payload:
        raise GiveUp("broken")


class PrefixTest(CommandTest):
    def setUp(self):
        super().setUp()
        self.address = getattr(self, "url", self.db)
        for prefix in PREFIX, *DECOYS:
            add(f"{prefix}done", db=self.address)
            add(f"{prefix}failed", payload=True, db=self.address)
            add(f"{prefix}waiting", queue="other", db=self.address)
        work(give_up, db=self.address)
        with hold(f"{PREFIX}hold", once=True, db=self.address):
            pass

    def select(self, *argv):
        exit_status, stdout, stderr = self.run_in_process(*argv, "--prefix", PREFIX)
        self.assertEqual(exit_status, 0, stderr)
        return stdout

    def assert_states(self, *expected):
        jobs = status(done=True, db=self.address).jobs
        self.assertEqual([job.state for job in jobs if job.name.startswith(PREFIX)], [*expected])
        decoys = sorted(job.state for job in jobs if not job.name.startswith(PREFIX))
        self.assertEqual(decoys, sorted(["done", "given up", "waiting"] * len(DECOYS)))
        self.assertEqual(status(f"{PREFIX}hold", db=self.address).jobs[0].state, "done")

    def test_status(self):
        with hold(f"{PREFIX}held", db=self.address):
            report = json.loads(self.select("status", "--json"))
        self.assertEqual(
            {state for state, n in report["counts"].items() if n}, {"done", "given up", "waiting"}
        )
        self.assertEqual(sum(report["counts"].values()), 3)
        self.assertEqual(
            [job["name"] for job in report["jobs"]], [f"{PREFIX}waiting", f"{PREFIX}failed"]
        )
        self.assertIn("1 given up", self.on_terminal("status", "--prefix", PREFIX)[1])
        self.assertEqual(self.run_in_process("status", "--check", "--prefix", PREFIX)[0], 1)
        self.assertEqual(self.run_in_process("status", "--check", "--prefix", f"{PREFIX}w")[0], 0)

    def test_command_that_status_suggests_keeps_the_prefix(self):
        add(*(f"{PREFIX}{number:0100}" for number in range(3)), payload=True, db=self.address)
        work(give_up, db=self.address)
        command = shlex.split(self.select("status").splitlines()[-1])
        self.assertIn("--same-reason", command)
        self.run_in_process(*command[1:])
        self.assertEqual(status(db=self.address).counts["given up"], len(DECOYS))

    def test_log(self):
        names = {json.loads(line)["name"] for line in self.select("log", "--json").splitlines()}
        self.assertEqual(names, {PREFIX + name for name in ("done", "failed", "hold")})

    def test_cancel_and_then_retry_which_leaves_cancelled_jobs(self):
        self.select("cancel")
        self.select("retry")
        self.assert_states("done", "cancelled", "cancelled")

    def test_retry(self):
        self.select("retry")
        self.assert_states("done", "waiting", "waiting")

    def test_forget(self):
        self.select("forget", "--before", "1h")
        self.assert_states("done", "waiting", "given up")
        self.select("forget", "--before", "0")
        self.assert_states("waiting", "given up")
        self.select("forget")
        self.assert_states("waiting")

    def test_prefix_is_refused_if_it_is_empty_repeated_or_beside_a_name(self):
        for subcommand in "status", "log", "cancel", "retry", "forget":
            for arguments in (
                ["--prefix", ""],
                ["--prefix", PREFIX] * 2,
                ["--prefix", PREFIX, f"{PREFIX}failed"],
            ):
                with self.subTest(subcommand=subcommand, arguments=arguments):
                    self.assertEqual(self.run_in_process(subcommand, *arguments)[0], 2)
        self.assert_states("done", "waiting", "given up")
