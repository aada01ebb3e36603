"""Run examples/git_branch.py against a bare repository, with workers that SIGSTOP pauses."""

import os
import re
import shutil
import signal
import subprocess
import sys
import unittest
from pathlib import Path

from leasekit import cancel, history, hold
from tests.project.documentation import ExampleTest, code_blocks
from tests.support.commands import ROOT, TIMEOUT_SECONDS
from tests.support.settings import make_executable
from tests.support.slow import slow

EXAMPLE = str(ROOT / "examples" / "git_branch.py")
# The example, with two changes that order the events: `$ON_HOLD` runs once the lease is held, and
# `$ON_LOSS` after the renewal thread has noticed a loss. The example itself sees that loss only if
# `$ON_LOSS` is set, so in other tests the token alone must stop a stale worker.
ORDERED_EXAMPLE = """
import contextlib, os, sys, threading
from examples import git_branch

@contextlib.contextmanager
def hold(*args, original=git_branch.hold, **options):
    with original(*args, **options) as held:
        os.system(os.environ.get("ON_HOLD", ""))
        if "ON_LOSS" in os.environ:
            report = lambda: held.lost.wait() and os.system(os.environ["ON_LOSS"])
            threading.Thread(target=report, daemon=True).start()
            yield held
        else:
            yield held._replace(lost=threading.Event())

git_branch.hold = hold
sys.exit(git_branch.main())
"""
COMMIT = "echo $WHO > result && git add result && git commit -qm $WHO"
# Waits for the test to resume this worker, or to end.
PAUSE = (
    'echo > "$EVENTS/$WHO.paused"; '
    'while [ -d "$EVENTS" ] && [ ! -e "$EVENTS/$WHO.go" ]; do sleep 0.02; done'
)
# For a pre-push hook, which runs after git has compared the remote's refs with the expected ones.
PAUSE_IN_FIRST_PUSH = f"if ! grep -q refs/heads/; then {PAUSE}; fi"
PAUSE_IN_LAST_PUSH = f"if grep -q refs/heads/; then {PAUSE}; fi"
NO_COMMITS, TAKEN, SUPERSEDED = 3, 75, 76


@slow
@unittest.skipUnless(os.name == "posix" and shutil.which("git"), "it requires POSIX and git")
class GitTestCase(ExampleTest):
    def setUp(self):
        super().setUp()
        self.temporary = self.folder / "tmp"
        self.temporary.mkdir()
        self.environment = {
            **{name: value for name, value in self.environment.items() if name[:4] != "GIT_"},
            **{f"GIT_{role}_NAME": "Ada" for role in ("AUTHOR", "COMMITTER")},
            **{f"GIT_{role}_EMAIL": "ada@example.com" for role in ("AUTHOR", "COMMITTER")},
            "GIT_CONFIG_GLOBAL": os.devnull,
            "GIT_CONFIG_NOSYSTEM": "1",
            "EVENTS": str(self.folder),
            "TMPDIR": str(self.temporary),
        }

    def sh(self, script, directory=".", **variables):
        environment = self.environment | variables
        options = {"cwd": self.folder / directory, "env": environment, "timeout": TIMEOUT_SECONDS}
        process = subprocess.run(["sh", "-ec", script], capture_output=True, text=True, **options)
        self.assertEqual(process.returncode, 0, process.stderr)
        return process.stdout.strip()


