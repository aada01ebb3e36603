"""Run the example programs as examples/README.md shows them, and check their effects."""

import asyncio
import gzip
import io
import os
import shutil
import sys
import unittest
from contextlib import redirect_stdout
from unittest import mock

from examples import asyncio_queue, cron_job, fenced_import
from leasekit import add, cancel, hold, status
from tests.project.documentation import code_blocks, requires_leasekit_sql
from tests.support.commands import ROOT, CommandTest
from tests.support.slow import slow

README = "examples/README.md"


@slow
class ExampleProgramTest(CommandTest):
    """Runs documented commands in a copy of the examples, with no packages installed."""

    def setUp(self):
        super().setUp()
        self.checkout = self.folder / "checkout"
        for name in "examples", "docs/guides":
            # The default, copy2, calls CopyFile2, which Wine 8 does not implement.
            shutil.copytree(ROOT / name, self.checkout / name, copy_function=shutil.copy)
        self.target = self.folder / "new directory"
        self.db = self.target / "jobs.db"
        del self.environment["LEASES_DB"]

    def run_example(self, name):
        """Run the README's command, with `self.target` in place of its directory in /tmp."""
        commands = "".join(code_blocks(README, "sh")).splitlines()
        (command,) = (line for line in commands if f"examples.{name}" in line.split())
        _python, *arguments = command.split()
        arguments = [str(self.target) if arg.startswith("/tmp/") else arg for arg in arguments]
        before = set(self.checkout.rglob("*"))
        # Ignore site-packages, and write no bytecode. PYTHONPATH provides the library.
        result = self.leases(*arguments, program=(sys.executable, "-SB"), cwd=self.checkout)
        self.assertEqual(set(self.checkout.rglob("*")), before)
        return result

    def output_of(self, name):
        exit_status, stdout, stderr = self.run_example(name)
        self.assertEqual((exit_status, stderr), (0, ""))
        return stdout

    def test_stale_write_is_rejected_using_only_leases_py(self):
        shutil.copy(ROOT / "leases.py", self.checkout)
        del self.environment["PYTHONPATH"]
        output = self.output_of("stale_write")
        self.assertIn("A writes: stale\nstored: report by B\n", output)
        self.assertIn(output, code_blocks(README, "text"))

    def test_cron_job_publishes_a_report_and_records_it_as_done(self):
        output = self.output_of("cron_job")
        report = (self.target / "report.txt").read_text()
        self.assertRegex(report, r"\A\d{4}-\d\d-\d\d: \d+ bytes free\n\Z")
        day, _, _ = report.partition(":")
        self.assertEqual(output, f"report/{day}: published\n")
        (job,) = status(f"report/{day}", db=self.db).jobs
        self.assertEqual(job.state, "done")

    def test_queue_compresses_each_file_once(self):
        source = self.checkout / "docs" / "guides"
        self.output_of("job_queue")
        (source / "new.txt").write_bytes(b"added later")
        self.assertEqual(self.output_of("job_queue"), "jobs added: 1\ncompressing new.txt\n")
        self.assertEqual(
            {path.stem: gzip.decompress(path.read_bytes()) for path in self.target.glob("*.gz")},
            {path.name: path.read_bytes() for path in source.iterdir()},
        )

    def test_queue_retries_and_reports_a_failing_job(self):
        self.target.mkdir()
        add("deleted.txt", db=self.db)
        exit_status, stdout, stderr = self.run_example("job_queue")
        self.assertEqual((exit_status, stderr.splitlines()[-1]), (1, "given up: deleted.txt"))
        self.assertEqual(stdout.count("compressing deleted.txt"), 2)
        self.assertFalse((self.target / "deleted.txt.gz").exists())
        self.assertTrue((self.target / "library.md.gz").exists())

    @requires_leasekit_sql
    def test_import_stores_each_row_once(self):
        self.assertIn(self.output_of("fenced_import"), code_blocks(README, "text"))
        self.assertEqual(self.output_of("fenced_import"), "already done\nrows: 3\n")
        self.db = self.target / "shop.db"
        self.assertEqual(self.query("SELECT * FROM payment"), fenced_import.PAYMENTS)

    @unittest.skipUnless(os.name == "posix", "it requires SIGKILL")
    def test_agent_resumes_after_sigkill_and_repeats_no_call(self):
        exit_status, output, stderr = self.run_example("agent")
        self.assertEqual(exit_status, 0, stderr)
        self.assertRegex(stderr, r"\A'ticket/42' was taken over from .*\n\Z")
        self.assertIn("the worker was killed\nattempt 2\n", output)
        self.assertIn(output, code_blocks(README, "text"))
        self.assertEqual(self.output_of("agent"), "result: delivered\n")
        for log in "model.log", "mail.log":
            self.assertEqual(len((self.target / log).read_text().splitlines()), 1, log)
        (job,) = status("ticket/42", db=self.db).jobs
        self.assertEqual((job.state, job.attempts), ("done", 2))

    def test_asyncio_queue_saves_each_page_once(self):
        self.output_of("asyncio_queue")
        self.assertEqual(
            {path.name: path.read_text() for path in self.target.glob("*.html")},
            {f"page-{number}.html": f"<h1>page-{number}</h1>\n" for number in range(10)},
        )
        self.assertEqual(self.output_of("asyncio_queue"), "")


