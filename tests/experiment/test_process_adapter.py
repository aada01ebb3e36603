"""Pin that a store may be a process, which is held to the protocol and left out where it lacks."""

from __future__ import annotations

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
    ProtocolError,
    Skipped,
    Speaker,
    TransientFailure,
)
from experiment.adapters.process import FencedSink, LeaseTable, fresh
from leases import Lease, OutcomeUnknown
from run_experiment import ExperimentError
from tests.support.core import ANSWERING, HERE, behind
from tests.support.spawned import FOREVER

RESULTS = HERE / "results.json"


class ProtocolTest(unittest.TestCase):
    """What a process may say, and what is said of it otherwise."""

    CLAIMED: ClassVar[Any] = {"resource": "r", "owner": "A", "epoch": 1, "deadline": 10}

    def claim(
        self, line: str = "", ends: str = "cat > /dev/null", patience: float = FOREVER
    ) -> Any:
        """Claim from a process that says this line, and then does something else."""
        says = f"echo {shlex.quote(line)}; " * (line != "")
        command = shlex.join(["sh", "-c", f"read asked; {says}{ends}"])
        with behind(command, patience), fresh() as (leases, _), LeaseTable(leases) as table:
            return table.claim("r", "A", now=0, ttl=10)

    def test_an_answer_is_what_the_contract_has(self) -> None:
        lease = json.dumps({"answer": self.CLAIMED, "id": 1})
        self.assertEqual(self.claim(lease), Lease("r", "A", 1, 10))
        self.assertEqual(self.claim(lease, ends="exec sleep 60"), Lease("r", "A", 1, 10))  # killed
        self.assertIsNone(self.claim('{"id": 1, "answer": null}'))
        self.assertTrue(RECENT_EXCHANGES)
        with fresh():  # what is said of one test is no other's affair
            self.assertFalse(RECENT_EXCHANGES)

    def test_anything_else_is_told_with_what_was_sent_and_what_came(self) -> None:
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
        for line, why in (
            ('{"id": 1,', r"invalid JSON \(Expecting"),  # the rest comes in the next line
            (" ", "got nothing: invalid JSON"),
            ("ready", "got ready: invalid JSON .*; write logs to standard error"),
            ("[" * 100_000, r"\[\[ …: invalid JSON \(.*recursion"),
            ('{"id": 1, "answer": true, "answer": null}', 'duplicate key "answer"'),
            ("[1]", 'must be an object with an "id"'),
            ('{"answer": null}', 'must be an object with an "id"'),
            *((json.dumps({"id": 1, **reply}), why) for reply, why in replies),
            *(
                (json.dumps({"id": 1, "answer": {**self.CLAIMED, **one}}), why)
                for one, why in fields
            ),
        ):
            with self.subTest(line[:50]), self.assertRaisesRegex(ProtocolError, sent) as caught:
                self.claim(line)
            self.assertRegex(str(caught.exception), why)

    def test_each_kind_of_answer_has_its_type(self) -> None:
        with (
            behind(
                shlex.join(
                    [
                        "sh",
                        "-c",
                        """n=0; while read asked; do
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

    def test_silence_is_told_too(self) -> None:
        for ends, why, patience in (
            ("exit 3", "got nothing: the program exited with status 3", FOREVER),
            ("printf half", "got half: the program exited with status 0", FOREVER),
            ("exec sleep 60", "got nothing: no response within 0.1 s", 0.1),
            (
                "exec >&-; exec sleep 60",
                "got nothing: no response within 0.1 s",
                0.1,
            ),
        ):
            with self.subTest(ends), self.assertRaisesRegex(ProtocolError, why):
                self.claim(ends=ends, patience=patience)
        with behind("sh -c 'printf half; exec sleep 60'", 0.1), fresh() as (leases, _):
            with LeaseTable(leases) as table:
                select.select([table.speaker.process.stdout], [], [], FOREVER)
                with self.assertRaisesRegex(ProtocolError, "got half: no newline within 0.1 s"):
                    table.rows()

    def test_who_has_died_before_a_call_is_told_with_it(self) -> None:
        with behind("sh -c 'exit 3'"), fresh() as (leases, _), LeaseTable(leases) as table:
            table.speaker.process.wait()
            self.assertRaisesRegex(ProtocolError, "the program exited with status 3$", table.rows)

    def test_a_line_has_an_end(self) -> None:
        with mock.patch("experiment.adapters.jsonl.MAX_LINE_BYTES", 20):
            with self.assertRaisesRegex(ProtocolError, "exceeds the limit of 20 bytes"):
                self.claim("x" * 20)

    def test_no_argument_of_a_wrong_kind_is_sent(self) -> None:
        with behind(), fresh() as (leases, sink), LeaseTable(leases) as table:
            wrong: Any
            for wrong in ({"now": -1}, {"now": True}, {"ttl": 0}, {"above": 2**63}, {"owner": ""}):
                with self.assertRaisesRegex((TypeError, ValueError), next(iter(wrong))):
                    table.claim(**{"resource": "r", "owner": "A", "now": 0, "ttl": 1, **wrong})
            with fresh() as (_, elsewhere), FencedSink(elsewhere) as other:
                self.assertIsNot(other.speaker, table.speaker)
            with FencedSink(sink) as fenced:
                self.assertIs(fenced.speaker, table.speaker)  # one process for the two of a worker
                self.assertRaisesRegex(TypeError, "value", fenced.write, "r", 1, None)
            self.assertEqual(table.speaker.last_request, {"id": 0})

    def test_an_error_says_whether_anything_was_done(self) -> None:
        told = '{"id": 1, "error": "%s", "message": "busy"}'
        for error, kind in (("unknown", OutcomeUnknown), ("OverflowError", OverflowError)):
            with self.assertRaisesRegex(kind, "^claim of 'r': busy$"):
                self.claim(told.replace("%s", error))
        failed, granted = (
            told.replace("%s", "failed"),
            json.dumps({"id": 2, "answer": self.CLAIMED}),
        )
        once_more = f"read asked; echo {shlex.quote(granted)}; cat > /dev/null"
        self.assertEqual(self.claim(failed, ends=once_more), Lease("r", "A", 1, 10))
        command = shlex.join(["sh", "-c", f"read asked; echo {shlex.quote(failed)}; {once_more}"])
        with behind(command), fresh() as (leases, _), LeaseTable(leases) as table:
            table.speaker.tell("leases", "claim", {"resource": "r"})  # as where two are asked
            self.assertEqual(table.speaker.hear(), Lease("r", "A", 1, 10))
        always = json.dumps(failed.replace("1", "$n"))  # in a shell's quotes
        fails = f"n=1; while read asked; do n=$((n + 1)); echo {always}; done"
        with self.assertRaisesRegex(TransientFailure, "^claim of 'r': busy$"):
            with mock.patch.object(Speaker, "kill_on_timeout"):  # limit the retries, not each reply
                self.claim(failed, ends=fails, patience=0.1)
        with self.assertRaisesRegex(Skipped, "^leases.claim: not here$"):
            self.claim('{"id": 1, "skipped": "not here"}')

    def test_it_ends_with_its_input_and_says_no_more_than_was_asked(self) -> None:
        skips = """n=0; while read asked; do
            n=$((n + 1)); echo "{\\"id\\": $n, \\"skipped\\": \\"no\\"}"
        done; """
        timed_out = Speaker.timed_out

        def exit_timed_out(speaker: Speaker) -> bool:  # earlier replies can take any time
            return speaker.process.stdin.closed and timed_out(speaker)

        for ends, why, patience in (
            ("echo bye", "unexpected output after the last response: bye", FOREVER),
            ("exec sleep 60", "did not exit within 0.5 s of end of input", 0.5),
        ):
            with behind(shlex.join(["sh", "-c", skips + ends]), patience):
                with mock.patch.object(Speaker, "timed_out", exit_timed_out):
                    self.assertRaisesRegex(ProtocolError, why, process.lacking)

    def test_a_test_that_fails_shows_what_was_said(self) -> None:
        asked = [sys.executable, str(HERE / "test_leases.py"), "SinkTest", "--process"]
        command = f"{ANSWERING} FirstWins leases sink.rows"
        done = subprocess.run([*asked, command], capture_output=True, text=True, timeout=FOREVER)
        self.assertEqual(done.returncode, 1)
        written = (
            r'"epoch": 1, "value": "a", "seq": 0\}\}\nfrom \d+: \{"id": 4, "answer": "written"\}\n'
        )
        self.assertRegex(done.stderr, written)
        self.assertNotIn('"skipped"', done.stderr)
        woken = "SinkTest.test_stale_worker_cannot_overwrite (leases.claim: not | here)"
        self.assertIn(f"skipped: {woken}\n", done.stderr)

    def test_whoever_has_heard_it_the_line_is_the_same(self) -> None:
        for error, said in (
            (
                ExperimentError(
                    "expected process A to finish, but it failed: ProtocolError: sent x"
                ),
                "cat: sent x\n",
            ),
            (BrokenPipeError(), ""),  # it is ours: nobody reads on
        ):
            told = io.StringIO()
            with contextlib.redirect_stderr(told), behind("cat"):
                with mock.patch.object(cli, "run_mode", side_effect=error):
                    with mock.patch.object(cli, "process_store", return_value=process.__name__):
                        with mock.patch("os.dup2"):
                            self.assertEqual(run_experiment.main(["--process", "cat"]), 2)
            self.assertEqual(told.getvalue().removeprefix("run_experiment.py: "), said)

    def test_both_commands_say_it_in_one_line(self) -> None:
        for script in ("test_leases.py", "run_experiment.py"):
            asked = [sys.executable, str(HERE / script), "--process", "sh -c 'echo ready; cat'"]
            done = subprocess.run(asked, capture_output=True, text=True, timeout=FOREVER)
            self.assertEqual((done.returncode, len(done.stderr.splitlines())), (2, 1), done.stderr)
            self.assertRegex(done.stderr, r"^\S+: sh -c 'echo ready; cat': sent .*, got ready: ")


if __name__ == "__main__":
    unittest.main()
