"""Find out whether the SIGTERM that starts a grace period has also reached the commands.

By default, systemd signals every process of a service, and `kill %1` signals a terminal's whole
process group. No system call reports the signals of another process, so a helper stands in for
the commands: it is placed as they are, and SIGTERM kills it.
"""

import signal
from typing import Final

from leasekit.cli.process.helper import Helper

CODE: Final = """
while os.read(0, 1):
    os.write(1, b".")
"""
REPLY_SECONDS: Final = 10.0  # only a helper that is suspended takes this long


class Witness:
    """A helper in the commands' process group, or in one of its own if `group` is 0."""

    def __init__(self, group: int) -> None:
        self._helper = Helper("WITNESS", CODE, group=group, fatal_signals=[signal.SIGTERM])
        self._is_alive = True

    def is_alive(self) -> bool:
        """Return whether it replies, which it cannot do once SIGTERM has been sent to it."""
        if self._is_alive:
            self._is_alive = self._helper.send("?") and bool(self._helper.receive(REPLY_SECONDS))
        return self._is_alive

    def close(self) -> None:
        """End the helper."""
        self._helper.kill()
