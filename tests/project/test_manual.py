"""Run the examples in the README and the manual, and check the behaviour that they describe."""

import os
import re
import shutil
import signal
import subprocess
import sys
import unittest

import leases
from leasekit import cancel, hold, status
from leases import Fenced, FencedSink
from tests.project.documentation import (
    AGENT_GUIDE,
    ExampleTest,
    blocks_by_heading,
    code_blocks,
    requires_leasekit_sql,
)
from tests.support.commands import ROOT
from tests.support.slow import slow


class PythonExamplesTest(ExampleTest):
    def check_page(self, page):
        programs = code_blocks(page, "python")
        self.assertIn("# prints:", "".join(programs))
        for program in programs:
            self.check_program(program)

    @slow
    def test_first_readme_example_needs_only_leases_py(self):
        shutil.copy(ROOT / "leases.py", self.folder)
        del self.environment["PYTHONPATH"]
        program, _ = code_blocks("README.md", "python")
        self.assertIn("# prints: stale", program)
        self.check_program(program)

    @slow
    def test_killed_readme_job_resumes_and_sends_one_email(self):
        del self.environment["LEASES_DB"]
        _, program = code_blocks("README.md", "python")
        killed, resumed = (self.leases("-c", program, program=(sys.executable,)) for _ in range(2))
        self.assertEqual((abs(killed[0]), killed[1]), (9, "email sent\n"))
        self.assertEqual(resumed[:2], (0, "job finished\n"))

    def test_audit_path_quotes_the_conditions_of_the_library(self):
        statements = leases.GRANT, leases.WHILE_HELD, leases.STORE
        self.assertEqual(
            code_blocks("docs/contributing/audit.md", "sql"),
            [sql[sql.index("WHERE") :].strip() + "\n" for sql in statements],
        )

    @slow
    def test_processes_of_the_library_guide_lose_no_increment(self):
        clock, increment, *_ = code_blocks("docs/guides/library.md", "python")
        self.assertIn("# prints: 100", increment)
        self.check_program(clock + increment)

    @slow
    def test_two_workers_of_the_library_guide_complete_each_task(self):
        blocks = blocks_by_heading("docs/guides/library.md", "python")
        headings = "Supply the clock", "Run a job", "Share tasks between workers"
        program = "".join(blocks[heading] for heading in headings)
        self.check_program(f"from concurrent.futures import ProcessPoolExecutor\n{program}")
        with FencedSink(self.folder / "jobs.db") as sink:
            self.assertEqual([row.epoch for row in sink.rows()], [1] * 31)

    @slow
    def test_concepts(self):
        self.check_page("docs/concepts/leases-and-fencing.md")

    @slow
    def test_hold_guide(self):
        self.check_page("docs/guides/hold.md")
        self.assertEqual(self.query("SELECT * FROM total"), [("2026-12-02", 42)])

    def test_sink_in_the_lease_database_rejects_a_cancelled_holder(self):
        with self.assertRaises(Fenced), hold("a", db=self.db) as held, FencedSink(self.db) as sink:
            cancel("a", db=self.db)
            with sink.transaction(held.name, held.epoch):
                self.fail("the transaction was admitted")

    @slow
    def test_monitoring_examples(self):
        # tests/integration/drivers/test_sentry_guide.py runs the last, which needs Sentry's SDK.
        health, log_events, _sentry = code_blocks("docs/operations/monitoring.md", "python")
        self.check_program(health)
        self.check_program(log_events)

    @slow
    def test_tools_guide(self):
        blocks = blocks_by_heading("docs/guides/tools.md", "python")
        del blocks["Wrap an MCP server's tools"]  # see tests/integration/agents/
        self.check_program("\n".join(blocks.values()))

    @slow
    def test_queue_guide(self):
        self.check_page("docs/guides/queue.md")

    @slow
    def test_tasks_guide(self):
        *programs, clean_up = code_blocks("docs/guides/tasks.md", "python")
        for program in programs:
            self.check_program(program)
        self.check_program(clean_up, stderr="'.../@...' was given up: ...")

    @slow
    @requires_leasekit_sql
    def test_applications_guide(self):
        # tests/integration/drivers/test_web_guide.py runs the first two, which need FastAPI.
        _jobs, _web, *programs = code_blocks("docs/guides/applications.md", "python")
        self.assertIn("# prints:", "".join(programs))
        for program in programs:
            self.check_program(program)

    @slow
    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_services_guide(self):
        worker_program, client_program = code_blocks("docs/guides/services.md", "python")
        (self.folder / "worker.py").write_text(worker_program, encoding="utf-8")
        self.check_program("import worker")  # as the child of a process pool does
        worker = self.start("worker.py", program=(sys.executable,))
        self.check_program(client_program)
        self.assertIsNone(worker.poll())
        worker.terminate()
        self.assertEqual((*worker.communicate(timeout=30), worker.returncode), ("", "", 0))

    @unittest.skipUnless(os.name == "posix", "`edit` requires POSIX")
    @slow
    def test_edit_example(self):
        self.check_program(
            blocks_by_heading("docs/guides/files.md", "python")["Edit a shared file"]
        )


