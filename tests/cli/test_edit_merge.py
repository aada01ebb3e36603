"""`leases edit --begin` and `--end`: merging a copy with concurrent changes to the file."""

import errno
import itertools
import os
import shutil
import signal
import stat
import subprocess
import sys
import time
import unittest
from pathlib import Path
from unittest import mock

from leasekit import hold
from leasekit.backends.retry import POLL_SECONDS
from leasekit.cli.exits import CommandError
from leasekit.holds.files import copies, swap
from tests.cli.edits import OLD, EditCommandTestCase, quoted_paths
from tests.support.commands import LIMIT_AFTER_START, TIMEOUT_SECONDS, patched_leases
from tests.support.settings import make_executable
from tests.support.slow import slow


@unittest.skipUnless(shutil.which("git"), "merging requires git")
class BeginEndTest(EditCommandTestCase):
    """--begin creates a copy, and --end merges it. The two steps share nothing but files."""

    def setUp(self) -> None:
        super().setUp()
        self.copy = self.folder / "mine.md"
        self.edit("--begin", "mine.md")

    def abandon_edit(self, line: str) -> Path:
        """Append `line` with a command that then fails, and return the path of its copy."""
        script = f'echo {line} >> "$LEASE_OUTPUT"; exit 3'
        _, _, stderr = self.run_in_process("edit", "plan.md", "--", "sh", "-c", script)
        return quoted_paths(stderr)[0]

    def test_both_changes_are_merged(self) -> None:
        self.assertEqual(stat.S_IMODE(self.copy.stat().st_mode), 0o600)
        self.assertEqual((self.folder / ".mine.md.begun/.gitignore").read_text(), "*\n")
        self.copy.write_text("ONE\ntwo\nthree\n")
        self.file.write_text(f"{OLD}four\n")
        self.edit("--end", "mine.md")
        self.assertEqual(self.file.read_text(), "ONE\ntwo\nthree\nfour\n")
        self.assertEqual(self.file_names(), {"plan.md"})

    def test_conflict_is_marked_in_the_copy_until_resolved(self) -> None:
        self.copy.write_text(f"{OLD}ours\n")
        self.file.write_text(f"{OLD}theirs\n")
        message = (
            "has merge conflicts; reread it, resolve the marked conflicts, and run --end again"
        )
        for _ in range(2):  # retrying without resolving the conflict changes nothing
            self.edit("--end", "mine.md", status=76, message=f"'mine.md' {message}")
            self.assertEqual(self.file.read_text(), f"{OLD}theirs\n")
        marked = self.copy.read_text()
        for marker in "<<<<<<< others\n", ">>>>>>> yours\n":
            self.copy.write_text(marked.replace(marker, ""))
            self.edit("--end", "mine.md", status=76, message=f"'mine.md' {message}")
        self.assertRegex(marked, "(?s)<<<<<<< .*theirs.*=======.*ours.*>>>>>>> yours")
        self.file.write_text(f"zero\n{OLD}theirs\n")
        self.copy.write_text(f"{OLD}theirs and ours\n")
        self.edit("--end", "mine.md")
        self.assertEqual(self.file.read_text(), f"zero\n{OLD}theirs and ours\n")

    @slow
    def test_full_disk_during_a_conflict_loses_no_change(self) -> None:
        def fill_disk(source, target, copyfile=shutil.copyfile):
            if f".{copy.name}.begun" in str(target) and next(writes) >= successful_writes:
                Path(target).write_text("")
                raise OSError(errno.ENOSPC, "disk full")
            return copyfile(source, target)

        for successful_writes in range(3):
            writes = itertools.count()
            self.file.write_text(OLD)
            copy = self.folder / f"{successful_writes}.md"
            self.edit("--begin", copy.name)
            copy.write_text(f"{OLD}ours\n")
            self.file.write_text(f"{OLD}theirs\n")
            with mock.patch("shutil.copyfile", fill_disk):
                status, _, stderr = self.run_in_process("edit", "plan.md", "--end", copy.name)
            self.assertEqual(status, 76)
            self.assertIn("disk full", stderr)
            self.assertEqual(self.run_in_process("edit", "plan.md", "--end", copy.name)[0], 76)
            self.assertRegex(copy.read_text(), "(?s)theirs\n.*\nours\n")
            self.assertEqual(self.file.read_text(), f"{OLD}theirs\n")

    def test_existing_conflict_markers_do_not_block_publishing(self) -> None:
        self.file.write_text("<<<<<<< others\n")
        self.edit("--begin", "./-a.md")
        (self.folder / "-a.md").write_text("<<<<<<< others\nours\n")
        self.edit("--end", "./-a.md")
        self.assertEqual(self.file.read_text(), "<<<<<<< others\nours\n")

    def test_existing_conflict_markers_do_not_hide_a_new_conflict(self) -> None:
        for old, ours, theirs in ("", "ours\n", "theirs\n"), ("\0", "\0ours", "\0theirs"):
            self.copy.unlink()
            self.file.write_text(f"<<<<<<< others\n{old}")
            self.edit("--begin", "mine.md")
            self.copy.write_text(f"<<<<<<< others\n{ours}")
            text = f"<<<<<<< others\n{theirs}"
            self.file.write_text(text)
            for _ in range(2):
                self.assertEqual(self.run_in_process("edit", "plan.md", "--end", "mine.md")[0], 76)
                self.assertEqual(self.file.read_text(), text)
            self.assertIn(ours, self.copy.read_text())

    def test_copy_is_kept_while_the_file_is_held(self) -> None:
        self.copy.write_text("ours")
        with hold("job", output=self.file, db=self.db) as held:
            argv = "--end", "mine.md", "--db", "jobs.db", "--wait", "0"
            self.assertEqual(self.run_in_process("edit", "plan.md", *argv)[0], 75)
            held.output.write_text(OLD)
        self.edit("--end", "mine.md")
        self.assertEqual(self.file.read_text(), "ours")

    def test_merge_error_keeps_its_status_and_message(self) -> None:
        for status, message in (3, ""), (76, "it was cancelled"):
            with mock.patch(
                "leasekit.cli.commands.edit.run_under_lease",
                side_effect=CommandError(status, message),
            ):
                self.edit("--end", "mine.md", status=status, message=message)

    def test_overwriting_a_conflicted_copy_reverts_no_unrelated_change(self) -> None:
        self.copy.write_text(f"ours\n{OLD}")
        self.file.write_text(f"theirs\n{OLD}four\n")
        for theirs in "theirs", "theirs again":  # the file changes again after the first conflict
            self.assertEqual(self.run_in_process("edit", "plan.md", "--end", "mine.md")[0], 76)
            self.copy.write_text(f"ours\n{OLD}")
            self.file.write_text(self.file.read_text().replace(theirs, "theirs again"))
        self.edit("--end", "mine.md")
        self.assertEqual(self.file.read_text(), f"ours\n{OLD}four\n")

    def test_conflict_keeps_the_copy_private_and_its_bases_read_only(self):
        self.copy.write_text("ours\n")
        self.file.write_text("theirs\n")
        self.assertEqual(self.run_in_process("edit", "plan.md", "--end", "mine.md")[0], 76)
        self.assertEqual(stat.S_IMODE(self.copy.stat().st_mode), 0o600)
        bases = {
            path.name: (path.read_text(), stat.S_IMODE(path.stat().st_mode))
            for path in self.folder.glob(".mine.md.begun/*/*")
        }
        self.assertEqual(bases, {"plan.md": ("theirs\n", 0o400), "plan.md.old": (OLD, 0o400)})

    def test_resolved_conflict_is_published_without_git(self):
        self.copy.write_text("ours\n")
        self.file.write_text("theirs\n")
        self.assertEqual(self.run_in_process("edit", "plan.md", "--end", "mine.md")[0], 76)
        self.copy.write_text("resolved\n")
        self.environment["PATH"] = str(self.folder)
        self.edit("--end", "mine.md")
        self.assertEqual(self.file.read_text(), "resolved\n")

    def test_union_keeps_both_sides(self) -> None:
        self.copy.write_text(f"{OLD}ours\n")
        self.file.write_text(f"{OLD}theirs\n")
        self.edit("--end", "mine.md", "--union")
        self.assertEqual(self.file.read_text(), f"{OLD}theirs\nours\n")

    def test_binary_conflict_keeps_both_versions(self) -> None:
        self.copy.write_bytes(b"\0ours")
        self.edit("--end", "mine.md")  # the file is unchanged, so no merge is needed
        self.edit("--begin", "mine.md")
        self.copy.write_bytes(b"\0mine")
        self.file.write_bytes(b"\0theirs")
        message = "cannot be merged by git; create a new copy with --begin and redo your change"
        self.edit("--end", "mine.md", status=76, message=f"'mine.md' {message}")
        self.assertEqual((self.file.read_bytes(), self.copy.read_bytes()), (b"\0theirs", b"\0mine"))

    def test_begin_does_not_overwrite_an_existing_copy(self) -> None:
        self.copy.write_text(f"{OLD}ours\n")
        message = "'mine.md' already exists; choose another path for the copy"
        self.edit("--begin", "mine.md", status=2, message=message)
        self.edit("--end", "mine.md")
        self.assertEqual(self.file.read_text(), f"{OLD}ours\n")

    def test_end_rejects_a_copy_of_another_file(self) -> None:
        self.copy.write_text("ours")
        (self.folder / "sub").mkdir()
        for name in "other.md", "sub/plan.md":
            other = self.folder / name
            other.write_text("other")
            status, _, stderr = self.run_in_process("edit", name, "--end", "mine.md")
            self.assertEqual((status, other.read_text()), (2, "other"))
            self.assertIn("'mine.md' is not an active copy of", stderr)
        self.copy.unlink()
        self.assertEqual(self.run_in_process("edit", "plan.md", "--end", "mine.md")[0], 2)
        self.assertEqual(self.run_in_process("edit", "sub/plan.md", "--begin", "mine.md")[0], 0)
        self.assertEqual(self.run_in_process("edit", "plan.md", "--end", "mine.md")[0], 2)

    def test_write_just_before_the_exchange_is_merged_on_retry(self) -> None:
        def write_then_exchange(new: str, file: str) -> bool:
            with mock.patch.object(swap, "exchange", real_exchange):
                if self.file.read_text() == OLD:
                    self.file.write_text(f"zero\n{OLD}")
                return real_exchange(new, file)

        real_exchange = swap.exchange
        kept_copy = self.abandon_edit("four")
        for copy in kept_copy, self.copy:  # the first is subject to pruning
            self.file.write_text(OLD)
            self.copy.write_text(f"{OLD}four\n")
            clock = mock.Mock(wraps=time, sleep=mock.Mock())
            with mock.patch.object(swap, "exchange", write_then_exchange):
                with mock.patch("leasekit.cli.commands.edit.time", clock):
                    self.assertEqual(
                        self.run_in_process("edit", "plan.md", "--end", str(copy))[0], 0
                    )
            clock.sleep.assert_called_once_with(POLL_SECONDS)
            self.assertEqual(self.file.read_text(), f"zero\n{OLD}four\n")

    def test_another_edit_can_prune_while_one_tries_the_exchange(self) -> None:
        def prune_then_exchange(first: str, second: str, exchange=swap.exchange) -> bool:
            copies.prune_unpublished(str(self.file))
            return exchange(first, second)

        with mock.patch.object(swap, "exchange", prune_then_exchange):
            self.edit("--begin", "other.md")
            self.edit("--", "true")

    def test_without_an_exchange_or_a_database_nothing_begins_or_ends(self) -> None:
        self.copy.write_text(f"{OLD}ours\n")
        with mock.patch.object(swap, "exchange", return_value=False):
            for arguments in ("--begin", "other.md"), ("--end", "mine.md"):
                status, _, stderr = self.run_in_process("edit", "plan.md", *arguments)
                self.assertEqual((status, "--db" in stderr), (125, True))
        self.assertEqual((self.file.read_text(), self.copy.exists()), (OLD, True))

    def test_copy_or_file_with_a_wal_is_refused(self) -> None:
        for wal in '"$LEASE_OUTPUT-wal"', "plan.md-wal":
            script = f'echo new > "$LEASE_OUTPUT"; printf "7\\177\\006\\203" > {wal}'
            status, _, stderr = self.run_in_process("edit", "plan.md", "sh", "-c", script)
            self.assertEqual((status, "-wal'; close" in stderr), (125, True))
        (self.folder / "plan.md-wal").rename(self.folder / "mine.md-wal")
        self.assertEqual(self.run_in_process("edit", "plan.md", "--end", "mine.md")[0], 125)
        self.assertEqual(self.file.read_text(), OLD)

    def test_failed_merge_changes_neither_version(self) -> None:
        tools = self.folder / "tools"
        tools.mkdir()
        self.environment["PATH"] = str(tools)
        self.copy.write_text("ours")
        self.file.write_text("theirs")
        self.assertEqual(
            self.run_in_process("edit", "plan.md", "--end", "mine.md")[0], 127
        )  # without git
        git = tools / "git"
        git.write_text('#!/bin/sh\nshift $(($# - 3)); : > "$1"; exit 255\n')
        make_executable(git)
        self.assertEqual(self.run_in_process("edit", "plan.md", "--end", "mine.md")[0], 76)
        self.assertEqual((self.file.read_text(), self.copy.read_text()), ("theirs", "ours"))

    def test_resolved_copy_is_not_pruned(self) -> None:
        kept_copy = self.abandon_edit("ours")
        for theirs in "theirs", "theirs again":  # round two first merges the resolved copy
            self.file.write_text(f"{OLD}{theirs}\n")
            self.assertEqual(self.run_in_process("edit", "plan.md", "--end", str(kept_copy))[0], 76)
            kept_copy.write_text(f"{OLD}resolved\n")
        self.edit("--", "true", message=f"unpublished changes are kept in {str(kept_copy)!r}")
        self.assertEqual(kept_copy.read_text(), f"{OLD}resolved\n")

    def test_copy_is_not_pruned_while_end_publishes_it(self) -> None:
        def prune_then_exchange(new: str, file: str) -> bool:
            before = self.file.read_text()
            text = kept_copy.read_text()
            self.file.write_text(text)  # makes the copy look redundant
            copies.prune_unpublished(file)
            self.file.write_text(before)
            self.assertEqual(kept_copy.read_text(), text)
            return real_exchange(new, file)

        real_exchange = swap.exchange
        kept_copy = self.abandon_edit("four")
        with mock.patch.object(swap, "exchange", prune_then_exchange):
            self.assertEqual(self.run_in_process("edit", "plan.md", "--end", str(kept_copy))[0], 0)
        self.assertEqual(self.file.read_text(), f"{OLD}four\n")

    def test_end_stops_retrying_when_the_wait_expires(self) -> None:
        def write_then_exchange(new: str, file: str) -> bool:
            is_undo = "ours" in self.file.read_text()
            if not is_undo and len(calls) < 9:  # bounded, so that endless retries fail the test
                self.file.write_text(f"{len(calls)}\n{OLD}")
            calls.append(new)
            return real_exchange(new, file)

        calls = []
        real_exchange = swap.exchange
        self.copy.write_text(f"{OLD}ours\n")
        message = "another process changed it; keep 'mine.md', wait a moment, and run --end again"
        with mock.patch.object(swap, "exchange", write_then_exchange):
            self.edit(
                "--end",
                "mine.md",
                "--wait",
                "0",
                status=76,
                message=f"'plan.md' was not replaced because {message}",
            )
        self.edit("--end", "mine.md")
        self.assertEqual(self.file.read_text(), f"0\n{OLD}ours\n")


