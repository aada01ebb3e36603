"""Check what docs/guides/files.md says about its recipe for workspaces."""

import io
import os
from contextlib import redirect_stdout
from pathlib import Path
from unittest import mock

from leasekit import Held, JobUnfinished, add, forget, result
from leasekit.testing import run_job
from tests.project.documentation import ExampleTest, code_blocks
from tests.support.slow import slow


@slow
class WorkspaceTest(ExampleTest):
    def setUp(self):
        super().setUp()
        self.addCleanup(os.chdir, Path.cwd())
        os.chdir(self.folder)
        patcher = mock.patch.dict(os.environ, LEASES_DB=str(self.db))
        patcher.start()
        self.addCleanup(patcher.stop)
        _edit, self.program = code_blocks("docs/guides/files.md", "python")
        self.recipe = {}
        with redirect_stdout(io.StringIO()):
            exec(self.program, self.recipe)
        self.clean = self.recipe["delete_other_workspaces"]

    def complete(self, name):
        return Path(run_job(self.recipe["write_report"], name=name, db=os.environ["LEASES_DB"]))

    def write_only(self, name):
        """Write as an attempt with epoch 1 that does not complete its job."""
        return Path(self.recipe["write_report"](Held(name, 1, None, None)))

    def test_program_prints_the_report(self):
        self.environment["LEASES_DB"] = str(self.folder / "new.db")
        self.check_program(self.program)

    def test_only_the_result_remains_even_if_an_epoch_is_repeated(self):
        early, published = self.write_only("a"), self.complete("a")
        self.clean("a")
        late = self.write_only("a")
        self.assertFalse(early.exists())
        self.assertNotEqual(late, published)
        self.clean("a")
        self.assertEqual(list(published.parent.iterdir()), [published])

    def test_unfinished_job_keeps_its_workspace(self):
        add("a")
        running = self.write_only("a")
        self.assertRaises(JobUnfinished, self.clean, "a")
        self.assertTrue(running.exists())

    def test_names_affect_neither_other_jobs_nor_other_directories(self):
        published = {name: self.complete(name) for name in ("a", "a/1", "a1", "..", "/", "*")}
        for name in published:
            self.clean(name)
        for workspace in published.values():
            self.assertEqual(workspace.resolve().parents[1], self.folder / "workspaces")
            self.assertTrue((workspace / "report.md").exists())

    def test_job_that_is_added_again_during_the_call_keeps_its_workspace(self):
        def recreate_database(name):
            os.environ["LEASES_DB"] = str(self.folder / "recreated.db")

        for reset in forget, recreate_database:

            def read_and_rerun(name, reset=reset):
                old = result(name)
                reset(name)
                self.complete(name)
                return old

            with self.subTest(reset.__name__):
                with mock.patch.dict(self.recipe, result=read_and_rerun):
                    self.clean("report")
                published = Path(result("report"))
                self.assertTrue(published.exists())
                self.clean("report")
                self.assertEqual(list(published.parent.iterdir()), [published])

    def test_nothing_is_deleted_if_the_result_is_missing(self):
        published = Path(result("report"))
        other = published.rename(published.with_name("2-newer"))
        self.clean("report")
        self.assertTrue(other.exists())
