"""Stop the commands if `leases` dies, because nothing then renews their leases.

A shell in a process group of its own learns through a pipe which commands are running. The pipe
closes when `leases` ends in any way. Only if a command is left does the shell start Python.
"""

import os
import sys
from contextlib import suppress
from typing import Final

VARIABLE_PREFIX: Final = "WATCHDOG_COMMAND_"  # followed by a command's mark
SCRIPT: Final = f"""
trap '' HUP INT QUIT TERM
unset TMOUT
while read -r mark ids; do
    name={VARIABLE_PREFIX}$mark
    if [ "$ids" ]; then export "$name=$ids"; else unset "$name"; fi
done
case $(export -p) in *{VARIABLE_PREFIX}[0-9a-f]*)
    exec "$WATCHDOG_PYTHON" -S -c "$WATCHDOG_CODE"
esac
"""
CODE: Final = """
import sys; sys.path[:] = {path!a}
from leasekit.cli.process.child import stop_orphans; stop_orphans()
"""


class Watchdog:
    """A context manager. Its shell starts with the first command, and ends with the block."""

    def __init__(self) -> None:
        self._pid = 0
        self._pipe = -1
        self._lines: dict[str, str] = {}  # by mark

    def __enter__(self) -> Watchdog:
        return self

    def __exit__(self, *_: object) -> None:
        if self._pid:
            os.close(self._pipe)
            os.waitpid(self._pid, 0)
            self._pid = 0

    def watch(self, mark: str, pid: int, group: int) -> None:
        """Have a command stopped if this process dies. `pid` is 0 until the command has started."""
        self._lines[mark] = f"{mark} {pid} {group}\n"
        self._send(self._lines[mark])

    def release(self, mark: str) -> None:
        """Forget a command."""
        del self._lines[mark]
        self._send(f"{mark}\n")

    def _send(self, line: str) -> None:
        if self._pid:
            with suppress(BrokenPipeError):  # the shell was killed, so replace it
                os.write(self._pipe, line.encode())
                return
        self.__exit__()
        self._start()
        os.write(self._pipe, "".join(self._lines.values()).encode())

    def _start(self) -> None:
        # These are not arguments, or `pkill -9 -f leases` would kill the shell too.
        code = CODE.format(path=[*map(str, sys.path)])
        environment = {**os.environ, "WATCHDOG_PYTHON": sys.executable, "WATCHDOG_CODE": code}
        reader, self._pipe = os.pipe()
        with open(reader, "rb"):
            actions = [(os.POSIX_SPAWN_DUP2, reader, 0)]
            self._pid = os.posix_spawn(
                "/bin/sh", ["sh", "-c", SCRIPT], environment, file_actions=actions, setpgroup=0
            )


def list_watched() -> list[tuple[str, int, int]]:
    """In the Python that the shell has started, return the arguments of each `watch` call."""
    return [
        (name.removeprefix(VARIABLE_PREFIX), int(ids.split()[0]), int(ids.split()[1]))
        for name, ids in os.environ.items()
        if name.startswith(VARIABLE_PREFIX)
    ]
