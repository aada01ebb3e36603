"""`leases effect` and `leases resolve`, and what the other subcommands say about effects."""

import os
import shlex
import signal
import sys

from leasekit.backends.urls import DB_VARIABLE
from tests.cli.effects import EFFECT, EffectCommandTestCase
from tests.support.commands import LEASES, TIMEOUT_SECONDS, patched_leases
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only

SEND = "sh -c 'echo $LEASE_KEY >> calls; echo receipt'"
SEND_AND_FAIL = "sh -c 'echo $LEASE_KEY >> calls; echo partial; exit 3'"


@slow
class EffectCommandTest(EffectCommandTestCase):
    def test_output_is_replayed_byte_for_byte(self):
        content = bytes(range(256)) * 500 + "é\r\n".encode()  # more than a pipe holds
        (self.folder / "content").write_bytes(content)
        send = "sh -c 'echo $LEASE_KEY >> calls; cat content'"
        for name in "first", "replayed":
            self.assertEqual(self.run_once(f"{EFFECT} mail {send} > {name}; exit 9"), (9, "", ""))
            self.assertEqual((self.folder / name).read_bytes(), content)
        self.assertRegex(" ".join(self.calls()), r"\A[0-9a-f]{32}\Z")

    def test_failure_leaves_the_outcome_unknown(self):
        self.assertEqual(self.run_once(f"{EFFECT} mail {SEND_AND_FAIL}")[:2], (3, "partial\n"))
        status, stdout, stderr = self.run_once(
            f"{EFFECT} mail {SEND}; echo $?", "--output=out", "--stdout"
        )
        self.assertEqual((status, stdout, (self.folder / "out").exists()), (77, "", False))
        self.assertIn(*self.calls(), stderr)
        self.assertEqual(self.run_once(f"{EFFECT} mail {SEND}")[0], 77)
        self.assertEqual(self.run_once(f"{EFFECT} mail --repeat -- {SEND}"), (0, "receipt\n", ""))
        self.assertEqual(self.calls(), self.calls()[:1] * 2)

    def test_command_that_cannot_start_leaves_no_intent(self):
        script = f"{EFFECT} mail ./missing; echo $?; {EFFECT} mail {SEND}"
        self.assertEqual(self.run_once(script)[:2], (0, "127\nreceipt\n"))

    def test_output_that_is_too_large_causes_no_second_call(self):
        script = f"{EFFECT} mail sh -c 'echo x >> calls; yes | head -c 3000000'"
        for _ in range(2):
            status, stdout, _ = self.run_once(f"{script}; echo $?; {script}")
            self.assertEqual((status, stdout), (2, "65\n"))
        self.assertEqual(self.calls(), ["x"])

    def test_only_a_missing_result_makes_status_65_final(self):
        self.run_in_process("add", "large")
        self.work(f"{EFFECT} mail sh -c 'echo ch_47; yes | head -c 3000000'", "--attempts=2")
        self.run_in_process("add", "other")
        self.work("exit 65", "--attempts=2")
        large, other = self.jobs()
        self.assertEqual((large["attempts"], other["attempts"]), (1, 2))
        self.assertIn("ch_47", large["reason"])

    def test_step_cannot_be_reused_within_an_attempt(self):
        self.environment["TMPDIR"] = str(self.folder)
        script = f"{EFFECT} mail {SEND} && {EFFECT} mail {SEND}"
        for _ in range(2):  # after a call, and after a replay
            self.assertEqual(self.run_once(script)[:2], (2, "receipt\n"))
        status, _, stderr = self.run_once(
            f"{EFFECT} nested {EFFECT} nested --repeat {SEND}", name="b"
        )
        self.assertEqual((status, len(self.calls())), (2, 1))
        self.assertIn("already used", stderr)
        self.assertEqual(list(self.folder.glob(".leases-*")), [])

    def test_background_process_does_not_delay_the_result(self):
        script = f"{EFFECT} mail sh -c 'sleep 300 & echo $! > pid; echo receipt'; kill $(cat pid)"
        self.assertEqual(self.run_once(script)[:2], (0, "receipt\n"))

    def test_many_inherited_descriptors(self):
        program = """
import os, resource
from leasekit import __main__
resource.setrlimit(resource.RLIMIT_NOFILE, (2048, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
while os.dup(0) < 1024:  # the limit of select()
    pass
__main__.main(["effect", "mail", "echo", "receipt"])"""
        script = shlex.join([sys.executable, "-c", program])
        self.assertEqual(self.run_once(script), (0, "receipt\n", ""))

    def test_command_that_survives_sigterm_has_its_result_recorded(self):
        script = "trap 'echo receipt; exit 0' TERM; echo $PPID > pid; while :; do sleep 0.1; done"
        send = shlex.join(["sh", "-c", script])
        process = self.start("run", "job", "--once", "sh", "-c", f"{EFFECT} mail {send}; exit 9")
        os.kill(int(self.wait_for_text("pid")), signal.SIGTERM)
        self.assertEqual(process.communicate(timeout=TIMEOUT_SECONDS)[0], "receipt\n")
        self.assertEqual(self.run_once(f"{EFFECT} mail false"), (0, "receipt\n", ""))

    def test_signal_before_the_command_starts_leaves_no_intent(self):
        program = """
import signal, sys
from leasekit import __main__
from leasekit.records.steps import store
def begin(session, call, begin=store.begin):
    signal.raise_signal(signal.SIGTERM)
    return begin(session, call)
store.begin = begin
__main__.main(["effect", "mail", "echo", "ran"])"""
        script = f"{shlex.join([sys.executable, '-c', program])}; echo $?; {EFFECT} mail {SEND}"
        self.assertEqual(self.run_once(script)[:2], (0, "143\nreceipt\n"))

    def test_attempt_that_has_ended_cannot_start_a_command(self):
        self.run_once("export -p > variables; exit 1")
        script = f". ./variables; {EFFECT} mail {SEND}"
        self.environment["TMPDIR"] = str(self.folder)
        self.assertEqual((self.leases(script, program=("sh", "-c"))[0], self.calls()), (76, []))

    def test_command_of_a_forgotten_job_cannot_start_a_command(self):
        self.environment["TMPDIR"] = str(self.folder)
        self.run_in_process("add", "job")
        kill_worker = "export -p > variables; kill -9 $PPID"
        self.leases("work", "--attempts", "1", "--ttl", "0.1", "sh", "-c", kill_worker)
        self.assertEqual(self.work("true")[0], 123)
        self.run_in_process("forget", "job")
        script = f". ./variables; {EFFECT} mail {SEND}"
        self.assertEqual((self.leases(script, program=("sh", "-c"))[0], self.calls()), (76, []))

    def test_only_work_and_run_once_can_use_effects(self):
        recurring = f"{shlex.join(LEASES)} run inner {EFFECT} mail {SEND}"
        for status, _, stderr in (
            self.run_in_process("effect", "mail", "true"),
            self.run_once(recurring),
        ):
            self.assertEqual(status, 2)
            self.assertIn("run --once", stderr)
        for argv in (), ("mail",), ("--", "echo", "x"), ("", "true"):
            self.assertEqual(self.run_once(f"{EFFECT} {shlex.join(argv)}")[0], 2)
        self.assertEqual(self.calls(), [])

    def test_database_of_the_enclosing_command_is_used(self):
        database, self.environment[DB_VARIABLE] = self.environment[DB_VARIABLE], "/another.db"
        script = f"cd / && echo ${DB_VARIABLE} && {EFFECT} mail echo receipt"
        self.assertEqual(self.run_once(script, "--db", database), (0, "/another.db\nreceipt\n", ""))

    @sqlite_only
    def test_relative_database_path_survives_a_change_of_directory(self):
        script = f"cd / && {EFFECT} mail echo receipt"
        self.assertEqual(self.run_once(script, "--db", self.db.name), (0, "receipt\n", ""))

    def test_closed_standard_output(self):
        self.assertEqual(self.run_once(f"{EFFECT} mail {SEND} >&-"), (0, "", ""))
        self.assertEqual(len(self.calls()), 1)

    @sqlite_only
    def test_steps_are_marked_beside_the_database_if_nothing_else_is_writable(self):
        program = patched_leases(
            "import os; os.access = lambda path, *_, **__: path.startswith(os.getcwd())"
        )
        self.environment.pop("TMPDIR", None)
        argv = (
            "run",
            "job",
            "--once",
            "--db",
            self.db.name,
            "sh",
            "-c",
            f"{EFFECT} mail true && ls -A",
        )
        self.assertIn(".leases-steps-", self.leases(*argv, program=program)[1])

    def test_missing_database_is_not_created(self):
        self.assertEqual(self.run_once(f"{EFFECT} --db typo.db mail {SEND}")[0], 125)
        self.assertFalse((self.folder / "typo.db").exists())