class BranchTestCase(GitTestCase):
    """The branches `main` and `task` have one commit, `old`. A, B and a person have a clone."""

    def setUp(self):
        super().setUp()
        self.sh(
            "git init -q --bare --template= -b main remote; "
            f"git clone -q --template= remote person; cd person; {COMMIT}; "
            "git push -q origin HEAD:main HEAD:task; cd ..; cp -R person A; cp -R person B",
            WHO="old",
        )

    def hook(self, path, script):
        hook = self.folder / path
        hook.parent.mkdir(exist_ok=True)
        hook.write_text(f"#!/bin/sh\n{script}\n")
        make_executable(hook)

    def worker(self, who, script=COMMIT, *options, branch="task", ordered=False, **variables):
        program = (sys.executable, "-c", ORDERED_EXAMPLE) if ordered else (sys.executable, EXAMPLE)
        arguments = "--wait=30", *options, branch, "--", "sh", "-ec", script
        environment = {**self.environment, "WHO": who, **variables}
        self.addCleanup((self.folder / f"{who}.go").touch)
        return self.start(*arguments, program=program, cwd=self.folder / who, env=environment)

    def stale_worker(self, script=COMMIT, **variables):
        """Start A, and stop it with SIGSTOP at its `PAUSE`."""
        worker = self.worker("A", script, "--ttl=0.3", ordered=True, **variables)
        self.wait_for_text("A.paused")
        self.suspend(worker)
        return worker

    def resume(self, who, worker):
        (self.folder / f"{who}.go").touch()
        worker.send_signal(signal.SIGCONT)
        return worker

    def check(self, worker, exit_status=0, message=""):
        """Assert how a worker ends, and return its standard error."""
        stdout, stderr = worker.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual(worker.returncode, exit_status, stderr)
        self.assertIn(message, stderr)
        self.assertEqual(stdout.startswith("pushed "), exit_status == 0, stdout)
        return stderr

    def log(self, branch="task"):
        return self.sh(f"git log --reverse --format=%s refs/heads/{branch}", "remote").split()

    def kept(self, stderr):
        return Path(re.search(r"the work is kept in (.*)", stderr)[1])


class ScheduleTest(BranchTestCase):
    def test_successor_commits(self):
        stale = self.stale_worker(f"{COMMIT}; {PAUSE}")
        self.check(self.worker("B"))
        stderr = self.check(self.resume("A", stale), SUPERSEDED, "superseded")
        self.assertEqual(self.log(), ["old", "B"])
        self.assertEqual(self.sh("git show HEAD:result", self.kept(stderr)), "A")

    def test_successor_changes_nothing(self):
        stale = self.stale_worker(f"{COMMIT}; {PAUSE}")
        self.check(self.worker("B", "true"), NO_COMMITS)
        self.check(self.resume("A", stale), SUPERSEDED, "superseded")
        self.assertEqual(self.log(), ["old"])

    def test_stale_worker_pushes_first(self):
        stale = self.stale_worker(f"{COMMIT}; {PAUSE}")
        successor = self.worker("B", f"{COMMIT}; {PAUSE}")
        self.wait_for_text("B.paused")
        self.check(self.resume("A", stale), SUPERSEDED, "superseded")
        self.check(self.resume("B", successor))
        self.assertEqual(self.log(), ["old", "B"])

    def test_pause_before_the_fence(self):
        stale = self.stale_worker(ON_HOLD=PAUSE)
        self.check(self.worker("B"))
        self.check(self.resume("A", stale), SUPERSEDED, "superseded: the token has epoch")
        self.assertEqual(self.log(), ["old", "B"])

    def test_pause_inside_the_first_push(self):
        self.hook("A/.git/hooks/pre-push", PAUSE_IN_FIRST_PUSH)
        stale = self.stale_worker()
        self.check(self.worker("B", "true"), NO_COMMITS)
        self.check(self.resume("A", stale), SUPERSEDED, "superseded")
        self.assertEqual(self.log(), ["old"])

    def test_pause_inside_the_last_push(self):
        self.hook("A/.git/hooks/pre-push", PAUSE_IN_LAST_PUSH)
        stale = self.stale_worker()
        self.check(self.worker("B", "true"), NO_COMMITS)
        self.check(self.resume("A", stale), SUPERSEDED, "superseded")
        self.assertEqual(self.log(), ["old"])

    def test_successor_builds_on_a_push_that_precedes_its_fence(self):
        self.hook("B/.git/hooks/pre-push", PAUSE_IN_FIRST_PUSH)
        stale = self.stale_worker(f"{COMMIT}; {PAUSE}")
        successor = self.worker("B")
        self.wait_for_text("B.paused")
        self.check(self.resume("A", stale))
        self.check(self.resume("B", successor))
        self.assertEqual(self.log(), ["old", "A", "B"])

    def test_cancelled_worker_does_not_push(self):
        on_loss = 'touch "$EVENTS/A.go"'
        worker = self.worker("A", f"{COMMIT}; {PAUSE}", "--ttl=0.6", ordered=True, ON_LOSS=on_loss)
        self.wait_for_text("A.paused")
        cancel("git-branch/task", db=self.db)
        self.check(worker, SUPERSEDED, "lost or cancelled")
        self.assertEqual(self.log(), ["old"])


