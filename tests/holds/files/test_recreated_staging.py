"""Work that creates the parent of its output again, as many programs do before they write."""

import os
import shutil
import sys
import unittest
from contextlib import ExitStack, suppress
from pathlib import Path
from subprocess import PIPE, Popen
from unittest import mock

from leasekit import LeaseLost, add, cancel, edit, hold, work
from leasekit.holds.files.publish import StagedFile
from leasekit.holds.lease_client import LeaseClient
from tests.support.commands import LEASES, ROOT
from tests.support.holds import HoldTestCase, clock_ahead, write_output
from tests.support.slow import slow

on_linux = unittest.skipUnless(sys.platform == "linux", "it requires Linux")


def create_parent_and_write(held, text="A"):
    held.output.parent.mkdir(parents=True, exist_ok=True)
    write_output(held, text)


class RecreatedStagingTestCase(HoldTestCase):
    def setUp(self):
        super().setUp()
        self.file = self.folder / "out" / "a.md"
        self.file.parent.mkdir()
        self.file.write_text("old")
        self.other_db = self.folder / "other.db"

    def publish_successor(self, **options):
        with clock_ahead(hours=1), hold("b", output=self.file, **options) as held:
            write_output(held, "B")

    def assert_refused_after(self, action):
        with self.assertRaises(LeaseLost), hold("a", output=self.file, ttl=600) as held:
            action()
            create_parent_and_write(held)

    def assert_only_file(self, text):
        self.assertEqual((os.listdir(self.file.parent), self.file.read_text()), (["a.md"], text))

    def clean(self):
        shutil.rmtree(self.file.parent)