@unittest.skipUnless(shutil.which("git"), "merging requires git")
class MergeResultTest(EditCommandTestCase):
    """The result of --end depends only on the three versions."""

    def merge(self, base: str, theirs: str, ours: str, *options: str) -> tuple[int, str]:
        """Return the exit status and the merged text, which is in the copy after a conflict."""
        copy = self.folder / "mine.md"
        copy.unlink(missing_ok=True)
        self.file.write_text(base)
        self.edit("--begin", str(copy))
        self.file.write_text(theirs)
        copy.write_text(ours)
        status = self.run_in_process("edit", "plan.md", "--end", str(copy), *options)[0]
        return status, (copy if status else self.file).read_text()

    def write_before_publishing(self, text: str):
        """Return a patch that overwrites the file between the merge and its publication."""

        def write() -> None:
            self.file.write_text(text)

        return mock.patch("leasekit.holds.files.edit.EditContextManager.confirm", side_effect=write)

    def assert_default_merge(self) -> None:
        versions = OLD, f"{OLD}a\ndone\n", f"{OLD}b\ndone\n"
        self.assertEqual(self.merge(*versions, "--union"), (0, f"{OLD}a\ndone\nb\ndone\n"))
        conflict = f"{OLD}<<<<<<< others\na\n=======\nb\n>>>>>>> yours\ndone\n"
        self.assertEqual(self.merge(*versions), (76, conflict))

    def test_union_keeps_entries_with_shared_lines_whole(self) -> None:
        for entry in "{0}\nstatus: done\n", "entry:\n{0}\n", "{0}\nw\nx\ny\nz\nend {0}\n":
            base, theirs, ours = map(entry.format, "abc")
            merged = self.merge(base, base + theirs, base + ours, "--union")
            self.assertEqual(merged, (0, base + theirs + ours))

    def test_union_does_not_repeat_an_unterminated_last_line(self) -> None:
        merged = self.merge("a", "a\nb\ndone", "a\nc\ndone\n", "--union")
        self.assertEqual(merged, (0, "a\nb\ndone\nc\ndone\n"))

    def test_union_without_a_conflict_adds_no_newline(self) -> None:
        self.assertEqual(self.merge("a\nb\nc", "A\nb\nc", "a\nb\nC", "--union"), (0, "A\nb\nC"))

    def test_identical_changes_merge_into_one(self) -> None:
        for options in (), ("--union",):
            self.assertEqual(self.merge("0\n", "1\n", "1\n", *options), (0, "1\n"))

    def test_identical_change_during_the_merge_needs_no_retry(self) -> None:
        with self.write_before_publishing("1\n"):
            self.assertEqual(self.merge("0\n", "0\n", "1\n", "--wait", "0"), (0, "1\n"))

    @slow
    def test_git_configuration_is_ignored(self) -> None:
        self.environment["HOME"] = str(self.folder)
        subprocess.run(["git", "init", "-q", self.folder], env=self.environment, check=True)
        for name in ".git/config", ".gitconfig":
            for config in "[merge]\nconflictStyle = diff3\n", "[invalid":
                with self.subTest(name=name, config=config):
                    (self.folder / name).write_text(config)
                    self.assert_default_merge()

    def test_system_configuration_and_a_repository_at_the_root_are_ignored(self) -> None:
        subprocess.run(["git", "init", "-q", self.folder], env=self.environment, check=True)
        config = self.folder / ".git/config"
        config.write_text("[invalid")
        wrapper = self.folder / "git"
        wrapper.write_text(  # stands in for /etc/gitconfig and /.git
            f"#!/bin/sh\ncd '{self.folder}'\n"
            f"GIT_CONFIG_SYSTEM='{config}' exec '{shutil.which('git')}' \"$@\"\n"
        )
        make_executable(wrapper)
        self.environment["PATH"] = f"{self.folder}:{os.environ['PATH']}"
        self.assert_default_merge()

    def test_refused_merge_leaves_no_staging_directory(self) -> None:
        with self.write_before_publishing("2\n"):
            self.assertEqual(self.merge("0\n", "0\n", "1\n", "--wait", "0"), (76, "1\n"))
        self.assertEqual(self.file_names(), {"plan.md", "mine.md", ".mine.md.begun"})

    def test_git_environment_is_ignored(self) -> None:
        self.environment.update(GIT_CONFIG_COUNT="1", GIT_CONFIG_PARAMETERS="invalid")
        self.assert_default_merge()

    @slow
    def test_working_directory_may_be_deleted(self) -> None:
        self.edit("--begin", "mine.md")
        copy = self.folder / "mine.md"
        copy.write_text(f"{OLD}four\n")
        self.file.write_text(f"zero\n{OLD}")
        script = 'mkdir gone; cd gone; rmdir ../gone; exec "$0" -m leasekit "$@"'
        program = "sh", "-c", script, sys.executable
        status, _, stderr = self.leases("edit", str(self.file), "--end", str(copy), program=program)
        self.assertEqual((status, self.file.read_text()), (0, f"zero\n{OLD}four\n"), stderr)


