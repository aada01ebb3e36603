"""Test the command line of run_experiment.py."""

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
from experiment.report.terminal import show_tables
from run_experiment import (
    DESCRIPTIONS,
    ExperimentError,
    show_introduction,
    show_scenario,
    write_atomically,
)
from tests.experiment.support import printed
from tests.support.core import PROJECT_ROOT, mounted_tmpfs
from tests.support.settings import encodable
from tests.support.slow import slow
from tests.support.spawned import TIMEOUT_SECONDS

RESULTS = PROJECT_ROOT / "results.json"


class ExperimentCommandTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    def run_script(self, *arguments: object, python: Any = (), **options: Any) -> Any:
        """Run the script in a subprocess, with a timeout."""
        script = options.pop("script", PROJECT_ROOT / "run_experiment.py")
        command = [sys.executable, *python, *([script] if script else []), *map(str, arguments)]
        options = {"capture_output": True, "text": True, "timeout": TIMEOUT_SECONDS, **options}
        return subprocess.run(command, **options)

    def call_main(self, *arguments: object) -> Any:
        """Call `main` in this process, which is faster than starting the script."""
        with contextlib.redirect_stdout(io.StringIO()) as out, mock.patch.dict(os.environ):
            with contextlib.redirect_stderr(io.StringIO()) as errors:
                try:
                    status = run_experiment.main([*map(str, arguments)])
                except SystemExit as error:
                    status = int(error.code or 0)
        return subprocess.CompletedProcess((), status, out.getvalue(), errors.getvalue())

    def assert_refused(self, completed: Any, *words: str) -> None:
        """Assert exit status 2 and a one-line error that contains `words`."""
        self.assertEqual(completed.returncode, 2, completed.stderr)
        self.assertEqual(len(completed.stderr.splitlines()), 1, completed.stderr)
        for word in words:
            self.assertIn(word, completed.stderr)
        self.assertNotIn("REPRODUCED", completed.stdout)

    @slow
    def test_results_are_reproduced_byte_for_byte(self) -> None:
        output = self.directory / "reproduced.json"
        options = {
            "cwd": PROJECT_ROOT,
            "timeout": 5 * TIMEOUT_SECONDS,
        }  # a full run is slow, especially in parallel with other tests
        completed = self.run_script("--check", "results.json", "--output", output, **options)
        self.assertEqual((completed.returncode, completed.stderr), (0, ""), completed.stdout)
        self.assertIn("REPRODUCED", completed.stdout.splitlines()[-1])
        expected = RESULTS.read_bytes()
        if os.name == "nt":
            left_out = {"scenarios.replaced": "Windows cannot replace an open file"}
            recorded = {"left_out": left_out, **json.loads(expected)}
            del recorded["scenarios"]["replaced"]
            expected = f"{run_experiment.format_json(recorded)}\n".encode()
        self.assertEqual(output.read_bytes(), expected)
        self.assertIn("recorded result = new, document = old", completed.stdout)
        self.assertNotIn("\x1b", completed.stdout)
        self.assertEqual([path.name for path in self.directory.iterdir()], ["reproduced.json"])

    @slow
    @unittest.skipUnless(hasattr(signal, "SIGSTOP"), "this platform has no SIGSTOP")
    def test_sigstop_gives_the_same_results(self) -> None:
        names = list(DESCRIPTIONS)
        completed = self.run_script(*names, "--pause", "sigstop", "--check", RESULTS, "--quiet")
        self.assertEqual((completed.returncode, completed.stderr), (0, ""))
        self.assertEqual(len(completed.stdout.strip().splitlines()), 2)

    @slow
    def test_output_is_written_even_if_the_check_fails(self) -> None:
        tampered, output = self.directory / "tampered.json", self.directory / "out.json"
        tampered.write_text(RESULTS.read_text(encoding="utf-8").replace("stale", "written", 1))
        with self.replay_recorded_results():
            self.assertEqual(self.call_main("--check", tampered, "--output", output).returncode, 1)
            self.assertEqual(output.read_bytes(), RESULTS.read_bytes())
            output.write_text("an older file is replaced")
            self.assertEqual(self.call_main("--output", output).returncode, 0)
        self.assertEqual(output.read_bytes(), RESULTS.read_bytes())

    @slow
    def test_invalid_results_file_is_rejected(self) -> None:
        full_text = RESULTS.read_text(encoding="utf-8")
        files: dict[str, tuple[bytes | None, str]] = {
            "missing": (None, os.strerror(errno.ENOENT)),
            "empty": (b"", "char 0"),
            "cut": (full_text.encode()[:-9], "delimiter"),
            "list": (b"[]", "not a results file"),
            "number": (b"1", "not a results file"),
            "left out": (b'{"left_out": 1}', "not a results file"),
            "binary": (b"\xff\x00", "char 0"),
            "latin-1": (b'{"caf\xe9": 1}', "utf-8"),
            "unclosed": (b"[" * 100_000, "recursion"),
            "deep": (b"[" * 100_000 + b"]" * 100_000, "recursion"),
            "digits": (b'{"a": ' + b"9" * 10_000 + b"}", "4300"),
        }
        for name, (content, cause) in files.items():
            path = self.directory / name
            if content is not None:
                path.write_bytes(content)
            with self.subTest(name):
                self.assert_refused(self.call_main("unfenced", "--check", path), name, cause)
                self.assertLess(len(self.call_main("unfenced", "--check", path).stderr), 500)
        for encoding in ("utf-8-sig", "utf-16"):  # as editors and PowerShell save it
            path.write_text(full_text, encoding=encoding)
            with self.replay_recorded_results():
                self.assertEqual(
                    self.call_main("unfenced", "--check", path).returncode, 0, encoding
                )
        self.assert_refused(
            self.call_main("unfenced", "--check", self.directory), repr(str(self.directory))
        )

    @slow
    def test_unusual_values_are_escaped_in_differences(self) -> None:
        full_text = RESULTS.read_text(encoding="utf-8")
        for old, new, expected in (
            ("true", "NaN", "NaN became true"),
            ('"tick": 10', '"tick": 1e999', "Infinity became 10"),
            ('"old"', r'"\ud800"', r'"\ud800" became "old"'),
            (
                '"events"',
                r'"a\n\u001b[2J": 1, "events"',
                r'unfenced."a\n\u001b[2J": 1 became nothing',
            ),
        ):
            tampered = self.directory / "tampered.json"
            tampered.write_text(full_text.replace(old, new, 1), encoding="utf-8")
            with self.replay_recorded_results():
                completed = self.call_main("unfenced", "--check", tampered)
            self.assertEqual((completed.returncode, completed.stderr), (1, ""))
            self.assertIn(expected, completed.stdout.splitlines()[-1])
            self.assertNotIn("\x1b", completed.stdout)

    @slow
    def test_invalid_output_path_is_rejected(self) -> None:
        same = self.directory / "same.json"
        same.write_bytes(RESULTS.read_bytes())
        link = self.directory / "link.json"
        link.hardlink_to(same)
        for output in (same, self.directory / "." / "same.json", link):
            self.assert_refused(self.call_main("--check", same, "--output", output), "--output")
        self.assertEqual(same.read_bytes(), RESULTS.read_bytes())
        wrong = {self.directory / "none" / "x.json": "none", self.directory: "regular"}
        wrong[same / "x.json"] = os.strerror(errno.ENOTDIR) if os.name == "posix" else "director"
        if os.name == "posix":
            loop = self.directory / "loop.json"
            loop.symlink_to(loop)
            too_long = os.strerror(errno.ENAMETOOLONG)
            wrong |= {self.directory / ("n" * 250): too_long, loop: "regular"}
            wrong[Path(os.devnull)] = "regular"
        before = sorted(self.directory.iterdir())
        for output, word in wrong.items():
            self.assert_refused(self.call_main("--output", output), word)
            self.assert_refused(self.call_main("--check", same, "--output", output), word)
        self.assertFalse(os.path.isfile(os.devnull))
        self.assertEqual(sorted(self.directory.iterdir()), before)

    @slow
    @unittest.skipUnless(os.name == "posix", "this platform has no /dev/stdout")
    def test_output_cannot_be_stdout_or_stderr(self) -> None:
        logs = [self.directory / "shown", self.directory / "errors"]
        for output in ("/dev/stdout", "/dev/stderr", *logs):
            with logs[0].open("a") as stdout, logs[1].open("a") as errors:
                print("an older line", file=stdout, flush=True)
                options = {"capture_output": False, "stdout": stdout, "stderr": errors}
                completed = self.run_script("--output", output, **options)
            self.assertEqual(completed.returncode, 2)
            self.assertEqual({*logs[0].read_text().splitlines()}, {"an older line"})
            self.assertIn("stdout or stderr is redirected", logs[1].read_text().splitlines()[-1])
        self.assertEqual([len(log.read_text().splitlines()) for log in logs], [4, 4])
        self.assert_refused(self.run_script("--output", "/dev/stdout"), "regular")

    def test_save_follows_symlinks(self) -> None:
        (self.directory / "sub").mkdir()
        target, link = self.directory / "sub" / "target.json", self.directory / "link.json"
        link.symlink_to(target)
        for _ in range(2):
            write_atomically("new", link)
            self.assertTrue(link.is_symlink())
            self.assertEqual(target.read_text(), "new")
        self.assertEqual([path.name for path in target.parent.iterdir()], [target.name])

    def test_full_disk_preserves_previous_results(self) -> None:
        output = self.directory / "out.json"
        output.write_text("older")
        for owner, call in ((os, "fsync"), (Path, "replace")):
            full = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            with mock.patch.object(owner, call, side_effect=full):
                with self.assertRaisesRegex(ExperimentError, os.strerror(errno.ENOSPC)):
                    write_atomically("new", output)
            self.assertEqual(output.read_text(), "older")
            self.assertEqual([*self.directory.iterdir()], [output])

    def test_full_or_read_only_file_system_is_reported(self) -> None:
        with mounted_tmpfs(self, self.directory / "small", "size=32k") as small:
            (small / "out.json").write_text("older")
            with self.assertRaisesRegex(ExperimentError, os.strerror(errno.ENOSPC)):
                write_atomically("x" * 100_000, small / "out.json")
            self.assertEqual([path.name for path in small.iterdir()], ["out.json"])
            self.assertEqual((small / "out.json").read_text(), "older")
        with mounted_tmpfs(self, self.directory / "fixed", "ro") as read_only:
            completed = self.call_main("--output", read_only / "out.json")
            self.assert_refused(completed, "can't write", os.strerror(errno.EROFS))

    @slow
    def test_invalid_options_are_rejected_in_one_line(self) -> None:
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
                self.assert_refused(self.call_main(*arguments), word)
        self.assert_refused(self.run_script("--nonsense", cwd=self.directory), "--nonsense")
        self.assertEqual(list(self.directory.iterdir()), [])

    @slow
    def test_running_from_stdin_is_rejected(self) -> None:
        source = (PROJECT_ROOT / "run_experiment.py").read_text(encoding="utf-8")
        completed = self.run_script("-", script=None, input=source, cwd=PROJECT_ROOT)
        self.assert_refused(completed, "must be run from a file")
        self.assertEqual(completed.stdout, "")

    @slow
    def test_runs_as_optimized_module_and_from_another_directory(self) -> None:
        unusual_path = self.directory / "a b#c \u00e9"
        unusual_path.mkdir()
        for name in ("leases.py", "run_experiment.py"):
            shutil.copy(PROJECT_ROOT / name, unusual_path)
        shutil.copytree(
            PROJECT_ROOT / "experiment", unusual_path / "experiment", copy_function=shutil.copy
        )
        common = ("fenced", "--check", RESULTS, "--quiet")
        copied = {"script": unusual_path / "run_experiment.py"}
        for options in (
            {"cwd": unusual_path, "python": ["-O", "-m", "run_experiment"], "script": None},
            {
                **copied,
                "cwd": self.directory,
                "env": {**os.environ, "TMPDIR": str(unusual_path), "LC_ALL": "C"},
            },
        ):
            with self.subTest(options):
                completed = self.run_script(*common, **options)
                self.assertEqual((completed.returncode, completed.stderr), (0, ""))
                self.assertIn("REPRODUCED", completed.stdout)

    @contextlib.contextmanager
    def replay_recorded_results(self) -> Iterator[Any]:
        """Make a run return the recorded results and report 2.5 seconds. Yield those results."""
        recorded = json.loads(RESULTS.read_text(encoding="utf-8"))
        tables = {name: recorded[name] for name in ("guarantees", "restores")}
        clock = mock.Mock(**{"perf_counter.side_effect": itertools.count(5, 2.5)})

        def run_scenarios(names: list[str], *_: Any, skipped: Any, **__: Any) -> Iterator[Any]:
            kept = [name for name in names if f"scenarios.{name}" not in skipped]
            return ((name, recorded["scenarios"][name]) for name in kept)

        with (
            mock.patch.object(cli, "check_all", return_value=(tables, "7 calls")),
            mock.patch.object(run_experiment, "run_scenarios", run_scenarios),
            mock.patch.object(cli, "time", clock),
            mock.patch.dict(run_experiment.PLATFORM_SKIPS, clear=True),
        ):
            yield recorded

    @slow
    def test_run_prints_traces_tables_and_verdict(self) -> None:
        versions = f"Python {platform.python_version()}, SQLite {sqlite3.sqlite_version}"
        ending = f" in 2.5 s ({versions}, {sys.platform})\n"
        with self.replay_recorded_results() as recorded:
            full_text = self.call_main("--check", RESULTS).stdout
            named = self.call_main("two_files").stdout
        verdict = f"\n\nChecked 7 calls{ending}REPRODUCED: {RESULTS} (all results)\n"
        self.assertTrue(full_text.endswith(verdict), full_text)
        expected = printed(show_scenario, "two_files", recorded["scenarios"]["two_files"])
        self.assertEqual(named, f"{printed(show_introduction)}{expected}Checked 1 scenario{ending}")

    def test_progress_is_shown_unless_quiet(self) -> None:
        with self.replay_recorded_results(), mock.patch.object(cli, "show_progress") as progress:
            for options in (), ("--quiet",):
                self.call_main(*options)
            callbacks = [call.args[3] for call in cli.check_all.mock_calls]
            self.assertEqual(callbacks, [progress, cli.no_progress])
            with mock.patch.object(cli, "explain") as explain:
                for options in ((), ("--quiet",)):
                    completed = self.call_main("--explain", "fenced", "late", *options)
                    self.assertEqual(completed.returncode, 0)
        self.assertEqual([call.args[2] for call in explain.mock_calls], [progress, cli.no_progress])

    def test_skipped_parts_are_listed_with_their_reason(self) -> None:
        skipped = {"scenarios.fenced": "it can't", "scenarios.window": "it can't"}
        with (
            self.replay_recorded_results(),
            mock.patch.object(cli, "skipped_results", return_value=skipped),
        ):
            completed = self.call_main("fenced")
        expected = "skipped: scenarios.fenced, scenarios.window (it can't)\n"
        self.assertTrue(completed.stdout.startswith(expected), completed.stdout)

    def test_interrupt_exits_with_status_130(self) -> None:
        with mock.patch.object(cli, "check_all", side_effect=KeyboardInterrupt):
            with mock.patch.object(run_experiment, "run_scenarios", return_value=()):
                completed = self.call_main("--quiet")
        expected = (130, "", "run_experiment.py: interrupted\n")
        self.assertEqual((completed.returncode, completed.stdout, completed.stderr), expected)

    def test_output_is_line_buffered_and_escapes_unencodable_characters(self) -> None:
        unusual_path = self.directory / encodable("\u00e9.json")
        shutil.copy(RESULTS, unusual_path)
        stdout = io.BytesIO()
        with (
            self.replay_recorded_results(),
            mock.patch.object(sys, "stdout", io.TextIOWrapper(stdout, "ascii")),
        ):
            self.assertEqual(run_experiment.main(["fenced", "--check", str(unusual_path)]), 0)
            self.assertIn(f"\\xe9.json (fenced){os.linesep}".encode(), stdout.getvalue())

    def test_help_includes_the_module_docstring(self) -> None:
        help_text = " ".join(self.call_main("--help").stdout.split())
        for line in (run_experiment.__doc__ or "").splitlines():
            self.assertIn(" ".join(line.split()), help_text)

    def test_sigstop_is_rejected_where_unavailable(self) -> None:
        with mock.patch.object(run_experiment, "signal", mock.Mock(spec=[])):
            self.assert_refused(self.call_main("--pause", "sigstop"), "--pause")
            self.assertEqual(run_experiment.parse_arguments(["--pause", "gate"]).pause, "gate")

    def test_scenarios_run_with_two_workers_but_not_three(self) -> None:
        for workers, runs_scenarios in ((2, True), (3, False)):
            with self.replay_recorded_results() as recorded:
                completed = self.call_main("--workers", workers)
                self.assertEqual(cli.check_all.call_args.args[0], workers)
            self.assertIs(" two_files " in completed.stdout, runs_scenarios)
            self.assertIsNot(printed(show_tables, recorded) in completed.stdout, runs_scenarios)
        self.assert_refused(self.call_main("--workers", "1"), "--workers")

    @slow
    def test_verbose_prints_every_scenario_and_counterexample(self) -> None:
        with self.replay_recorded_results() as recorded:
            completed = self.call_main("--verbose", "--check", RESULTS)
            quiet = self.call_main("--quiet", "--check", RESULTS)
        for arm in recorded["scenarios"]["every_pause"]:
            self.assertIn(f"\n {arm} ", completed.stdout)
        self.assertIn("\nunfenced: breaks split", completed.stdout)
        self.assertEqual((completed.returncode, quiet.returncode), (0, 0))
        self.assertEqual(len(quiet.stdout.splitlines()), 2)

    def test_unexpected_result_sets_the_exit_status_only_on_the_builtin_store(self):
        with self.replay_recorded_results() as recorded:
            recorded["scenarios"]["restored"]["reconciled"]["lease"][0]["epoch"] = 3
            for options, status in ((), 1), (("--quiet",), 1), (("--store", "leases"), 0):
                completed = self.call_main(*options)
                self.assertEqual(completed.returncode, status)
                *_, difference, verdict = completed.stdout.splitlines()
                self.assertEqual(
                    difference, "scenarios.restored.reconciled.lease[0].epoch: expected 2, got 3"
                )
                label = "FAILED" if status else "warning"
                self.assertRegex(verdict, f"^{label}: unexpected results in restored")
                self.assertNotIn("Every scenario ended as expected", completed.stdout)

    def test_only_internal_errors_produce_a_traceback(self) -> None:
        with mock.patch.object(
            run_experiment, "run_scenarios", side_effect=ZeroDivisionError("odd")
        ):
            with self.assertRaises(ZeroDivisionError):
                self.call_main("fenced")
            self.assert_refused(self.call_main("fenced", "--store", "leases"), "odd")

    @slow
    def test_check_detects_differences_under_optimization(self) -> None:
        tampered = self.directory / "tampered.json"
        tampered.write_text(
            RESULTS.read_text(encoding="utf-8").replace("true", "1"), encoding="utf-8"
        )
        completed = self.run_script("fenced", "--check", tampered, python=["-O"])
        self.assertEqual(completed.returncode, 1)
        self.assertIn("answer: 1 became true", completed.stdout)

    @slow
    def test_broken_pipe_produces_no_traceback(self) -> None:
        reader, writer = os.pipe()
        os.close(reader)
        self.addCleanup(os.close, writer)
        completed = self.run_script(
            "fenced", capture_output=False, stdout=writer, stderr=subprocess.PIPE
        )
        self.assertEqual((completed.returncode, completed.stderr), (2, ""))

    @slow
    def test_output_after_a_broken_pipe_is_discarded(self) -> None:
        class BrokenPipe(io.TextIOWrapper):
            def write(self, _: str) -> int:
                raise BrokenPipeError

        path = self.directory / "stdout"
        with BrokenPipe(path.open("wb")) as pipe, mock.patch.object(sys, "stdout", pipe):
            self.assertEqual(run_experiment.main(["fenced"]), 2)
            os.write(pipe.fileno(), b"the rest")
        self.assertEqual(path.read_bytes(), b"")

    HANGING_PROGRAM = """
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

    def start_hanging_run(self, *arguments: str) -> Any:
        """Start the experiment with a scenario that does not end."""
        environment = {**os.environ, "PYTHONPATH": str(PROJECT_ROOT), "TMPDIR": str(self.directory)}
        streams: Any = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
        command = [sys.executable, "-c", self.HANGING_PROGRAM, *arguments]
        return subprocess.Popen(command, env=environment, text=True, **streams)

    @slow
    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_interrupted_or_killed_run_leaves_no_children(self) -> None:
        for pause, ending in itertools.product(
            ("gate", "sigstop"), (signal.SIGINT, signal.SIGKILL)
        ):
            with (
                self.subTest(pause, ending=ending),
                self.start_hanging_run("--pause", pause) as parent,
            ):
                directory = Path(parent.stdout.readline().strip()).parent
                self.assertTrue(
                    directory.is_relative_to(self.directory) and directory.exists(), directory
                )
                parent.send_signal(ending)
                # The children inherit these pipes, so EOF means that all of them have exited.
                _, errors = parent.communicate(timeout=TIMEOUT_SECONDS)
                if ending == signal.SIGINT:
                    expected = (130, "run_experiment.py: interrupted\n", False)
                else:
                    expected = (-signal.SIGKILL, "", True)
                self.assertEqual((parent.returncode, errors, directory.exists()), expected)
