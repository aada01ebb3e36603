"""The replay rule in a script that calls `leases effect`."""

import json
import shlex

from tests.cli.effects import EFFECT, EffectCommandTestCase
from tests.support.commands import patched_leases
from tests.support.slow import slow

# It does not wait for parallel branches, and adds a line to "reads" whenever it reads all steps.
PATCH = """
from leasekit.cli.process import command_rule
command_rule.DEFAULT_WAIT_SECONDS = 0
read = command_rule.store.read_bound_steps
def read_and_count(*arguments):
    with open("reads", "a") as file:
        file.write("read\\n")
    return read(*arguments)
command_rule.store.read_bound_steps = read_and_count
"""
HASTY_EFFECT = shlex.join([*patched_leases(PATCH), "effect"])


def act(step, *options, effect=HASTY_EFFECT):
    return f"{effect} {step} {' '.join(options)} -- sh -c 'echo {step} >> calls'"


def around(script, *options):
    return f"{HASTY_EFFECT} outer {' '.join(options)} -- sh -c {shlex.quote(script)}"


@slow
class ScriptTest(EffectCommandTestCase):
    def attempt(self, *commands, options=()):
        """Return the state of the job after a script that ignores failures."""
        self.run_in_process("add", "job")
        self.run_in_process("retry", "job")
        self.work("\n".join([*commands, "true"]), *options)
        return self.jobs()[0]["state"]

    def fail_after(self, *commands):
        self.attempt(*commands, "exit 1")

    def assert_stops(self, *commands, skipped, options=()):
        before = self.calls()
        self.assertEqual(self.attempt(*commands, options=options), "given up")
        (job,) = json.loads(self.run_in_process("status", "job", "--json")[1])["jobs"]
        self.assertRegex(job["reason"], f"^replay required.*'{skipped}'.*--allow-skipping")
        self.assertEqual(
            [each["step"] for each in job["details"]["steps"] if "skipped" in each], [skipped]
        )
        self.assertEqual(self.calls(), before)

    def assert_finishes(self, *commands, calls):
        self.assertEqual((self.attempt(*commands), self.calls()), ("done", calls.split()))

    def test_new_step_gives_the_job_up_even_if_the_script_catches_up(self):
        self.fail_after(act("a"))
        self.assert_stops(act("b"), act("a"), act("c"), skipped="a")
        self.assert_finishes(act("b", "--allow-skipping"), act("c"), calls="a b c")

    def test_script_with_a_step_does_not_succeed_without_the_earlier_ones(self):
        self.fail_after(act("a"), act("b"))
        self.assert_stops(act("a"), skipped="b")
        self.assert_finishes(calls="a b")

    def test_hold_publishes_nothing_and_names_the_opt_out(self):
        self.run_once(f"{act('a')}; false")
        status, _, stderr = self.run_once(
            f"{act('b')} 2> /dev/null; date", "--output", "out", "--stdout"
        )
        self.assertEqual((status, self.calls()), (125, ["a"]))
        self.assertIn("--allow-skipping", stderr)
        self.assertFalse((self.folder / "out").exists())

    def test_steps_that_allow_skipping_are_not_required(self):
        self.fail_after(act("a", "--allow-skipping"))
        self.assert_finishes(act("summary"), calls="a summary")

    def test_retry_reads_all_steps_once(self):
        self.fail_after(act("a"), around(act("b"), "--repeat"))
        self.assert_finishes(around("", "--repeat"), *map(act, "acd"), calls="a b c d")
        self.assertEqual((self.folder / "reads").read_text(), "read\n")

    def test_repeatable_command_that_skips_its_step_is_not_recorded(self):
        self.fail_after(around(f"{act('a')}; false", "--repeat"))
        for _ in range(2):
            self.assert_stops(around("true", "--repeat"), act("b"), skipped="a")
        self.assert_finishes(around(act("a"), "--repeat"), act("b"), calls="a b")

    def test_resumed_command_that_skips_its_step_does_not_stand_for_it(self):
        self.fail_after(around(f"{act('a')}; false"))
        self.run_in_process("resolve", "job", "outer", "--attempt", "1", "--again")
        for _ in range(2):
            self.assert_stops(around("true"), act("b"), skipped="a")

    def test_new_step_waits_for_a_parallel_branch(self):
        self.fail_after(act("a"))
        is_waiting = 'test -e "${LEASE_CONTEXT#*,*,}/held-back"'
        branch = f"(until {is_waiting}; do sleep 0.05; done; {act('a')}) &"
        self.assert_finishes(branch, act("b", effect=EFFECT), "wait", calls="a b")

    def test_limit_ends_the_wait_and_gives_the_job_up(self):
        self.fail_after(act("a"))
        self.assert_stops(act("b", effect=EFFECT), skipped="a", options=["--limit", "4"])

    def test_shutdown_ends_the_wait_and_requeues_the_job_with_the_reason(self):
        self.fail_after(act("a"))
        self.run_in_process("retry", "job")
        is_waiting = 'test -e "${LEASE_CONTEXT#*,*,}/held-back"'
        branch = f"(until {is_waiting}; do sleep 0.05; done; kill $PPID) &"
        self.leases("work", "sh", "-c", f"{branch} {act('b', effect=EFFECT)}")
        (job,) = self.jobs()
        self.assertEqual((job["state"], self.calls()), ("waiting", ["a"]))
        self.assertIn("replay required", job["reason"])
