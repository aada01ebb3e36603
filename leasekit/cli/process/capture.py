"""Run the command of `leases effect`, and collect its standard output.

The command stays in this process group, so that `run` or `work` can terminate it.
"""

import os
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from leasekit.cli.process.signals import SIGNAL_POLL_SECONDS, Signals
from leasekit.cli.process.spawning import FileAction, spawn_command
from leasekit.util.threads import wait_until_readable

READ_SIZE: Final = 1024 * 1024  # bytes; the most that a pipe can hold by default


class Captured(NamedTuple):
    """How a command ended."""

    status: int  # -N if signal N killed it
    output: bytes  # cut off soon after the limit


def capture_output(
    command: list[str], environment: Mapping[str, str], signals: Signals, limit_bytes: int
) -> Captured:
    """Run a command, and forward signals to it. Raise CommandError only if it was not started.

    This does not wait for background processes that have inherited the standard output.
    """
    reader, writer = os.pipe()
    output = bytearray()

    def read(timeout_seconds: float) -> bool:
        """Return whether there was any output."""
        if not wait_until_readable([reader], timeout_seconds):
            return False
        data = os.read(reader, READ_SIZE)
        if len(output) <= limit_bytes:  # the rest is discarded, so that the command can finish
            output.extend(data)
        return bool(data)

    try:
        actions: list[FileAction] = [(os.POSIX_SPAWN_DUP2, writer, 1)]
        try:
            mask = signals.original_mask
            pid = spawn_command(command, environment, mask, actions, has_own_group=False)
        finally:
            os.close(writer)
        while (ended := os.waitpid(pid, os.WNOHANG))[0] == 0:
            deadline = time.monotonic() + 4 * SIGNAL_POLL_SECONDS
            while time.monotonic() < deadline and read(SIGNAL_POLL_SECONDS):
                pass
            if signum := signals.poll():
                with suppress(PermissionError):  # as under `sudo`
                    os.kill(pid, signum)
        while len(output) <= limit_bytes and read(0):
            pass
    finally:
        os.close(reader)
    return Captured(os.waitstatus_to_exitcode(ended[1]), bytes(output))
