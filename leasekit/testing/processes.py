"""Fork the processes of one schedule, and end them whatever happens to the test."""

import gc
import multiprocessing
import os
import signal
import warnings
from collections.abc import Callable
from contextlib import suppress
from multiprocessing.connection import Connection
from typing import Final

# Leads the process group, and kills it if the test process dies, which closes the pipe. It cannot
# be a thread of a worker, because a worker can be stopped.
GUARDIAN: Final = "/bin/sh", "-c", "trap '' HUP; read line; kill -s KILL 0"


class ForkedProcess:
    """A forked process, and the parent's end of a pipe to it."""

    def __init__(self, process: multiprocessing.process.BaseProcess, pipe: Connection) -> None:
        self.pid = process.pid or 0
        self.pipe = pipe
        self._process = process

    def stop(self) -> None:
        """Send SIGSTOP, and wait until every thread has stopped."""
        os.kill(self.pid, signal.SIGSTOP)
        os.waitpid(self.pid, os.WUNTRACED)

    def resume(self) -> None:
        """Send SIGCONT."""
        os.kill(self.pid, signal.SIGCONT)

    def kill(self) -> int | None:
        """Send SIGKILL unless the process has ended, and return its exit code."""
        self._process.kill()
        self._process.join()
        return self._process.exitcode


class ProcessGroup:
    """Contains the children and whatever they start. Ctrl-C in a terminal does not reach them."""

    def __init__(self) -> None:
        self._children: list[ForkedProcess] = []
        read_end, self._lifeline = os.pipe()
        try:
            stdin = os.POSIX_SPAWN_DUP2, read_end, 0
            self._id = os.posix_spawn(GUARDIAN[0], GUARDIAN, {}, file_actions=[stdin], setpgroup=0)
        finally:
            os.close(read_end)

    def fork(self, function: Callable[[Connection], None]) -> ForkedProcess:
        """Call `function` in a new process, with its end of the pipe."""
        context = multiprocessing.get_context("fork")  # so that closures need no pickling
        ours, theirs = context.Pipe()
        process = context.Process(target=self._run, args=(function, theirs))
        # A parallel test runner uses daemons, which may not have children lest they orphan them.
        current = multiprocessing.current_process()
        was_daemon, current.daemon = current.daemon, False
        try:
            with warnings.catch_warnings():
                warnings.filterwarnings("ignore", ".* is multi-threaded", DeprecationWarning)
                process.start()
        finally:
            current.daemon = was_daemon
            theirs.close()
        self._children.append(ForkedProcess(process, ours))
        return self._children[-1]

    def _run(self, function: Callable[[Connection], None], pipe: Connection) -> None:
        gc.freeze()  # the finalizers of the test's objects must not run here
        os.setpgid(0, self._id)
        os.close(self._lifeline)  # only now, so that the guardian cannot miss this process
        function(pipe)

    def close(self) -> None:
        """Kill every process in the group."""
        os.close(self._lifeline)
        with suppress(ProcessLookupError, PermissionError):  # the guardian was faster
            os.killpg(self._id, signal.SIGKILL)
        for child in self._children:
            child.kill()
            child.pipe.close()
        with suppress(ChildProcessError):
            os.waitpid(self._id, 0)
