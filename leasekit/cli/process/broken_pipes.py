"""Notice that the commands of `leases work` fail because nothing reads their output.

    leases work -- COMMAND | head -1

Neither sign is enough alone. A command's own pipeline can end with SIGPIPE, and a command that
prints nothing needs no reader.
"""

import os
import select
import stat
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from leasekit.cli.exits import CommandError, ExitStatus

MAX_BROKEN_JOBS: Final = 3  # different ones, in a row
STREAM_NAMES: Final = {1: "standard output", 2: "standard error"}


class BrokenPipeWatch:
    """Watches the streams that the commands inherit.

    Attributes:
        error: What the worker must stop with, once its running jobs have ended.
    """

    def __init__(self, streams: Collection[int]) -> None:
        self.error: CommandError | None = None
        self._streams = streams
        self._names: set[str] = set()

    def note_exit(self, name: str, status: int | None) -> None:
        """Note how a job's command has ended. `status` is None unless it has failed."""
        if status != ExitStatus.BROKEN_PIPE:
            self._names.clear()
        elif len(self._names) < MAX_BROKEN_JOBS:
            self._names.add(name)
        if len(self._names) == MAX_BROKEN_JOBS:
            for stream in filter(_lacks_reader, self._streams):
                self.error = CommandError(
                    ExitStatus.BROKEN_PIPE,
                    f"{STREAM_NAMES[stream]} has no reader, and {MAX_BROKEN_JOBS} jobs in a row "
                    "have ended by SIGPIPE, so the worker stops instead of failing more jobs; "
                    "redirect its output to a file, or use --log-dir",
                )


def _lacks_reader(stream: int) -> bool:
    """A stream that was closed at startup can now be another file, which no command inherits."""
    with suppress(OSError):
        mode = os.fstat(stream).st_mode
        if os.get_inheritable(stream) and (stat.S_ISFIFO(mode) or stat.S_ISSOCK(mode)):
            poll = select.poll()
            poll.register(stream, select.POLLOUT)
            return any(events & (select.POLLERR | select.POLLHUP) for _, events in poll.poll(0))
    return False