@slow
@unittest.skipUnless(os.name == "posix", "it requires a POSIX shell")
class ShellExamplesTest(ExampleTest):
    def test_every_console_session_prints_the_documented_output(self):
        pages = [page for page in sorted(ROOT.glob("docs/*/*.md")) if code_blocks(page, "console")]
        self.assertGreaterEqual(len(pages), 5)
        for page in sorted({*pages} - {AGENT_GUIDE}):
            self.setUp()  # each page starts with an empty directory and database
            for session in code_blocks(page, "console"):
                with self.subTest(page.name, session=session):
                    if "--end" in session and not shutil.which("git"):
                        self.skipTest("merging requires git")
                    self.check_session(session)

    def test_readme_command_publishes_its_output(self):
        del self.environment["LEASES_DB"]
        (command,) = code_blocks("README.md", "bash")
        self.assertEqual(self.shell(command), "")
        self.assertRegex((self.folder / "report.txt").read_text(), r"\d\d")

    def test_job_with_one_attempt_runs_again_after_sigterm(self):
        self.leases("add", "a")
        work = "work", "--attempts", "1", "--", "sh", "-c"
        worker = self.start(*work, "echo first >> runs; exec sleep 60")
        self.wait_for_text("runs")
        worker.terminate()
        worker.wait(30)
        self.assertEqual(self.leases(*work, "echo second >> runs"), (0, "", ""))
        self.assertEqual(self.wait_for_text("runs"), "first\nsecond\n")
        (job,) = status("a", db=self.db).jobs
        self.assertEqual((job.state, job.attempts), ("done", 1))

    def test_systemd_command_finishes_its_job_after_sigterm(self):
        (unit,) = code_blocks("docs/guides/services.md", "ini")
        _leases, *arguments, _command = re.search(r"ExecStart=(.*)", unit)[1].split()
        self.leases("add", "a")
        script = "echo started > log; until [ -e signalled ]; do sleep 0.05; done"
        worker = self.start(*arguments, "sh", "-c", script)
        self.wait_for_text("log")
        worker.terminate()
        with self.assertRaises(subprocess.TimeoutExpired):
            worker.wait(0.3)
        (self.folder / "signalled").touch()
        self.assertEqual(worker.wait(30), -signal.SIGTERM)  # a clean exit for systemd
        self.assertEqual(status("a", db=self.db).jobs[0].state, "done")

    def test_crontab_entries_stop_a_hung_run_and_publish_the_next(self):
        crontabs = "".join(code_blocks("docs/guides/commands.md", "text"))
        fixed_name, dated_name = re.findall(r"leases run .*", crontabs.replace(r"\%", "%"))
        for entry in fixed_name, dated_name:
            command = entry.replace("/srv/", "")
            self.add_command("make-report", "sh -c 'exec sleep 60'")
            self.assertRegex(self.shell(f"{command.replace('4m', '0.2s')}; echo $?"), r"124\n\Z")
            self.add_command("make-report", "touch")
            self.assertEqual(self.shell(f"{command} && rm report.md"), "")

    @unittest.skipUnless(sys.platform == "linux", "it requires GNU date")
    def test_crontab_names_stay_distinct_when_daylight_saving_ends(self):
        _, crontab = code_blocks("docs/guides/commands.md", "text")
        (date,) = re.findall(r"\$\((date .*?)\)", crontab)
        self.environment["TZ"] = "CET-1CEST,M3.5.0,M10.5.0/3"
        times = "2026-10-25T00:30", "2026-10-25T01:30"  # both are 02:30 local time
        self.assertEqual(tuple(self.shell(f"{date} -d {time}Z").strip() for time in times), times)