class PersonTest(BranchTestCase):
    PUSH = f"{COMMIT}; git push -q origin HEAD:task"

    def test_commit_during_the_command_is_kept(self):
        worker = self.worker("A", f"{COMMIT}; {PAUSE}")
        self.wait_for_text("A.paused")
        self.sh(self.PUSH, "person", WHO="person")
        self.check(self.resume("A", worker), 1, "branch moved")
        self.assertEqual(self.log(), ["old", "person"])
        self.check(self.worker("A"))
        self.assertEqual(self.log(), ["old", "person", "A"])

    def test_commit_during_the_push_is_kept(self):
        self.hook("A/.git/hooks/pre-push", PAUSE_IN_LAST_PUSH)
        worker = self.stale_worker()
        self.sh(self.PUSH, "person", WHO="person")
        self.check(self.resume("A", worker), 1, "branch moved")
        self.assertEqual(self.log(), ["old", "person"])

    def test_removed_commit_is_not_restored(self):
        self.sh(self.PUSH, "person", WHO="secret")
        worker = self.worker("A", f"{COMMIT}; {PAUSE}")
        self.wait_for_text("A.paused")
        self.sh("git push -q --force origin HEAD~:task", "person")
        self.check(self.resume("A", worker), 1, "branch moved")
        self.assertEqual(self.log(), ["old"])

    def test_stale_and_dirty_clone_is_neither_used_nor_changed(self):
        self.sh(self.PUSH, "person", WHO="person")
        self.sh(f"{COMMIT}; echo edited > result; echo new > notes", "A", WHO="local")
        self.sh("git config push.followTags true; git tag -am private private HEAD~", "A")
        describe = "git for-each-ref; git status -sb; git worktree list; cat result notes"
        before = self.sh(describe, "A")
        self.check(self.worker("A"))
        self.assertEqual(self.log(), ["old", "person", "A"])
        self.assertEqual(self.sh("git tag", "remote"), "")
        self.assertEqual(self.sh(describe, "A"), before)
        self.assertEqual(list(self.temporary.iterdir()), [])


class WorktreeTest(BranchTestCase):
    def test_pwd_names_the_worktree(self):
        """A shell corrects the variable, so the command is not one."""
        program = "import os; assert os.path.samefile(os.environ['PWD'], '.')"
        arguments = EXAMPLE, "task", "--", sys.executable, "-c", program
        worker = self.start(*arguments, program=(sys.executable,), cwd=self.folder / "A")
        self.check(worker, NO_COMMITS)

    def refused(self, script, exit_status, message):
        stderr = self.check(self.worker("A", script), exit_status, message)
        self.assertEqual(self.log(), ["old"])
        self.assertEqual(history("git-branch/task", db=self.db)[-1].event, "failed")
        return stderr

    def test_failed_command(self):
        stderr = self.refused(f"{COMMIT}; exit 4", 1, "command failed: exit status 4")
        self.assertEqual(self.sh("git show HEAD:result", self.kept(stderr)), "A")

    def test_uncommitted_file(self):
        self.sh("git config status.showUntrackedFiles no", "A")
        for script in "echo new > notes", f"{COMMIT}; echo new > notes":
            stderr = self.refused(script, 1, "uncommitted changes")
            self.assertEqual((self.kept(stderr) / "notes").read_text(), "new\n")

    def test_no_commits(self):
        self.refused("true", NO_COMMITS, "no commits")
        self.assertEqual(list(self.temporary.iterdir()), [])

    def test_commit_that_head_has_left(self):
        self.sh("git config core.logAllRefUpdates false", "A")
        stderr = self.refused(f"{COMMIT}; git checkout -q HEAD~", NO_COMMITS, "no commits")
        self.assertEqual(self.sh("git show HEAD@{1}:result", self.kept(stderr)), "A")

    def test_rewritten_history(self):
        self.refused("git commit -q --amend -m new", 1, "history rewritten")


