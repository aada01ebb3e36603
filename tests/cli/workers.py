"""Fixtures for tests that control each command of a `leases work` process."""

import os
import signal
from contextlib import AbstractContextManager
from typing import Final

from leasekit import status
from tests.cli.processes import write_lock
from tests.cli.support import QueueCommandTestCase
from tests.support.commands import LEASES, TIMEOUT_SECONDS, Process

# Writes its PID to NAME.begun, and succeeds once NAME.go or `go` exists.
WAIT: Final = """
trap 'echo > "$LEASE_NAME.heard"' USR1
echo "$LEASE_PAYLOAD" > "$LEASE_NAME.payload"
echo $$ > "$LEASE_NAME.begun"
until [ -e "$LEASE_NAME.go" ] || [ -e go ]; do sleep 0.02; done 2> /dev/null
exit 0  # not the status of a `sleep` that a signal killed"""
# These prefixes for WAIT create NAME.stopped on SIGTERM. The first then fails, the second goes on.
EXIT_ON_SIGTERM: Final = """trap 'echo > "$LEASE_NAME.stopped"; exit 1' TERM"""
SURVIVE_SIGTERM: Final = """trap 'echo > "$LEASE_NAME.stopped"' TERM"""


class WorkerTestCase(QueueCommandTestCase):
    def add(self, *argv: str) -> None:
        self.assertEqual(self.run_in_process("add", *argv), (0, "", ""))

    def start_work(
        self, *options: str, prefix: str = "", program: tuple[str, ...] = LEASES
    ) -> Process:
        """Start a worker whose command is the shell script `prefix`, followed by WAIT."""
        worker = self.start("work", *options, "--", "sh", "-c", prefix + WAIT, program=program)
        self.addCleanup(self.create, "go")  # a worker with --grace waits for its commands
        return worker

    def wait_for_commands(self, *names: str) -> list[int]:
        """Wait until the jobs' commands have started, and return their PIDs."""
        return [int(self.wait_for_text(f"{name}.begun")) for name in names]

    def create(self, *names: str) -> None:
        for name in names:
            (self.folder / name).touch()

    def having(self, suffix: str) -> list[str]:
        """Return the names of the jobs whose commands have created NAME.SUFFIX."""
        return sorted(path.stem for path in self.folder.glob(f"*.{suffix}"))

    def states(self) -> dict[str, str]:
        jobs = status(done=True, db=self.environment["LEASES_DB"]).jobs
        return {job.name: job.state for job in jobs}

    def wait_for_state(self, name: str, state: str) -> None:
        self.wait_until(lambda: self.states()[name] == state, f"{name} is {state}")

    def wait_until_reaped(self, name: str) -> None:
        """Wait until the worker has seen a command's exit, and removed its temporary files."""
        payload_path = self.wait_for_text(f"{name}.payload").strip()
        self.wait_until(lambda: not os.path.exists(payload_path), f"{name} has ended")

    def ping(self, worker: Process, name: str) -> None:
        """Have the worker forward SIGUSR1 twice, which shows that it and the command are alive."""
        for _ in range(2):
            (self.folder / f"{name}.heard").unlink(missing_ok=True)
            worker.send_signal(signal.SIGUSR1)
            self.wait_for_text(f"{name}.heard")

    def assert_exits(self, worker: Process, expected: int) -> str:
        """Assert a worker's exit status, and return its standard error."""
        _, stderr = worker.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual(worker.returncode, expected, stderr)
        return stderr

    def outage(self) -> AbstractContextManager[object]:
        """Block all writes to the database during a block."""
        return write_lock(self.db)
