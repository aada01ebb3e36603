"""Start a program as a shell would."""

import errno
import os
import signal
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Final

from leasekit.cli.exits import CommandError, ExitStatus
from leasekit.cli.process.process_table import read_environment
lazy from leasekit.util.shell import quote

COERCED_LOCALES: Final = "C.UTF-8", "C.utf8", "UTF-8"  # see PEP 538

FileAction = tuple[int | str, ...]


class InvalidArguments(CommandError):
    """The system cannot pass COMMAND its arguments or environment, which include the name."""


def original_environment() -> dict[str, str]:
    """Return this process's environment, without the LC_CTYPE that Python sets in the C locale."""
    environment = dict(os.environ)
    if environment.get("LC_CTYPE") in COERCED_LOCALES and (given := read_environment(os.getpid())):
        del environment["LC_CTYPE"]
        if "LC_CTYPE" in given:
            environment["LC_CTYPE"] = given["LC_CTYPE"]
    return environment


def spawn_command(
    command: list[str],
    environment: Mapping[str, str],
    mask: set[int],
    file_actions: list[FileAction],
    *,
    has_own_group: bool,
) -> int:
    """Start a program, passing on inherited descriptors. Return its PID."""
    spawn = partial(os.posix_spawnp, setpgroup=0) if has_own_group else os.posix_spawnp
    spawn = partial(spawn, file_actions=file_actions)
    # Python ignores these two, and a child would inherit it.
    spawn = partial(spawn, setsigmask=mask, setsigdef=(signal.SIGPIPE, signal.SIGXFSZ))
    program, error_type = command[0], CommandError
    path = _find_program(program)
    try:
        # In a Python built for glibc before 2.15, `spawn` itself passes a script without a #! line
        # to the shell, but under the given name instead of the path that it has found.
        if path:
            with suppress(OSError):  # the next call searches further, or reports the error
                return spawn(path, command, environment)
        return spawn(program, command, environment)
    except UnicodeEncodeError as error:
        problem = f"its arguments or $LEASE_NAME cannot be encoded in {error.encoding}"
        error_type = InvalidArguments
    except FileNotFoundError, ValueError:  # ValueError if the program name is empty
        if not path:
            hint = f" in $PATH; did you mean './{program}'?" if os.path.isfile(program) else ""
            if len(command) == 1 and any(c in program for c in " |&;<>$"):
                hint = f"; to run a shell command, use: sh -c {quote(program)}"
            raise CommandError(ExitStatus.NOT_FOUND, f"{program!r} was not found{hint}") from None
        problem = "the interpreter in its first line was not found"
    except OSError as error:
        problem = os.strerror(error.errno or 0)
        if error.errno == errno.ENOEXEC:  # a script without a #! line
            with suppress(FileNotFoundError):
                return spawn("/bin/sh", ["sh", path or program, *command[1:]], environment)
            problem = "it has no #! line, and there is no /bin/sh"
        if error.errno == errno.E2BIG:
            error_type = InvalidArguments
    raise error_type(ExitStatus.NOT_EXECUTABLE, f"{program!r} can't be run: {problem}")


def _find_program(name: str) -> str:
    """Return the path of an executable file, or "". `shutil`, with `which`, is slow to import."""
    directories = [""] if "/" in name else [each or os.curdir for each in os.get_exec_path()]
    paths = (os.path.join(directory, name) for directory in directories)
    return next((path for path in paths if os.path.isfile(path) and os.access(path, os.X_OK)), "")
