"""Fixtures for tests of subcommands that run on both SQLite and PostgreSQL."""

import json
from typing import Final

from tests.support.commands import CommandTest, Process

# Creates `begun`, waits for the file `go`, and exits with the status written there.
WAIT_FOR_GO: Final = (
    "echo > begun; until read status < go; do sleep 0.02; done 2> /dev/null; exit $status"
)
NO_DAMAGE = (0, "ok: no damage found\n", "")  # status, stdout and stderr of `leases check`


class QueueCommandTestCase(CommandTest):
    """Base class for tests of the queue's subcommands."""

    def jobs(self) -> list[tuple[object, ...]]:
        """Return each job's name, state and attempt count, in queue order."""
        return self.query("SELECT name, state, attempts FROM leases_queue ORDER BY number")

    def start_worker(self, *argv: str, command: str = WAIT_FOR_GO) -> Process:
        """Start a worker, and wait until its command writes a line to `begun`."""
        process = self.start("work", *argv, "--", "sh", "-c", command)
        self.wait_for_text("begun")
        return process


class LogTestCase(CommandTest):
    @property
    def location(self):
        return self.environment["LEASES_DB"]

    def events(self, *argv):
        status, stdout, _ = self.run_in_process("log", "--json", *argv)
        self.assertEqual(status, 0)
        return [json.loads(line) for line in stdout.splitlines()]

    def endings(self, *argv):
        return [(event["event"], event["detail"]) for event in self.events(*argv)[1::2]]
