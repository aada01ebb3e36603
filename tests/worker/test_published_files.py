"""A job that deletes the files of other jobs, as a build does that cleans its directory."""

from unittest import mock

from leasekit import add, work
from tests.support.holds import HoldTestCase, write_output


class PublishedFilesTest(HoldTestCase):
    def build(self, *names):
        """Return the warnings that had been logged when each job started, and at the end."""

        def handler(held):
            counts.append(len(logs.records))
            if held.name == "clean":
                for path in self.folder.glob("*.js"):
                    path.unlink()
            write_output(held, "built")

        counts = []
        add(*names)
        with self.assertLogs("leasekit", "WARNING") as logs:
            work(handler, output=self.folder / "{name}.js")
        (message,) = logs.output
        self.assertIn(repr(str(self.folder / f"{names[0]}.js")), message)
        return counts

    def test_worker_names_the_first_missing_file_before_it_returns(self):
        self.assertEqual(self.build("a", "b", "clean"), [0, 0, 0])

    @mock.patch("leasekit.worker.published_files.CHECK_SECONDS", 0)
    def test_running_worker_checks_from_time_to_time(self):
        self.assertEqual(self.build("a", "clean", "b", "c")[-1], 1)

    @mock.patch("leasekit.worker.published_files.MAX_FILES", 2)
    def test_file_is_checked_before_it_is_no_longer_watched(self):
        self.build("a", "clean", "b", "c")

    def test_interrupted_worker_checks_too(self):
        def handler(held):
            if held.name == "b":
                (self.folder / "a.js").unlink()
                raise KeyboardInterrupt
            write_output(held, "built")

        add("a", "b")
        with self.assertLogs("leasekit", "WARNING") as logs, self.assertRaises(KeyboardInterrupt):
            work(handler, output=self.folder / "{name}.js")
        self.assertIn("a.js", logs.output[-1])

    def test_files_that_exist_cause_no_warning(self):
        add("a", "b")
        with self.assertNoLogs("leasekit", "WARNING"):
            work(lambda held: write_output(held, "built"), output=self.folder / "{name}.js")
