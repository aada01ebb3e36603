"""`leases work --log-dir`."""

import os
import unittest

from leasekit import add, history, status
from tests.support.commands import LIMIT_AFTER_START, CommandTest, patched_leases
from tests.support.slow import slow


@slow
@unittest.skipUnless(os.name == "posix", "`leases work` requires POSIX")
class LogDirTest(CommandTest):
    def work(self, script, *options, **process_options):
        argv = "work", "--log-dir", "logs", "--attempts", "1", *options, "sh", "-c", script
        return self.leases(*argv, **process_options)

    def logs(self):
        return {path.name: path.read_bytes() for path in (self.folder / "logs").iterdir()}

    def reasons(self):
        return {job.name: job.reason for job in status(db=self.db).jobs}

    def test_each_attempt_has_its_own_files(self):
        add("a", db=self.db)
        script = 'echo "err $LEASE_EPOCH" >&2; echo "out $LEASE_EPOCH"; [ $LEASE_EPOCH = 2 ]'
        self.assertEqual(self.work(script, "--attempts", "2")[:2], (0, ""))
        expected = {f"a.{n}.{s}": f"{s} {n}\n".encode() for n in (1, 2) for s in ("out", "err")}
        self.assertEqual(self.logs(), expected)
        self.assertEqual(history(db=self.db)[1].detail, "exit status 1: err 1")

    def test_reason_has_the_last_line_that_is_not_blank(self):
        outputs = {
            "plain": (b"first\n  last  \n\n \n", ": last"),
            "silent": (b"", ""),
            "progress": (b"10%\r20%\rno space", ": no space"),
            "large": (b"x\n" * 200_000 + b"end", ": end"),
            "binary": (b"\xff\0", ": \\xff\\x00"),
            "password": (b"a://u:SECRET@h", ": a://u:***@h"),
            "long": (b"y" * 5000, f": {'y' * 500}... (truncated)"),
        }
        for name, (output, _) in outputs.items():
            (self.folder / name).write_bytes(output)
        add(*outputs, db=self.db)
        self.assertEqual(self.work('cat "$LEASE_NAME" >&2; exit 3', "-j", "4")[0], 123)
        expected = {name: f"exit status 3{note}" for name, (_, note) in outputs.items()}
        self.assertEqual(self.reasons(), expected)

    def test_timeout_has_the_last_line_too(self):
        add("a", db=self.db)
        script = "echo connecting >&2; echo > begun; exec sleep 20"
        self.work(script, "--limit", "0.01", program=patched_leases(LIMIT_AFTER_START))
        self.assertRegex(self.reasons()["a"], "longer than.*: connecting")

    def test_any_name_gets_distinct_files_inside_the_directory(self):
        long = "é" * 3000
        names = "../up", "/root", ".", "-rf", "a/b", "a%2Fb", "a\n\x1b", f"{long}1", f"{long}2"
        add(*names, db=self.db)
        self.assertEqual(self.work('printf %s "$LEASE_NAME"', "-j", "4")[0], 0)
        logs = self.logs()
        printed = [text.decode() for name, text in logs.items() if name.endswith(".out")]
        self.assertCountEqual(printed, names)
        for name in logs:
            self.assertRegex(name, r"\A[^.-][ -~]*\Z")

    def test_existing_file_is_kept_and_does_not_supply_the_reason(self):
        (self.folder / "logs").mkdir()
        for stream in "out", "err":
            (self.folder / f"logs/a.1.{stream}").write_text("earlier\n")
        add("a", db=self.db)
        self.work("echo later; exit 3")
        self.assertEqual(self.logs()["a.1.out"], b"earlier\nlater\n")
        self.assertEqual(self.reasons(), {"a": "exit status 3"})

    def test_stdout_option_keeps_the_standard_output(self):
        add("a", db=self.db)
        self.work("echo result; echo note >&2", "--output", "{name}.txt", "--stdout")
        self.assertEqual((self.folder / "a.txt").read_text(), "result\n")
        self.assertEqual(self.logs(), {"a.1.err": b"note\n"})

    def test_output_is_kept_after_the_worker_is_killed(self):
        add("a", db=self.db)
        self.work("trap '' TERM; kill -KILL $PPID; sleep 0.2; echo alive >&2")
        self.assertEqual(self.wait_for_text("logs/a.1.err"), "alive\n")

    def test_directory_is_created_again_after_a_cleanup(self):
        add("a", "b", db=self.db)
        self.assertEqual(self.work('[ "$LEASE_NAME" = b ] || rm -r logs')[0], 0)
        self.assertCountEqual(self.logs(), ["b.1.out", "b.1.err"])

    def test_unwritable_directory_is_reported_before_any_claim(self):
        add("a", db=self.db)
        # The superuser could write despite the mode.
        patch = "import os; access = os.access; os.access = lambda path, mode, **options: "
        patch += "not str(path).endswith('logs') and access(path, mode, **options)"
        self.assertEqual(self.work("true", program=patched_leases(patch))[0], 125)
        self.assertEqual(history(db=self.db), [])

    def test_unusable_directory_stops_the_worker_and_costs_no_attempt(self):
        add("a", db=self.db)
        self.assertEqual(self.leases("work", "--log-dir", "", "true")[0], 2)
        (self.folder / "logs").touch()
        self.assertEqual(self.work("touch ran")[0], 125)
        self.assertEqual(history(db=self.db), [])
        (self.folder / "logs").unlink()
        (self.folder / "logs").mkdir()
        (self.folder / "logs/a.1.err").symlink_to(self.folder / "ran")
        exit_status, _, stderr = self.work("touch ran")
        self.assertEqual((exit_status, "--log-dir" in stderr), (125, True))
        self.assertIn("--log-dir", history(db=self.db)[-1].detail)
        self.assertFalse((self.folder / "ran").exists())
        self.assertEqual(self.query("SELECT state, attempts FROM leases_queue"), [("open", 0)])
