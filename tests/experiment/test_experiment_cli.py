"""Pin the command line of run_experiment.py, through processes as a user starts them."""

from __future__ import annotations

import contextlib
import errno
import io
import itertools
import json
import os
import platform
import shutil
import signal
import sqlite3
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import run_experiment
from experiment import cli
from experiment.report.terminal import (
    EXPLAIN_HINT,
    show_introduction,
    show_model_legend,
    show_overview,
    show_scenario,
    show_tables,
)
from run_experiment import DESCRIPTIONS, ExperimentError, save
from tests.experiment.test_printed_output import printed
from tests.support.core import HERE, mounted
from tests.support.spawned import FOREVER

RESULTS = HERE / "results.json"


class ExperimentTest(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def run_it(self, *arguments: object, python: Any = (), **options: Any) -> Any:
        """Run the experiment as a user does; bounded, like everything here."""
        script = options.pop("script", HERE / "run_experiment.py")
        command = [sys.executable, *python, *([script] if script else []), *map(str, arguments)]
        options = {"capture_output": True, "text": True, "timeout": FOREVER, **options}
        return subprocess.run(command, **options)

    def call_it(self, *arguments: object) -> Any:
        """Do the same in this process, which starts none where the options are refused."""
        with contextlib.redirect_stdout(io.StringIO()) as out, mock.patch.dict(os.environ):
            with contextlib.redirect_stderr(io.StringIO()) as errors:
                try:
                    status = run_experiment.main([*map(str, arguments)])
                except SystemExit as ended:
                    status = int(ended.code or 0)
        return subprocess.CompletedProcess((), status, out.getvalue(), errors.getvalue())

    def assert_refused(self, done: Any, *words: str) -> None:
        """It could not run: exit status 2, and one line that says why."""
        self.assertEqual(done.returncode, 2, done.stderr)
        self.assertEqual(len(done.stderr.splitlines()), 1, done.stderr)
        for word in words:
            self.assertIn(word, done.stderr)
        self.assertNotIn("REPRODUCED", done.stdout)

    def test_the_archive_is_reproduced_byte_for_byte(self) -> None:
        output = self.folder / "reproduced.json"
        options = {
            "cwd": HERE,
            "timeout": 5 * FOREVER,
        }  # there is much to do, perhaps beside others
        done = self.run_it("--check", "results.json", "--output", output, **options)
        self.assertEqual((done.returncode, done.stderr), (0, ""), done.stdout)
        self.assertIn("REPRODUCED", done.stdout.splitlines()[-1])
        expected = RESULTS.read_bytes()
        if os.name == "nt":
            left_out = {"scenarios.replaced": "Windows replaces no open file"}
            archive = {"left_out": left_out, **json.loads(expected)}
            del archive["scenarios"]["replaced"]
            expected = f"{run_experiment.text(archive)}\n".encode()
        self.assertEqual(output.read_bytes(), expected)
        self.assertIn("recorded result = new, document = old", done.stdout)
        self.assertNotIn("\x1b", done.stdout)
        self.assertEqual([path.name for path in self.folder.iterdir()], ["reproduced.json"])

    @unittest.skipUnless(hasattr(signal, "SIGSTOP"), "this platform has no SIGSTOP")
    def test_stopping_by_signals_gives_the_same_results(self) -> None:
        names = list(DESCRIPTIONS)
        done = self.run_it(*names, "--pause", "sigstop", "--check", RESULTS, "--quiet")
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertEqual(len(done.stdout.strip().splitlines()), 2)

    def test_the_output_is_written_also_when_the_check_failed(self) -> None:
        tampered, output = self.folder / "tampered.json", self.folder / "out.json"
        tampered.write_text(RESULTS.read_text(encoding="utf-8").replace("stale", "written", 1))
        with self.played():
            self.assertEqual(self.call_it("--check", tampered, "--output", output).returncode, 1)
            self.assertEqual(output.read_bytes(), RESULTS.read_bytes())
            output.write_text("an older file is replaced")
            self.assertEqual(self.call_it("--output", output).returncode, 0)
        self.assertEqual(output.read_bytes(), RESULTS.read_bytes())

    def test_an_unusable_archive_is_refused(self) -> None:
        whole = RESULTS.read_text(encoding="utf-8")
        wide = b'{"more": [' + b"1," * 2**19
        archives: dict[str, tuple[bytes | None, str]] = {
            "missing": (None, "No such file"),
            "empty": (b"", "char 0"),
            "cut": (whole.encode()[:-9], "delimiter"),
            "list": (b"[]", "not a results file"),
            "number": (b"1", "not a results file"),
            "left out": (b'{"left_out": 1}', "not a results file"),
            "binary": (b"\xff\x00", "char 0"),
            "latin-1": (b'{"caf\xe9": 1}', "utf-8"),
            "large": (wide, "1,048,576 bytes"),
            "unclosed": (b"[" * 100_000, "recursion"),
            "deep": (b"[" * 100_000 + b"]" * 100_000, "recursion"),
            "deeper": (b'{"a":' * 900 + b"1" + b"}" * 900, "recursion"),
            "twice": (
                whole.replace('"fenced": {', '"fenced": 1, "fenced": {').encode(),
                'duplicate key "fenced"',
            ),
            "digits": (b'{"a": ' + b"9" * 10_000 + b"}", "4300"),
        }
        for name, (content, cause) in archives.items():
            path = self.folder / name
            if content is not None:
                path.write_bytes(content)
            with self.subTest(name):
                self.assert_refused(self.call_it("unfenced", "--check", path), name, cause)
                self.assertLess(len(self.call_it("unfenced", "--check", path).stderr), 500)
        for encoding in ("utf-8-sig", "utf-16"):  # as editors and PowerShell save it
            path.write_text(whole, encoding=encoding)
            with self.played():
                self.assertEqual(self.call_it("unfenced", "--check", path).returncode, 0, encoding)
        self.assert_refused(
            self.call_it("unfenced", "--check", self.folder), repr(str(self.folder))
        )
        if os.name == "posix":
            self.assert_refused(self.call_it("unfenced", "--check", "/dev/zero"), "bytes")

    def test_a_difference_of_odd_values_is_told_in_one_line(self) -> None:
        whole = RESULTS.read_text(encoding="utf-8")
        for old, new, told in (
            ("true", "NaN", "NaN became true"),
            ('"tick": 10', '"tick": 1e999', "Infinity became 10"),
            ('"old"', r'"\ud800"', r'"\ud800" became "old"'),
            (
                '"events"',
                r'"a\n\u001b[2J": 1, "events"',
                r'unfenced."a\n\u001b[2J": 1 became nothing',
            ),
        ):
            tampered = self.folder / "tampered.json"
            tampered.write_text(whole.replace(old, new, 1), encoding="utf-8")
            with self.played():
                done = self.call_it("unfenced", "--check", tampered)
            self.assertEqual((done.returncode, done.stderr), (1, ""))
            self.assertIn(told, done.stdout.splitlines()[-1])
            self.assertNotIn("\x1b", done.stdout)

    def test_an_unusable_output_is_refused(self) -> None:
        same = self.folder / "same.json"
        same.write_bytes(RESULTS.read_bytes())
        link = self.folder / "link.json"
        link.hardlink_to(same)
        for output in (same, self.folder / "." / "same.json", link):
            self.assert_refused(self.call_it("--check", same, "--output", output), "--output")
        self.assertEqual(same.read_bytes(), RESULTS.read_bytes())
        wrong = {self.folder / "none" / "x.json": "none", self.folder: "regular"}
        wrong[same / "x.json"] = "director"
        if os.name == "posix":
            loop = self.folder / "loop.json"
            loop.symlink_to(loop)
            wrong |= {self.folder / ("n" * 250): "long", loop: "regular"}
            wrong[Path(os.devnull)] = "regular"
        before = sorted(self.folder.iterdir())
        for output, word in wrong.items():
            self.assert_refused(self.call_it("--output", output), word)
            self.assert_refused(self.call_it("--check", same, "--output", output), word)
        self.assertFalse(os.path.isfile(os.devnull))
        self.assertEqual(sorted(self.folder.iterdir()), before)

    @unittest.skipUnless(os.name == "posix", "this platform has no /dev/stdout")
    def test_results_never_go_where_the_run_prints(self) -> None:
        logs = [self.folder / "shown", self.folder / "errors"]
        for output in ("/dev/stdout", "/dev/stderr", *logs):
            with logs[0].open("a") as shown, logs[1].open("a") as errors:
                print("an older line", file=shown, flush=True)
                options = {"capture_output": False, "stdout": shown, "stderr": errors}
                done = self.run_it("--output", output, **options)
            self.assertEqual(done.returncode, 2)
            self.assertEqual({*logs[0].read_text().splitlines()}, {"an older line"})
            self.assertIn("stdout or stderr is redirected", logs[1].read_text().splitlines()[-1])
        self.assertEqual([len(log.read_text().splitlines()) for log in logs], [4, 4])
        self.assert_refused(self.run_it("--output", "/dev/stdout"), "regular")

    def test_results_go_where_a_link_leads(self) -> None:
        (self.folder / "sub").mkdir()
        target, link = self.folder / "sub" / "target.json", self.folder / "link.json"
        link.symlink_to(target)
        for _ in range(2):
            save("new", link)
            self.assertTrue(link.is_symlink())
            self.assertEqual(target.read_text(), "new")
        self.assertEqual([path.name for path in target.parent.iterdir()], [target.name])

    def test_on_a_full_disk_the_older_results_stay(self) -> None:
        output = self.folder / "out.json"
        output.write_text("older")
        for owner, call in ((os, "fsync"), (Path, "replace")):
            full = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            with mock.patch.object(owner, call, side_effect=full):
                with self.assertRaisesRegex(ExperimentError, "No space left"):
                    save("new", output)
            self.assertEqual(output.read_text(), "older")
            self.assertEqual([*self.folder.iterdir()], [output])

    def test_a_disk_that_is_full_or_read_only_is_refused(self) -> None:
        with mounted(self, self.folder / "small", "size=32k") as small:
            (small / "out.json").write_text("older")
            with self.assertRaisesRegex(ExperimentError, "No space left"):
                save("x" * 100_000, small / "out.json")
            self.assertEqual([path.name for path in small.iterdir()], ["out.json"])
            self.assertEqual((small / "out.json").read_text(), "older")
        with mounted(self, self.folder / "fixed", "ro") as fixed:
            done = self.call_it("--output", fixed / "out.json")
            self.assert_refused(done, "can't write", "Read-only")

    def test_wrong_options_are_refused_in_one_line(self) -> None:
        for arguments, word in (
            (["--nonsense"], "--nonsense"),
            (["nobody"], "nobody"),
            (["--pause", "sleep"], "--pause"),
            (["--check"], "--check"),
            (["--che", str(RESULTS)], "--che"),
            (["unfenced", "--output", "x.json"], "--output"),
            (["--workers", "4"], "--workers"),
            (["--workers", "3", "--check", str(RESULTS)], "--workers"),
            (["--workers", "3", "unfenced"], "--workers"),
            (["--explain", "sealed"], "--explain"),
            (["--explain", "nobody", "split"], "nobody"),
            (["--explain", "sealed", "nothing"], "nothing"),
            (["--explain", "sealed", "split", "fenced"], "--explain"),
            (["--explain", "sealed", "split", "--check", str(RESULTS)], "--explain"),
            (["--explain", "unfenced", "split", "--restored", "sink"], "--restored"),
            (["--restored", "sink"], "--restored"),
            (["--report", "--check", str(RESULTS)], "--report"),
            (["--process", "cat", "--store", "leases"], "--process"),
            (["--process", "cat", "--patience", "-1"], "patience"),
            (["--process", "cat", "--patience", "0"], "patience"),
            (["--process", " "], "--process"),
            (["--process", "cat 'x"], "quotation"),
            (["--process", "no-such-command"], "no-such-command"),
        ):
            with self.subTest(arguments):
                self.assert_refused(self.call_it(*arguments), word)
        self.assert_refused(self.run_it("--nonsense", cwd=self.folder), "--nonsense")
        self.assertEqual(list(self.folder.iterdir()), [])

    def test_c20_from_standard_input_it_names_the_cause(self) -> None:
        source = (HERE / "run_experiment.py").read_text(encoding="utf-8")
        done = self.run_it("-", script=None, input=source, cwd=HERE)
        self.assert_refused(done, "must be run from a file")
        self.assertEqual(done.stdout, "")

    def test_c20_from_elsewhere_by_name_and_optimized_it_runs(self) -> None:
        odd = self.folder / "a b#c \u00e9"
        odd.mkdir()
        for name in ("leases.py", "run_experiment.py"):
            shutil.copy(HERE / name, odd)
        shutil.copytree(HERE / "experiment", odd / "experiment", copy_function=shutil.copy)
        common = ("fenced", "--check", RESULTS, "--quiet")
        copied = {"script": odd / "run_experiment.py"}
        for options in (
            {"cwd": odd, "python": ["-O", "-m", "run_experiment"], "script": None},
            {
                **copied,
                "cwd": self.folder,
                "env": {**os.environ, "TMPDIR": str(odd), "LC_ALL": "C"},
            },
        ):
            with self.subTest(options):
                done = self.run_it(*common, **options)
                self.assertEqual((done.returncode, done.stderr), (0, ""))
                self.assertIn("REPRODUCED", done.stdout)

    @contextlib.contextmanager
    def played(self) -> Iterator[Any]:
        """Let a run find what is in the archive, in two and a half seconds; give that."""
        archive = json.loads(RESULTS.read_text(encoding="utf-8"))
        tables = {name: archive[name] for name in ("guarantees", "restores")}
        clock = mock.Mock(**{"perf_counter.side_effect": itertools.count(5, 2.5)})

        def play(names: list[str], *_: Any, **__: Any) -> Iterator[Any]:
            return ((name, archive["scenarios"][name]) for name in names)

        with (
            mock.patch.object(cli, "check_all", return_value=(tables, "7 calls")),
            mock.patch.object(cli, "run_scenarios", play),
            mock.patch.object(cli, "time", clock),
            mock.patch.dict(run_experiment.PLATFORM_SKIPS, clear=True),
        ):
            yield archive

    def test_a_run_shows_the_story_the_tables_and_the_verdict(self) -> None:
        versions = f"Python {platform.python_version()}, SQLite {sqlite3.sqlite_version}"
        ending = f" in 2.5 s ({versions}, {sys.platform})\n"
        with self.played() as archive:
            whole = self.call_it("--check", RESULTS).stdout
            named = self.call_it("two_files").stdout
        told = printed(show_overview, archive["scenarios"], True)
        told += printed(show_model_legend, 2)
        told += printed(show_tables, archive) + f"\n{EXPLAIN_HINT}\n\n"
        self.assertEqual(
            whole, f"{told}Checked 7 calls{ending}REPRODUCED: {RESULTS} (all results)\n"
        )
        told = printed(show_scenario, "two_files", archive["scenarios"]["two_files"])
        self.assertEqual(named, f"{printed(show_introduction)}{told}Checked 1 scenario{ending}")

    def test_progress_is_shown_unless_quiet(self) -> None:
        with self.played(), mock.patch.object(cli, "progress") as tell:
            self.call_it("window", "fenced", "--quiet")
            self.assertEqual(tell.mock_calls, [])
            self.call_it("window", "fenced")
            told = [call.args[0] for call in tell.mock_calls]
            self.assertEqual(
                told,
                [
                    "finished scenario 1 of 2: fenced",
                    "",
                    "finished scenario 2 of 2: window",
                    "",
                    "",
                ],
            )
            with mock.patch.object(cli, "explain") as explain:
                for options in ((), ("--quiet",)):
                    done = self.call_it("--explain", "fenced", "late", *options)
                    self.assertEqual(done.returncode, 0)
        self.assertEqual([call.args[2] for call in explain.mock_calls], [tell, cli.no_progress])

    def test_what_is_left_out_is_named_with_its_reason(self) -> None:
        out = {"scenarios.fenced": "it can't", "scenarios.window": "it can't"}
        with self.played(), mock.patch.object(cli, "skipped_results", return_value=out):
            done = self.call_it("fenced")
        told = "skipped: scenarios.fenced, scenarios.window (it can't)\n"
        self.assertTrue(done.stdout.startswith(told), done.stdout)

    def test_an_interrupt_is_told_in_a_line(self) -> None:
        with mock.patch.object(cli, "check_all", side_effect=KeyboardInterrupt):
            with mock.patch.object(cli, "run_scenarios", return_value=()):
                done = self.call_it("--quiet")
        told = (130, "", "run_experiment.py: interrupted\n")
        self.assertEqual((done.returncode, done.stdout, done.stderr), told)

    def test_each_line_is_flushed_with_odd_characters_escaped(self) -> None:
        odd = self.folder / "\u00e9.json"
        shutil.copy(RESULTS, odd)
        shown = io.BytesIO()
        with self.played(), mock.patch.object(sys, "stdout", io.TextIOWrapper(shown, "ascii")):
            self.assertEqual(run_experiment.main(["fenced", "--check", str(odd)]), 0)
            self.assertIn(f"\\xe9.json (fenced){os.linesep}".encode(), shown.getvalue())

    def test_help_begins_with_what_it_is_for(self) -> None:
        told = " ".join(self.call_it("--help").stdout.split())
        for line in (run_experiment.__doc__ or "").splitlines():
            self.assertIn(" ".join(line.split()), told)

    def test_signals_are_refused_where_there_are_none(self) -> None:
        with mock.patch.object(run_experiment, "signal", mock.Mock(spec=[])):
            self.assert_refused(self.call_it("--pause", "sigstop"), "--pause")
            self.assertEqual(run_experiment.parse_arguments(["--pause", "gate"]).pause, "gate")

    def test_two_workers_play_the_scenarios_and_three_do_not(self) -> None:
        for workers, played in ((2, True), (3, False)):
            with self.played():
                done = self.call_it("--workers", workers)
                self.assertEqual(cli.check_all.call_args.args[0], workers)
            self.assertIs(" two_files " in done.stdout, played)
        self.assert_refused(self.call_it("--workers", "1"), "--workers")

    def test_verbose_shows_every_scenario_and_schedule(self) -> None:
        with self.played() as archive:
            done = self.call_it("--verbose", "--check", RESULTS)
            quiet = self.call_it("--quiet", "--check", RESULTS)
        for arm in archive["scenarios"]["every_pause"]:
            self.assertIn(f"\n {arm} ", done.stdout)
        self.assertIn("\nunfenced: breaks split", done.stdout)
        self.assertEqual((done.returncode, quiet.returncode), (0, 0))
        self.assertEqual(len(quiet.stdout.splitlines()), 2)

    def test_only_a_bug_of_the_experiment_gives_a_traceback(self) -> None:
        with mock.patch.object(cli, "run_scenarios", side_effect=ZeroDivisionError("odd")):
            with self.assertRaises(ZeroDivisionError):
                self.call_it("fenced")
            self.assert_refused(self.call_it("fenced", "--store", "leases"), "odd")

    def test_optimized_it_judges_the_same(self) -> None:
        tampered = self.folder / "tampered.json"
        tampered.write_text(
            RESULTS.read_text(encoding="utf-8").replace("true", "1"), encoding="utf-8"
        )
        done = self.run_it("fenced", "--check", tampered, python=["-O"])
        self.assertEqual(done.returncode, 1)
        self.assertIn("answer: 1 became true", done.stdout)

    def test_a_broken_pipe_gives_no_traceback(self) -> None:
        reader, writer = os.pipe()
        os.close(reader)
        self.addCleanup(os.close, writer)
        done = self.run_it("fenced", capture_output=False, stdout=writer, stderr=subprocess.PIPE)
        self.assertEqual((done.returncode, done.stderr), (2, ""))

    def test_after_a_broken_pipe_the_rest_is_discarded(self) -> None:
        class Gone(io.TextIOWrapper):
            def write(self, _: str) -> int:
                raise BrokenPipeError

        path = self.folder / "told"
        with Gone(path.open("wb")) as gone, mock.patch.object(sys, "stdout", gone):
            self.assertEqual(run_experiment.main(["fenced"]), 2)
            os.write(gone.fileno(), b"the rest")
        self.assertEqual(path.read_bytes(), b"")

    HANGING = """
import signal, sys, run_experiment
signal.signal(signal.SIGINT, signal.default_int_handler)  # a background job ignores it
def hang(scenario, processes, databases):
    job = databases.job_for("A", scenario.workers["A"])
    processes["A"].resume(job, tick=0, pause_before="write")
    print(databases.leases, flush=True)
    sys.stdin.read()
run_experiment.run_scenario = hang
sys.exit(run_experiment.main(["unfenced", *sys.argv[1:]]))
"""

    def hanging(self, *arguments: str) -> Any:
        """Start the experiment with a scenario that does not end."""
        environment = {**os.environ, "PYTHONPATH": str(HERE), "TMPDIR": str(self.folder)}
        streams: Any = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        command = [sys.executable, "-c", self.HANGING, *arguments]
        return subprocess.Popen(command, env=environment, text=True, **streams)

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_interrupted_or_killed_it_leaves_no_child(self) -> None:
        for how, ending in itertools.product(("gate", "sigstop"), (signal.SIGINT, signal.SIGKILL)):
            with self.subTest(how, ending=ending), self.hanging("--pause", how) as parent:
                folder = Path(parent.stdout.readline().strip()).parent
                self.assertTrue(folder.is_relative_to(self.folder) and folder.exists(), folder)
                parent.send_signal(ending)
                # Its children have inherited these pipes, which end when the last of them has.
                _, errors = parent.communicate(timeout=FOREVER)
                if ending == signal.SIGINT:
                    told = (130, "run_experiment.py: interrupted\n", False)
                else:
                    told = (-signal.SIGKILL, "", True)
                self.assertEqual((parent.returncode, errors, folder.exists()), told)