@slow
class UnknownJobTest(EffectCommandTestCase):
    def test_work_exits_77_only_if_it_made_a_job_unknown(self):
        self.run_in_process("add", "job", "broken")
        script = f"test $LEASE_NAME = job && {EFFECT} mail {SEND_AND_FAIL}"
        self.assertEqual(self.work(script)[0], 77)
        self.assertEqual(self.work(script), (0, "", ""))
        effects = [{"step": "mail", "key": self.calls()[0], "attempt": 1}]
        self.assertCountEqual(
            [(job["state"], job.get("effects")) for job in self.jobs()],
            [("unknown", effects), ("given up", None)],
        )

    def test_progress_counts_unknown_jobs_separately(self):
        self.run_in_process("add", "job", "broken")
        program = patched_leases("import os; os.isatty = lambda descriptor: descriptor == 2")
        script = f"test $LEASE_NAME = job && {EFFECT} mail false"
        stderr = self.leases("work", "--attempts=1", "sh", "-c", script, program=program)[2]
        self.assertEqual(stderr.splitlines()[-1], "leases: 0 done, 1 given up, 1 unknown")

    def test_commands_that_status_prints_resolve_the_job(self):
        names = "-dash", "it's $(touch injected)"
        self.run_in_process("add", "--", *names)
        self.work(f"{EFFECT} 'the mail' {SEND_AND_FAIL}")
        output = self.run_in_process("status")[1]
        for key in self.calls():
            self.assertIn(key, output)
        output = self.run_in_process("status", "--", *names)[1]
        commands = [line for line in output.splitlines() if line.startswith("    leases resolve")]
        for command in commands[0], commands[3]:  # --done for one job, and --again for the other
            script = command.replace("leases", shlex.join(LEASES), 1)
            self.assertEqual(self.leases(script, program=("sh", "-c")), (0, "", ""))
        self.assertEqual(self.work(f"{EFFECT} 'the mail' {SEND}"), (0, "receipt\n", ""))
        self.assertEqual((len(self.calls()), (self.folder / "injected").exists()), (3, False))

    @sqlite_only
    def test_status_passes_on_its_database_and_escapes_the_step(self):
        self.run_once(f"{EFFECT} '\x1b[2J' false")
        output = self.run_in_process("status", "--db", self.db.name)[1]
        self.assertIn(" --db=jobs.db ", output)
        self.assertNotIn("\x1b", output)

    def test_result_from_resolve_becomes_the_output(self):
        results = {"text": '"é\\n"', "object": '{"id": 1}', "surrogate": '"\\ud800"'}
        self.run_once(f"for step in {' '.join(results)}; do {EFFECT} $step false & done; wait")
        for argv in ("--done", "not JSON"), ("--done", "NaN"), (), ("--done", "--again"):
            self.assertEqual(
                self.run_in_process("resolve", "job", "text", "--attempt=1", *argv)[0], 2
            )
        self.assertEqual(self.run_in_process("resolve", "job", "text", "--again")[0], 2)
        for step, text in results.items():
            self.run_in_process("resolve", "job", step, "--attempt", "1", "--done", text)
        script = f"for step in {' '.join(results)}; do {EFFECT} $step false; done"
        self.assertEqual(self.run_once(script), (0, 'é\n{"id":1}\n\\ud800', ""))

    def test_reconcile_warns_and_lists_the_unfinished_work(self):
        self.run_in_process("add", "done")
        self.work("true")
        self.run_in_process("add", "waiting")
        self.assertRegex(
            self.run_in_process("reconcile")[1], "(?s)lost the intents.*\n'waiting': unfinished"
        )
        self.assertEqual(self.run_in_process("reconcile", "-q")[1], "")
        self.run_once(f"{EFFECT} mail true; false", name="hold")
        self.run_once(f"{EFFECT} mail false", name="forgotten")
        self.run_in_process("resolve", "forgotten", "mail", "--attempt", "1", "--done")
        self.run_once("true", name="forgotten")
        self.assertEqual(self.run_in_process("forget", "forgotten")[0], 0)
        lines = self.run_in_process("reconcile", "-q")[1].splitlines()
        listed = [line.split(":")[0] for line in lines if "unfinished;" in line]
        self.assertEqual(listed, ["'hold'", "'waiting'"])
