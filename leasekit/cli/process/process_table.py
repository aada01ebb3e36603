"""Look up other processes in /proc. A system without it appears to have none."""

import os
import stat
from contextlib import suppress
from typing import Final, NamedTuple

from leasekit.backends.sqlite.lock_holder import read_proc

ZOMBIE: Final = "Z"
# Indexes into the fields of /proc/PID/stat that follow the command name; see proc(5).
STAT_STATE: Final = 0
STAT_PARENT: Final = 1
STAT_GROUP: Final = 2
STAT_START_TIME: Final = 19
STAT_SIGNAL_MASKS: Final = slice(29, 32)  # the blocked, the ignored and the caught signals


class ProcessId(NamedTuple):
    """Identifies one process, even after it has ended."""

    pid: int
    start_time: str  # distinguishes a later process that reuses the PID


class ProcessInfo(NamedTuple):
    """What /proc showed of a process at one moment."""

    name: str
    state: str
    parent: int
    group: int
    signal_masks: list[str]


ProcessTable = dict[ProcessId, ProcessInfo]
ProcessNames = dict[int, str]  # by PID


def _list_pids() -> list[int]:
    try:
        names = os.listdir("/proc")
    except OSError:  # it is missing or forbidden, which must not keep COMMAND from being stopped
        return []
    return [*map(int, filter(str.isdigit, names))]


def list_session() -> ProcessTable:
    """Return the processes of this session, which contains the groups of all commands."""
    session, pids = os.getsid(0), []
    for pid in _list_pids():
        with suppress(OSError):
            if os.getsid(pid) == session:  # much faster than reading from /proc
                pids.append(pid)
    return read_processes(*pids)


def name_members(processes: ProcessTable, group: int) -> ProcessNames:
    """Return those of the processes that are running in a group."""
    return {
        process.pid: info.name
        for process, info in processes.items()
        if info.group == group and info.state != ZOMBIE
    }


def list_writers(path: os.PathLike[str]) -> ProcessNames:
    """Return the processes that have a file open for writing, as far as this user may look."""
    real_path = os.path.realpath(path)
    pids = [pid for pid in _list_pids() if _is_writing(pid, real_path)]
    return {process.pid: info.name for process, info in read_processes(*pids).items()}


def _is_writing(pid: int, real_path: str) -> bool:
    with suppress(OSError), os.scandir(f"/proc/{pid}/fd") as links:
        for link in links:
            with suppress(OSError):  # it has been closed
                if os.readlink(link) == real_path and os.lstat(link).st_mode & stat.S_IWUSR:
                    return True
    return False


def read_processes(*pids: int) -> ProcessTable:
    """Return the processes that have these PIDs now."""
    processes = {}
    for pid in pids:
        with suppress(OSError), open(f"/proc/{pid}/stat", "rb") as file:
            pid_and_name, _, rest = file.read().decode("latin-1").rpartition(")")
            fields = rest.split()
            processes[ProcessId(pid, fields[STAT_START_TIME])] = ProcessInfo(
                name=pid_and_name.partition("(")[2],
                state=fields[STAT_STATE],
                parent=int(fields[STAT_PARENT]),
                group=int(fields[STAT_GROUP]),
                signal_masks=fields[STAT_SIGNAL_MASKS],
            )
    return processes


def read_environment(pid: int) -> dict[str, str]:
    """Return the variables with which a process started, or nothing if they cannot be read."""
    entries = (each.partition("=") for each in read_proc(f"/proc/{pid}/environ").split("\0"))
    return {name: value for name, _, value in entries if name}


def has_ended_without(pid: int, signum: int) -> bool:
    """Return whether a process is a zombie that could not have outlived that signal."""
    return any(
        info.state == ZOMBIE and not any(int(each) >> signum - 1 & 1 for each in info.signal_masks)
        for info in read_processes(pid).values()
    )


def group_is_running(group: int) -> bool:
    """Return whether a process group has any member that is not a zombie."""
    try:
        os.killpg(group, 0)
    except ProcessLookupError:
        return False
    except PermissionError:
        return True
    # A container's init process may never reap orphans, so zombies do not count.
    states = {process.state for process in list_session().values() if process.group == group}
    is_running = states != {ZOMBIE}  # also true without /proc, where the states are unknown
    with suppress(ChildProcessError):  # as PID 1, this process must reap the orphans itself
        while os.waitpid(-group, os.WNOHANG)[0]:
            pass
    return is_running
