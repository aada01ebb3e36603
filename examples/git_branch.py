"""Run a command, and push its commits to a git branch unless another worker has taken over.

    python3 -m examples.git_branch BRANCH -- COMMAND [ARGUMENT ...]

Run it in a clone, with LEASES_DB set. The fence is a token: a commit that records the holder's
epoch, in a ref under refs/leases/ in the remote. The program does the following:

1. Hold the lease git-branch/BRANCH, or exit with status 75 if another worker holds it.
2. Replace the token, provided that its epoch is lower. From then on, no earlier holder can push.
3. Fetch the branch, or the remote's default branch if it does not exist yet.
4. Run the command in a temporary worktree at that commit.
5. Push the branch and a new token with --atomic, provided that neither has changed in the remote.
   If the push fails, check whether only its reply was lost.

The exit status is 0 only if the commits have reached the branch. These are the refusals, with
their exit statuses:

superseded (76)
    Another worker took over, or the lease was cancelled. Leave the branch to the successor.
branch moved (1)
    A person or another program changed the branch meanwhile. That change is kept. Run again.
token ahead of the database (1)
    The workers use different databases, or the database was restored or recreated. In the second
    case, stop the workers and run the `leases reconcile` command in the message.
push rejected (1)
    Git's own message follows. Allow pushes to the branch, and forced pushes to refs/leases/*.
no atomic pushes (1)
    The remote does not support --atomic, and cannot be fenced.
outcome unknown (1)
    The push failed, and the remote cannot be read. Check whether the branch contains the commit
    in the message.
no commits (3)
    The command left HEAD unchanged. Accept this status if it can have nothing to do.
command failed, uncommitted changes, history rewritten (1)
    The command must exit with status 0, commit all its changes, and only add commits.

See docs/guides/files.md for the limits.
"""

import argparse
import hashlib
import os
import signal
import socket
import subprocess
import sys
import tempfile
import uuid
from collections.abc import Iterator
from contextlib import contextmanager

from leasekit import Held, LeasesError, Taken, hold, status

FAILED = 1
NO_COMMITS = 3
TAKEN = 75  # this and the next match `leases run`
SUPERSEDED = 76


class Refusal(Exception):
    """The reason why the program cannot report a push, and its exit status."""

    def __init__(self, message: str, exit_status: int = FAILED) -> None:
        super().__init__(message)
        self.exit_status = exit_status


class GitError(Refusal):
    """A git command failed. The message is its standard error."""


def git(*arguments: str) -> str:
    """Run git, and return its output."""
    process = subprocess.run(
        ["git", *arguments],
        input="",
        capture_output=True,
        text=True,
        errors="surrogateescape",
        env={**os.environ, "LC_ALL": "C"},  # `explain_rejection` reads a message
    )
    if process.returncode:
        raise GitError(process.stderr.strip() or f"git {' '.join(arguments)} failed")
    return process.stdout.strip()


def contains(tip: str, commit: str) -> bool:
    """Return whether `commit` is `tip` or one of its ancestors."""
    return not git("rev-list", "--max-count=1", commit, f"^{tip}", "--")


