"""Test the --process adapter and its enforcement of the JSON protocol."""

import contextlib
import io
import json
import select
import shlex
import subprocess
import sys
import unittest
from typing import Any, ClassVar
from unittest import mock

import run_experiment
from experiment import cli
from experiment.adapters import process
from experiment.adapters.jsonl import (
    RECENT_EXCHANGES,
    ProtocolClient,
    ProtocolError,
    Skipped,
    TransientFailure,
)
from experiment.adapters.process import FencedSink, LeaseTable, fresh
from leases import Lease, OutcomeUnknown
from run_experiment import ExperimentError
from tests.support.core import JSONL_STORE_COMMAND, PROJECT_ROOT, use_store_command
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

RESULTS = PROJECT_ROOT / "results.json"


class ProtocolTest(unittest.TestCase):
    """Valid responses are decoded, and invalid ones produce a useful error."""

    CLAIMED: ClassVar[Any] = {"resource": "r", "owner": "A", "epoch": 1, "deadline": 10}

    def claim(
        self,
        line: str = "",
        then_run: str = "cat > /dev/null",
        timeout_seconds: float = TIMEOUT_SECONDS,
    ) -> Any:
        """Call `claim` on a shell script that responds with `line` and then runs `then_run`."""
        echo = f"echo {shlex.quote(line)}; " if line else ""
        command = shlex.join(["sh", "-c", f"read request; {echo}{then_run}"])
        with (
            use_store_command(command, timeout_seconds),
            fresh() as (leases, _),
            LeaseTable(leases) as table,
        ):
            return table.claim("r", "A", now=0, ttl=10)

    def test_valid_response_is_decoded(self) -> None:
        lease = json.dumps({"answer": self.CLAIMED, "id": 1})
        self.assertEqual(self.claim(lease), Lease("r", "A", 1, 10))
        self.assertEqual(
            self.claim(lease, then_run="exec sleep 60"), Lease("r", "A", 1, 10)
        )  # killed
        self.assertIsNone(self.claim('{"id": 1, "answer": null}'))
        self.assertTrue(RECENT_EXCHANGES)
        with fresh():  # each test starts with an empty log
            self.assertFalse(RECENT_EXCHANGES)

    @slow
    def test_invalid_response_error_quotes_request_and_response(self) -> None:
        sent = r'^sent \{"id": 1, "store": "leases", "call": "claim", "arguments": \{.*\}\}, got '
        replies: Any = (
            ({"id": 2, "answer": None}, '"id" must be 1'),
            ({"id": True, "answer": None}, '"id" must be 1'),
            ({"id": "1", "answer": None}, '"id" must be 1'),
            ({"answer": None, "took": 3}, 'expected only "answer"'),
            ({"error": "busy", "message": ""}, 'a known "error" with "message"'),
            ({"error": "failed"}, 'a known "error" with "message"'),
            ({"answer": True}, "null or an object with keys resource, owner, epoch, deadline"),
        )
        fields: Any = (
            ({"result": None}, "null or an object with keys resource, owner, epoch, deadline"),
            ({"deadline": 10.0}, "deadline must be of type int, not float"),
            ({"epoch": True}, "epoch must be of type int, not bool"),
            ({"owner": 1}, "owner must be of type str, not int"),
        )
        for line, message in (
            ('{"id": 1,', r"invalid JSON \(Expecting"),  # the rest comes in the next line
            (" ", "got nothing: invalid JSON"),
            ("ready", "got ready: invalid JSON .*; write logs to standard error"),
            ("[" * 100_000, r"\[\[ …: invalid JSON \(.*recursion"),
            ('{"id": 1, "answer": true, "answer": null}', 'duplicate key "answer"'),
            ("[1]", 'must be an object with an "id"'),
            ('{"answer": null}', 'must be an object with an "id"'),
            *((json.dumps({"id": 1, **reply}), message) for reply, message in replies),
            *(
                (json.dumps({"id": 1, "answer": {**self.CLAIMED, **overrides}}), message)
                for overrides, message in fields
            ),
        ):
            with self.subTest(line[:50]), self.assertRaisesRegex(ProtocolError, sent) as caught:
                self.claim(line)
            self.assertRegex(str(caught.exception), message)

    def test_response_type_is_checked_for_each_call(self) -> None:
        with (
            use_store_command(
                shlex.join(
                    [
                        "sh",
                        "-c",
                        """n=0; while read request; do
            n=$((n + 1)); echo "{\\"id\\": $n, \\"answer\\": \\"yes\\"}"
        done""",
                    ]
                )
            ),
            fresh() as (leases, sink),
            LeaseTable(leases) as table,
            FencedSink(sink) as fenced,
        ):
            lease = Lease("r", "A", 1, 10)
            with self.assertRaisesRegex(ProtocolError, "answer must be of type bool, not str"):
                table.release(lease, now=0)
            with self.assertRaisesRegex(ProtocolError, "answer must be a list"):
                table.rows()
            with self.assertRaisesRegex(ProtocolError, "one of written, replay, conflict"):
                fenced.write("r", 1, "v")

    @slow
    def test_missing_response_is_diagnosed(self) -> None:
        for then_run, message, timeout_seconds in (
            ("exit 3", "got nothing: the program exited with status 3", TIMEOUT_SECONDS),
            ("printf half", "got half: the program exited with status 0", TIMEOUT_SECONDS),
            ("exec sleep 60", "got nothing: no response within 0.1 s", 0.1),
            (
                "exec >&-; exec sleep 60",
                "got nothing: no response within 0.1 s",
                0.1,
            ),
        ):
            with self.subTest(then_run), self.assertRaisesRegex(ProtocolError, message):
                self.claim(then_run=then_run, timeout_seconds=timeout_seconds)
        with use_store_command("sh -c 'printf half; exec sleep 60'", 0.1), fresh() as (leases, _):
            with LeaseTable(leases) as table:
                select.select([table.client.process.stdout], [], [], TIMEOUT_SECONDS)
                with self.assertRaisesRegex(ProtocolError, "got half: no newline within 0.1 s"):
                    table.rows()

    def test_exit_before_a_request_is_reported(self) -> None:
        with (
            use_store_command("sh -c 'exit 3'"),
            fresh() as (leases, _),
            LeaseTable(leases) as table,
        ):
            table.client.process.wait()
            self.assertRaisesRegex(ProtocolError, "the program exited with status 3$", table.rows)

    def test_response_length_is_limited(self) -> None:
        with mock.patch("experiment.adapters.jsonl.MAX_LINE_BYTES", 20):
            with self.assertRaisesRegex(ProtocolError, "exceeds the limit of 20 bytes"):
                self.claim("x" * 20)

    def test_invalid_arguments_are_not_sent(self) -> None:
        with use_store_command(), fresh() as (leases, sink), LeaseTable(leases) as table:
            invalid: Any
            for invalid in (
                {"now": -1},
                {"now": True},
                {"ttl": 0},
                {"above": 2**63},
                {"owner": ""},
            ):
                with self.assertRaisesRegex((TypeError, ValueError), next(iter(invalid))):
                    table.claim(**{"resource": "r", "owner": "A", "now": 0, "ttl": 1, **invalid})
            with fresh() as (_, elsewhere), FencedSink(elsewhere) as other:
                self.assertIsNot(other.client, table.client)
            with FencedSink(sink) as fenced:
                self.assertIs(fenced.client, table.client)  # they share one process
                self.assertRaisesRegex(TypeError, "value", fenced.write, "r", 1, None)
            self.assertEqual(table.client.last_request, {"id": 0})

    @slow
    def test_errors_are_raised_and_transient_failures_retried(self) -> None:
        template = '{"id": 1, "error": "%s", "message": "busy"}'
        for error, error_type in (("unknown", OutcomeUnknown), ("OverflowError", OverflowError)):
            with self.assertRaisesRegex(error_type, "^claim of 'r': busy$"):
                self.claim(template.replace("%s", error))
        failed = template.replace("%s", "failed")
        granted = json.dumps({"id": 2, "answer": self.CLAIMED})
        grant_retry = f"read request; echo {shlex.quote(granted)}; cat > /dev/null"
        self.assertEqual(self.claim(failed, then_run=grant_retry), Lease("r", "A", 1, 10))
        command = shlex.join(
            ["sh", "-c", f"read request; echo {shlex.quote(failed)}; {grant_retry}"]
        )
        with use_store_command(command), fresh() as (leases, _), LeaseTable(leases) as table:
            table.client.send("leases", "claim", {"resource": "r"})  # as concurrency tests do
            self.assertEqual(table.client.receive(), Lease("r", "A", 1, 10))
        always = json.dumps(failed.replace("1", "$n"))  # double-quoted, so $n expands
        fails = f"n=1; while read request; do n=$((n + 1)); echo {always}; done"
        with self.assertRaisesRegex(TransientFailure, "^claim of 'r': busy$"):
            with mock.patch.object(
                ProtocolClient, "kill_on_timeout"
            ):  # limit the retries, not each reply
                self.claim(failed, then_run=fails, timeout_seconds=0.1)
        with self.assertRaisesRegex(Skipped, "^leases.claim: not here$"):
            self.claim('{"id": 1, "skipped": "not here"}')

    @slow
    def test_program_must_exit_silently_at_end_of_input(self) -> None:
        skips = """n=0; while read request; do
            n=$((n + 1)); echo "{\\"id\\": $n, \\"skipped\\": \\"no\\"}"
        done; """
        timed_out = ProtocolClient.timed_out

        def exit_timed_out(client: ProtocolClient) -> bool:  # earlier replies can take any time
            return client.process.stdin.closed and timed_out(client)

        for then_run, message, timeout_seconds in (
            ("echo bye", "unexpected output after the last response: bye", TIMEOUT_SECONDS),
            ("exec sleep 60", "did not exit within 0.5 s of end of input", 0.5),
        ):
            with use_store_command(shlex.join(["sh", "-c", skips + then_run]), timeout_seconds):
                with mock.patch.object(ProtocolClient, "timed_out", exit_timed_out):
                    self.assertRaisesRegex(ProtocolError, message, process.lacking)

    @slow
    def test_failing_test_prints_recent_exchanges(self) -> None:
        argv = [sys.executable, str(PROJECT_ROOT / "test_leases.py"), "SinkTest", "--process"]
        command = f"{JSONL_STORE_COMMAND} AcceptsStaleEpoch leases sink.rows"
        completed = subprocess.run(
            [*argv, command], capture_output=True, text=True, timeout=TIMEOUT_SECONDS
        )
        self.assertEqual(completed.returncode, 1)
        written = (
            r'"epoch": 1, "value": "a", "seq": 0\}\}\nfrom \d+: \{"id": 4, "answer": "written"\}\n'
        )
        self.assertRegex(completed.stderr, written)
        self.assertNotIn('"skipped"', completed.stderr)
        skipped_test = "SinkTest.test_stale_worker_cannot_overwrite (leases.claim: not | here)"
        self.assertIn(f"skipped: {skipped_test}\n", completed.stderr)

    def test_child_protocol_error_is_unwrapped_and_broken_pipe_is_silent(self) -> None:
        for error, expected in (
            (
                ExperimentError(
                    "expected process A to finish, but it failed: ProtocolError: sent x"
                ),
                "cat: sent x\n",
            ),
            (BrokenPipeError(), ""),  # standard output was closed; the store is not at fault
        ):
            output = io.StringIO()
            with contextlib.redirect_stderr(output), use_store_command("cat"):
                with mock.patch.object(cli, "run_mode", side_effect=error):
                    with mock.patch.object(cli, "process_store", return_value=process.__name__):
                        with mock.patch("os.dup2"):
                            self.assertEqual(run_experiment.main(["--process", "cat"]), 2)
            self.assertEqual(output.getvalue().removeprefix("run_experiment.py: "), expected)

    @slow
    def test_both_scripts_report_a_protocol_error_in_one_line(self) -> None:
        for script in ("test_leases.py", "run_experiment.py"):
            argv = [
                sys.executable,
                str(PROJECT_ROOT / script),
                "--process",
                "sh -c 'echo ready; cat'",
            ]
            completed = subprocess.run(
                argv, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
            )
            self.assertEqual(
                (completed.returncode, len(completed.stderr.splitlines())), (2, 1), completed.stderr
            )
            self.assertRegex(
                completed.stderr, r"^\S+: sh -c 'echo ready; cat': sent .*, got ready: "
            )


if __name__ == "__main__":
    unittest.main()