class CronExampleTest(CommandTest):
    """Passes the day explicitly, so that midnight cannot affect the tests."""

    def setUp(self):
        super().setUp()
        self.report = self.folder / "report.txt"

    def publish(self, day):
        with redirect_stdout(io.StringIO()) as stdout:
            cron_job.publish_report(self.folder, day)
        return stdout.getvalue()

    def test_report_is_replaced_once_per_day(self):
        self.publish("monday")
        self.report.write_text("unchanged")
        self.assertEqual(self.publish("monday"), "report/monday: already done\n")
        self.assertEqual(self.report.read_text(), "unchanged")
        self.publish("tuesday")
        self.assertIn("tuesday", self.report.read_text())

    def test_overlapping_run_publishes_nothing(self):
        with hold("report/monday", db=self.db):
            self.assertEqual(self.publish("monday"), "report/monday: running elsewhere\n")
        self.assertFalse(self.report.exists())

    def test_run_that_loses_its_lease_fails_without_publishing(self):
        def cancel_during_work(directory):
            cancel("report/monday", db=self.db)
            return mock.Mock(free=0)

        with mock.patch.object(cron_job, "shutil", disk_usage=cancel_during_work):
            self.assertRaisesRegex(SystemExit, "lease was lost", self.publish, "monday")
        self.assertFalse(self.report.exists())


class AsyncioExampleTest(CommandTest):
    def test_five_pages_are_fetched_concurrently(self):
        started = []
        five_started = asyncio.Event()

        async def fetch(page):
            started.append(page)
            if len(started) == 5:
                five_started.set()
            await five_started.wait()
            return page

        with mock.patch.object(asyncio_queue, "fetch", fetch), redirect_stdout(io.StringIO()):
            failed = asyncio.run(asyncio.wait_for(asyncio_queue.save_pages(self.folder), 30))
        self.assertEqual(failed, [])


class ExampleNamesTest(unittest.TestCase):
    def test_no_example_shadows_a_standard_module(self):
        names = {path.stem for path in ROOT.glob("examples/*.py")}
        self.assertEqual(names & sys.stdlib_module_names, set())


@unittest.skipUnless(os.name == "posix", "the servers require POSIX")
@slow
class ToolTest(CommandTest):
    """The commands of tools/README.md work without installation."""

    def run_module(self, *arguments):
        return self.leases(*arguments, program=(sys.executable, "-ESBm"), cwd=ROOT)

    def test_server_command_reports_a_missing_program(self):
        self.environment["PATH"] = str(self.folder)
        message = "redis-server is not installed (Debian package: redis-server)\n"
        self.assertEqual(
            self.run_module("tools.servers", "redis", "--", "true"),
            (2, "", f"python3 -m tools.servers: {message}"),
        )