class FencedBranch:
    """A branch of a remote, and its token. An empty commit ID means that a ref does not exist."""

    def __init__(self, url: str, branch: str, held: Held) -> None:
        self.url = url
        self.held = held
        self.ref = f"refs/heads/{branch}"
        # Tokens outlive their branches, and git cannot store both of the refs `a` and `a/b`.
        self.token_ref = f"refs/leases/{hashlib.sha256(branch.encode()).hexdigest()}"
        self.token = ""

    def fetch(self, ref: str) -> str:
        """Download the commit that `ref` names in the remote, and return its ID."""
        for line in git("ls-remote", "--", self.url, ref).splitlines():
            commit, _, name = line.partition("\t")
            if name == ref:  # ls-remote also lists the refs that merely end in `ref`
                git("fetch", "--no-tags", "--no-write-fetch-head", "--", self.url, commit)
                return commit
        return ""

    def raise_fence(self) -> None:
        """Replace the token of any earlier holder, so that its push can no longer succeed."""
        self.token = self._new_token()
        current = self.fetch(self.token_ref)
        while current != self.token:
            if current:
                self._check_epoch(current)
            try:
                self._swap({self.token_ref: (current, self.token)})
                return
            except GitError as error:
                # Another worker may have pushed meanwhile, or only the reply was lost.
                expected, current = current, self.fetch(self.token_ref)
                if current == expected:
                    raise explain_rejection(error) from None

    def push(self, old_tip: str, new_tip: str) -> None:
        """Move the branch, provided that neither it nor the token has changed."""
        # The token must change too: git does not send a ref that is up to date, so the remote
        # would not check it.
        new_token = self._new_token()
        try:
            self._swap({self.token_ref: (self.token, new_token), self.ref: (old_tip, new_tip)})
        except GitError as error:
            try:
                token, tip = self.fetch(self.token_ref), self.fetch(self.ref)
            except GitError:
                message = f"outcome unknown: check whether {self.ref} contains {new_tip}\n{error}"
                raise Refusal(message) from None
            if tip and contains(tip, new_tip):
                return  # only the reply was lost
            if token not in (self.token, new_token):
                raise Refusal("superseded: the token has been replaced", SUPERSEDED) from None
            if tip != old_tip:
                message = f"branch moved: {self.ref} was changed without the lease; run again"
                raise Refusal(message) from None
            raise explain_rejection(error) from None

    def _swap(self, changes: dict[str, tuple[str, str]]) -> None:
        """Change each ref from its old commit to its new one, or change none."""
        conditions = [f"--force-with-lease={ref}:{old}" for ref, (old, _) in changes.items()]
        updates = [f"{new}:{ref}" for ref, (_, new) in changes.items()]
        git("push", "--atomic", "--no-follow-tags", *conditions, "--", self.url, *updates)

    def _new_token(self) -> str:
        message = f"{self.held.epoch} {self.ref} {uuid.uuid4()}"  # no two tokens are equal
        return git("commit-tree", "-m", message, git("mktree"))

    def _check_epoch(self, token: str) -> None:
        """Refuse to replace a token unless its epoch is lower than ours."""
        _headers, _, message = git("cat-file", "commit", token).partition("\n\n")
        epoch = int(message.partition(" ")[0])
        if epoch < self.held.epoch:
            return
        holders = [job.owner for job in status(self.held.name).jobs]
        if holders != [f"{socket.gethostname()}:{os.getpid()}"]:
            raise Refusal(f"superseded: the token has epoch {epoch}", SUPERSEDED)
        raise Refusal(
            f"token ahead of the database: it has epoch {epoch}, and the new lease has epoch "
            f"{self.held.epoch}. Check that all workers use the same LEASES_DB. If the database "
            f"was restored or recreated, stop the workers and run: "
            f"leases reconcile --margin {epoch}"
        )


def explain_rejection(error: GitError) -> Refusal:
    """Describe a push that failed although no ref had changed."""
    if "does not support --atomic" in str(error):
        return Refusal("no atomic pushes: the remote does not support them, so it cannot be fenced")
    return Refusal(f"push rejected: the remote must accept the branch and refs/leases/*\n{error}")


@contextmanager
def worktree(commit: str) -> Iterator[str]:
    """Check out `commit` in a new directory. After a failure, keep it if it has any work."""
    path = tempfile.mkdtemp(prefix="git-branch-")
    git("-c", "core.logAllRefUpdates=true", "worktree", "add", "--detach", path, commit)
    is_pushed = False
    try:
        yield path
        is_pushed = True
    finally:
        try:
            visited = set(git("-C", path, "rev-list", "--walk-reflogs", "HEAD", "--").split())
            if not has_uncommitted_changes(path) and (is_pushed or visited == {commit}):
                git("worktree", "remove", path)
        except GitError as error:
            print(error, file=sys.stderr)
        if os.path.exists(path):
            print(f"the work is kept in {path}", file=sys.stderr)


