"""Run a few lines of Python beside `leases`. A container image may have no other program."""

import os
import signal
import sys
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from leasekit.util.threads import wait_until_readable

# `pkill -9 -f leases` must not match a helper. Its code is therefore not an argument, and its
# interpreter is not that of a virtual environment, which a deployment can also delete.
PYTHON: Final = os.path.realpath(sys.executable)
LOADER: Final = "import os; exec(os.environ['{}_CODE'])"


class Helper:
    """A process whose standard input and output are pipes. Its input ends when `leases` does.

    It starts in `group`, or in a new group for 0, and blocks all signals but `fatal_signals`.
    """

    def __init__(
        self, name: str, code: str, *, group: int = 0, fatal_signals: Collection[int] = ()
    ) -> None:
        its_input, self._input = os.pipe()
        self._output, its_output = os.pipe()
        try:
            self._pid = os.posix_spawn(
                PYTHON,
                [PYTHON, "-P", "-S", "-c", LOADER.format(name)],
                {**os.environ, f"{name}_CODE": code},
                file_actions=[
                    (os.POSIX_SPAWN_DUP2, its_input, 0),
                    (os.POSIX_SPAWN_DUP2, its_output, 1),
                ],
                setpgroup=group,
                setsigmask=signal.valid_signals() - {*fatal_signals},
            )
        except OSError:
            self._close_pipes()
            raise
        finally:
            os.close(its_input)
            os.close(its_output)

    def send(self, text: str) -> bool:
        """Write to its input. Return False if it has ended."""
        try:
            os.write(self._input, text.encode())
        except BrokenPipeError:
            return False
        return True

    def receive(self, timeout_seconds: float) -> bytes:
        """Return a byte of its output, or nothing if it has ended or the timeout has passed."""
        is_readable = wait_until_readable([self._output], timeout_seconds)
        return os.read(self._output, 1) if is_readable else b""

    def finish(self) -> None:
        """End its input, and wait until it exits."""
        self._close_pipes()
        os.waitpid(self._pid, 0)

    def kill(self) -> None:
        """End it at once. After a short command, its interpreter is still starting."""
        with suppress(ProcessLookupError, PermissionError):  # it has ended, or a sandbox forbids it
            os.kill(self._pid, signal.SIGKILL)
        self.finish()

    def _close_pipes(self) -> None:
        os.close(self._input)
        os.close(self._output)