class MergeProcessTest(EditCommandTestCase):
    """--end loses nothing if git is missing, broken or interrupted."""

    END = "edit", "plan.md", "--end", "mine.md"
    HANG = "echo $$ > {pid_file}; exec sleep 60"

    def setUp(self):
        super().setUp()
        self.edit("--begin", "mine.md")
        self.copy = self.folder / "mine.md"
        self.copy.write_text("ours\n")
        self.file.write_text("theirs\n")

    def install_git(self, script):
        pid_file = self.folder / "begun"
        pid_file.unlink(missing_ok=True)
        git = self.folder / "git"
        git.write_text("#!/bin/sh\n" + script.format(pid_file=f"'{pid_file}'"))
        make_executable(git)
        self.environment["PATH"] = f"{self.folder}:{os.environ['PATH']}"

    def assert_nothing_changed(self):
        self.assertEqual((self.file.read_text(), self.copy.read_text()), ("theirs\n", "ours\n"))

    def assert_stopped(self, process, status):
        _, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual(process.returncode, status, stderr)
        self.assertRaises(ProcessLookupError, os.kill, int(self.wait_for_text("begun")), 0)
        self.assert_nothing_changed()
        return stderr

    def test_unchanged_file_needs_no_external_program(self):
        self.file.write_text(OLD)
        self.environment["PATH"] = str(self.folder)
        self.edit("--end", "mine.md")
        self.assertEqual(self.file.read_text(), "ours\n")

    def test_broken_git_does_not_overwrite_the_copy(self):
        for script in "kill -KILL $$", "exit 1", "exit 127":
            self.install_git(script)
            for options in (), ("--union",):
                status, _, stderr = self.run_in_process(*self.END, *options)
                self.assertEqual(status, 76)
                self.assertIn("cannot be merged by git", stderr)
                self.assert_nothing_changed()

    @slow
    def test_limit_terminates_git(self):
        self.install_git(self.HANG)
        program = patched_leases(LIMIT_AFTER_START)
        self.assert_stopped(self.start(*self.END, "--limit", "0.1", program=program), 124)

    @slow
    def test_cancel_terminates_git(self):
        self.install_git(self.HANG)
        process = self.start(*self.END, "--db", "jobs.db", "--ttl", "3")
        self.wait_for_text("begun")
        self.assertEqual(self.run_in_process("cancel", "--db", "jobs.db", "plan.md")[0], 0)
        self.assertIn("cancelled", self.assert_stopped(process, 76))

    @slow
    def test_signals_are_forwarded_to_git(self):
        for signum in signal.SIGINT, signal.SIGTERM, signal.SIGUSR1:
            self.install_git(self.HANG)
            process = self.start(*self.END)
            self.wait_for_text("begun")
            process.send_signal(signum)
            self.assert_stopped(process, -signum if signum == signal.SIGINT else 128 + signum)

    @slow
    def test_sigterm_prevents_publishing_even_if_git_succeeds(self):
        self.install_git("trap 'exit 0' TERM; echo $$ > {pid_file}; while :; do sleep 0.1; done")
        process = self.start(*self.END)
        self.wait_for_text("begun")
        process.terminate()
        self.assert_stopped(process, 128 + signal.SIGTERM)