def has_uncommitted_changes(path: str) -> bool:
    """Return whether a worktree has modified files, or new ones that git does not ignore."""
    return bool(git("-C", path, "status", "--porcelain", "--untracked-files=normal"))


def run_command(command: list[str], path: str, start: str) -> str:
    """Run the command in the worktree, and return its last commit."""
    if exit_status := subprocess.call(command, cwd=path, env={**os.environ, "PWD": path}):
        raise Refusal(f"command failed: exit status {exit_status}")
    if has_uncommitted_changes(path):
        raise Refusal("uncommitted changes: the command must commit or ignore every file")
    head = git("-C", path, "rev-parse", "HEAD")
    if head == start:
        raise Refusal("no commits: the command left HEAD unchanged", NO_COMMITS)
    if not contains(head, start):
        raise Refusal(f"history rewritten: the command's HEAD does not contain {start}")
    return head


def run_and_push(branch: FencedBranch, command: list[str]) -> str:
    """Run the command on the latest commit of the branch, and return the commit that was pushed."""
    branch.raise_fence()
    tip = branch.fetch(branch.ref)  # only now can no earlier holder change it
    start = tip or branch.fetch("HEAD")
    if not start:
        raise Refusal("no starting point: the remote has neither this branch nor a default one")
    with worktree(start) as path:
        head = run_command(command, path, start)
        if branch.held.lost.is_set():  # the token does not reflect `leases cancel`
            raise Refusal("superseded: the lease was lost or cancelled", SUPERSEDED)
        branch.push(tip, head)
    return head


def check_arguments(remote: str, branch: str) -> str:
    """Validate the arguments and the environment, and return the URL to read from and push to."""
    for variable in "GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE":
        if variable in os.environ:
            raise Refusal(f"unset {variable}: it would direct the command away from its worktree")
    # Accept one spelling of each branch, so that all workers derive the same lease name.
    if branch.startswith("refs/") or git("check-ref-format", "--branch", branch) != branch:
        raise Refusal(f"{branch!r} is not a plain branch name, such as 'main'")
    url, *others = git("remote", "get-url", "--push", "--all", "--", remote).splitlines()
    if others:
        raise Refusal(f"remote {remote!r} has several push URLs, and a token fences only one")
    return url


def main() -> int:
    """Run the program, and return its exit status."""
    parser = argparse.ArgumentParser(description="Run a command, and push its commits.")
    parser.add_argument("--remote", default="origin", help="name of the remote (default: origin)")
    parser.add_argument("--ttl", type=float, default=30, help="lease duration (default: 30 s)")
    parser.add_argument("--wait", type=float, default=0, help="seconds to wait for another holder")
    parser.add_argument("branch", help="branch to push to")
    parser.add_argument("command", nargs=argparse.REMAINDER, help="program and its arguments")
    options = parser.parse_args()
    if options.command[:1] == ["--"]:
        del options.command[0]
    if not options.command:
        parser.error("a command is required")
    # Release the lease on SIGTERM, so that the next run need not wait for it to expire.
    signal.signal(signal.SIGTERM, lambda signum, _frame: sys.exit(128 + signum))

    head = ""
    try:
        url = check_arguments(options.remote, options.branch)
        # The name omits the URL, which can differ between clones of one repository.
        with hold(f"git-branch/{options.branch}", ttl=options.ttl, wait=options.wait) as held:
            head = run_and_push(FencedBranch(url, options.branch, held), options.command)
            print(f"pushed {head} to {options.branch}")
    except Refusal as refusal:
        print(refusal, file=sys.stderr)
        return refusal.exit_status
    except (LeasesError, OSError, ValueError) as error:
        print(error, file=sys.stderr)
        if not head:  # a push that was accepted stands, even if the lease was lost afterwards
            return TAKEN if isinstance(error, Taken) else FAILED
    return 0


if __name__ == "__main__":
    sys.exit(main())