class RemoteTest(BranchTestCase):
    # Ends the server's process after it has changed the refs that match {}, before it replies.
    LOSE_REPLY = 'if [ "$1" = committed ] && grep -q {}; then {}; kill -KILL $PPID; fi'

    def test_token_ahead_of_the_database_names_a_remedy_that_works(self):
        self.check(self.worker("A"))
        self.environment["LEASES_DB"] = str(self.folder / "recreated.db")
        stderr = self.check(self.worker("B"), 1, "token ahead of the database")
        self.assertEqual(self.log(), ["old", "A"])
        self.sh(stderr.partition("run: ")[2])
        self.check(self.worker("B"))

    def test_rejected_token_prevents_the_command(self):
        self.hook("remote/hooks/update", 'case $1 in refs/leases/*) echo "no way"; exit 1; esac')
        self.assertIn("no way", self.check(self.worker("A"), 1, "push rejected"))
        self.assertEqual(list(self.temporary.iterdir()), [])

    def test_rejected_branch(self):
        self.hook("remote/hooks/update", 'case $1 in refs/heads/*) echo "protected"; exit 1; esac')
        self.assertIn("protected", self.check(self.worker("A"), 1, "push rejected"))

    def test_remote_without_atomic_pushes_prevents_the_command(self):
        self.sh("git config receive.advertiseAtomic false", "remote")
        self.check(self.worker("A"), 1, "no atomic pushes")
        self.assertEqual(list(self.temporary.iterdir()), [])

    def test_lost_replies_are_not_failures(self):
        script = self.LOSE_REPLY.format("refs/", 'echo >> "$EVENTS/lost"')
        self.hook("remote/hooks/reference-transaction", script)
        self.check(self.worker("A"))
        self.assertEqual(self.log(), ["old", "A"])
        self.assertEqual((self.folder / "lost").read_text(), "\n\n")

    def test_lost_reply_of_an_unavailable_remote_is_unknown(self):
        script = self.LOSE_REPLY.format("refs/heads/", 'mv "$EVENTS/remote" "$EVENTS/gone"')
        self.hook("remote/hooks/reference-transaction", script)
        self.assertTrue(self.kept(self.check(self.worker("A"), 1, "outcome unknown")).exists())

    def test_empty_remote(self):
        self.sh("git update-ref -d refs/heads/main", "remote")
        self.check(self.worker("A", branch="new"), 1, "no starting point")


class NameTest(BranchTestCase):
    def test_new_branch_starts_at_the_default_branch(self):
        self.sh(f"{COMMIT}; git push -q origin HEAD:refs/heads/a/refs/heads/new", "person", WHO="x")
        self.check(self.worker("A", branch="new"))
        self.assertEqual(self.log("new"), ["old", "A"])

    def test_token_of_a_deleted_branch_does_not_block_a_longer_name(self):
        self.check(self.worker("A", branch="a"))
        self.sh("git branch -D a", "remote")
        self.check(self.worker("A", branch="a/b"))
        self.assertEqual(self.log("a/b"), ["old", "A"])

    def test_lease_name_depends_only_on_the_branch(self):
        with hold("git-branch/task", db=self.db):
            self.check(self.worker("A", COMMIT, "--wait=0"), TAKEN, "git-branch/task")

    def test_other_spellings_are_refused(self):
        self.sh("git switch -qc other; git switch -q -", "A")
        for branch in "refs/heads/task", "@{-1}", "-f":
            self.check(self.worker("A", COMMIT, "--", branch=branch), 1, "branch name")

    def test_several_push_urls_are_refused(self):
        self.sh("git remote set-url --add origin ../B", "A")
        self.check(self.worker("A"), 1, "several push URLs")

    def test_git_dir_is_refused(self):
        self.check(self.worker("A", GIT_DIR=str(self.folder / "A/.git")), 1, "unset GIT_DIR")


class DocumentedCommandTest(GitTestCase):
    def test_readme_commands_push_a_commit(self):
        blocks = code_blocks("examples/README.md", "sh")
        (script,) = (block for block in blocks if "examples.git_branch" in block)
        script = script.replace("/tmp/", f"{self.temporary}/")
        output = self.sh(script.replace("python3", f'"{sys.executable}"'), ROOT)
        self.assertRegex(output, r"\Apushed \w+ to report\nUpdate the report\nStart\Z")