class StaleHolderTest(RecreatedStagingTestCase):
    def test_successor_is_kept(self):
        for db in self.db, self.other_db:
            with self.subTest(db.name):
                self.assert_refused_after(lambda db=db: self.publish_successor(db=db))
                self.assert_only_file("B")

    def test_successor_in_another_database_is_kept_without_proc(self):
        with mock.patch("leasekit.holds.files.publish.sys", platform="darwin"):
            self.assert_refused_after(lambda: self.publish_successor(db=self.other_db))
        self.assert_only_file("B")

    def test_successor_is_kept_although_the_stale_work_cleaned_first(self):
        def clean_and_lose():
            self.clean()
            self.file.parent.mkdir()
            self.publish_successor()

        self.assert_refused_after(clean_and_lose)
        self.assert_only_file("B")

    def test_running_successor_in_another_database_is_noticed_after_a_clean(self):
        def clean_and_lose():
            self.clean()
            self.file.parent.mkdir()
            successor = stack.enter_context(hold("b", output=self.file, db=self.other_db))
            write_output(successor, "B")

        with ExitStack() as stack:
            self.assert_refused_after(clean_and_lose)
        self.assert_only_file("B")

    @on_linux
    def test_file_that_a_consumer_has_taken_is_not_published_again(self):
        def publish_and_consume():
            self.publish_successor(db=self.other_db)
            self.file.unlink()

        self.assert_refused_after(publish_and_consume)
        self.assertEqual(os.listdir(self.file.parent), [])

    @on_linux
    def test_work_that_deletes_its_successors_file_warns(self):
        def lose_and_clean():
            self.publish_successor()
            self.clean()

        with self.assertLogs("leasekit", "WARNING") as logs:
            self.assert_refused_after(lose_and_clean)
        self.assertEqual(sum("output is lost" in line for line in logs.output), 1)

    @slow
    def test_missing_file_is_not_reported_unless_a_successor_has_come_and_gone(self):
        def lose():
            with clock_ahead(hours=1):
                write_output(stack.enter_context(hold("b", output=self.file)), "B")

        with self.assertLogs("leasekit") as logs:
            # An outage would delay that call to the database.
            with mock.patch.object(LeaseClient, "describe_loss", side_effect=AssertionError):
                with suppress(KeyError), hold("a", output=self.file):
                    self.clean()
                    raise KeyError
            self.file.parent.mkdir()
            with ExitStack() as stack:
                self.assert_refused_after(lose)
            add("cancelled")
            work(lambda held: cancel(held.name), output=self.file.with_name("{name}"))
            self.assert_refused_after(self.publish_successor)
        self.assertNotIn("output is lost", "".join(logs.output))

    @slow
    @unittest.skipUnless(os.name == "posix", "commands require POSIX")
    def test_successor_of_a_command_is_kept(self):
        script = 'echo; read go; mkdir -p "$(dirname "$LEASE_OUTPUT")"; echo A > "$LEASE_OUTPUT"'
        command = [*LEASES, "run", "a", "--ttl", "600", "--output", self.file, "sh", "-c", script]
        for db in self.db, self.other_db:
            with (
                self.subTest(db.name),
                Popen(command, stdin=PIPE, stdout=PIPE, stderr=PIPE, cwd=ROOT) as run,
            ):
                run.stdout.readline()
                self.publish_successor(db=db)
                run.communicate(b"\n")
                self.assertEqual(run.returncode, 76)
                self.assert_only_file("B")

    @unittest.skipUnless(os.name == "posix", "edit requires POSIX")
    def test_edit_is_kept(self):
        def publish_edit():
            with clock_ahead(hours=1), edit(self.file) as held:
                write_output(held, "B")

        self.assert_refused_after(publish_edit)
        self.assert_only_file("B")

    def test_directory_that_is_created_again_just_before_the_rename_is_not_published(self):
        def lose_and_rename(output, rename=StagedFile._rename):
            patch.stop()
            self.publish_successor()
            create_parent_and_write(held)
            rename(output)

        patch = mock.patch.object(StagedFile, "_rename", lose_and_rename)
        self.addCleanup(patch.stop)
        with self.assertRaises(LeaseLost), hold("a", output=self.file, ttl=600) as held:
            write_output(held, "A")
            patch.start()
        self.assert_only_file("B")

    @slow
    def test_job_is_requeued_without_an_attempt(self):
        def handler(held):
            seen.append(self.file.read_text())
            if len(seen) == 1:
                with clock_ahead(hours=1), suppress(KeyError), hold("b", output=self.file):
                    raise KeyError
            create_parent_and_write(held, f"run {len(seen)}")

        seen = []
        add("a")
        self.assertEqual(work(handler, output=self.file.with_name("{name}.md"), attempts=1), [])
        self.assertEqual(seen, ["old", "old"])

    def test_job_that_is_cancelled_after_its_last_check_is_not_published(self):
        def cancel_and_publish(output, publish=StagedFile.publish):
            if name == "cleaned":  # so that `cancel` finds no directory
                shutil.rmtree(output.path.parents[1])
                output.path.parents[1].mkdir()
            cancel(name)
            output.path.parent.mkdir()
            output.path.write_text("A")
            publish(output)

        for name in "plain", "cleaned":
            add(name)
            with self.subTest(name), mock.patch.object(StagedFile, "publish", cancel_and_publish):
                work(create_parent_and_write, output=self.file.with_name("{name}"))
                self.assertFalse(self.file.with_name(name).exists())


class OnlyHolderTest(RecreatedStagingTestCase):
    def test_work_can_clear_its_staging_directory(self):
        with hold("a", output=self.file) as held:
            shutil.rmtree(held.output.parent)
            create_parent_and_write(held)
        self.assert_only_file("A")

    def test_what_is_written_after_a_clean_is_kept_but_not_published(self):
        with self.assertRaisesRegex(OSError, "git clean"), hold("a", output=self.file) as held:
            self.clean()
            create_parent_and_write(held)
        (kept,) = self.file.parent.iterdir()
        self.assertEqual((kept / "a.md").read_text(), "A")

    @on_linux
    def test_work_that_also_restores_the_target_leaks_no_descriptor(self):
        def count_descriptors():
            paths = map(os.path.realpath, Path("/proc/self/fd").iterdir())
            return sum(str(self.file.parent) in path for path in paths)

        with self.assertRaisesRegex(OSError, "git clean"), hold("a", output=self.file) as held:
            self.clean()
            create_parent_and_write(held)
            self.file.write_text("restored")
        self.assertEqual((self.file.read_text(), count_descriptors()), ("restored", 0))
