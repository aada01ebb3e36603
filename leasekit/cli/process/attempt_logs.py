"""`leases work --log-dir`: the files that receive the output of one attempt's command.

The command writes to them directly. Through a pipe, it would block while the worker is paused, and
lose its output if the worker is killed. Each stream therefore needs a file of its own, or the last
line of standard error could not be told from other output.
"""

import errno
import hashlib
import os
from contextlib import ExitStack, suppress
from typing import Final
from urllib.parse import quote

from leasekit.cli.display.messages import describe_error
from leasekit.cli.exits import CommandError, ExitStatus
from leasekit.util.text import storable_text

MAX_STEM_LENGTH: Final = 200  # leaves room for the epoch and the suffix in 255 bytes
HASH_LENGTH: Final = 16  # hexadecimal digits
TAIL_BYTES: Final = 64 * 1024  # how far back to look for the last line
MAX_LINE_LENGTH: Final = 500  # characters


def prepare_directory(path: str) -> str:
    """Create the directory if necessary, and return its absolute path."""
    directory = os.path.abspath(path)
    os.makedirs(directory, exist_ok=True)
    if not os.access(directory, os.W_OK | os.X_OK):
        raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), directory)
    return directory


def log_dir_error(error: OSError) -> CommandError:
    """Return the error that stops a worker that cannot create its log files."""
    return CommandError(ExitStatus.FAILED, f"cannot write to --log-dir: {describe_error(error)}")


class AttemptLogs:
    """Opens `NAME.EPOCH.out` and `NAME.EPOCH.err`. Raises OSError if it cannot.

    Attributes:
        descriptors: Maps the number of each redirected stream to the descriptor of its file.
    """

    def __init__(self, directory: str, name: str, epoch: int, *, has_stdout: bool) -> None:
        stem = os.path.join(prepare_directory(directory), f"{_to_file_name(name)}.{epoch}")
        self.descriptors: dict[int, int] = {}
        with ExitStack() as cleanup:
            for stream, suffix in [(1, "out"), (2, "err")] if has_stdout else [(2, "err")]:
                # Append, because another database or a restored one can grant the same epoch.
                flags = os.O_RDWR | os.O_CREAT | os.O_APPEND | os.O_NOFOLLOW
                self.descriptors[stream] = os.open(f"{stem}.{suffix}", flags, 0o660)
                cleanup.callback(os.close, self.descriptors[stream])
            self._initial_size = os.fstat(self.descriptors[2]).st_size
            self._cleanup = cleanup.pop_all()

    def read_last_error_line(self) -> str:
        """Return the last line of standard error that is not blank, or nothing."""
        with suppress(OSError):
            size = os.fstat(self.descriptors[2]).st_size
            start = max(self._initial_size, size - TAIL_BYTES)
            tail = os.pread(self.descriptors[2], TAIL_BYTES, start).strip()
            if tail:
                line = tail.splitlines()[-1].decode(errors="backslashreplace").strip()
                return storable_text(line, MAX_LINE_LENGTH)
        return ""

    def close(self) -> None:
        """Close the files."""
        self._cleanup.close()


def _to_file_name(name: str) -> str:
    """Return one path component that is neither hidden nor like an option."""
    stem = quote(name, safe="")
    if stem[0] in ".-":
        stem = f"%{ord(stem[0]):02X}{stem[1:]}"
    if len(stem) <= MAX_STEM_LENGTH:
        return stem
    digest = hashlib.sha256(name.encode()).hexdigest()[:HASH_LENGTH]
    return f"{stem[: MAX_STEM_LENGTH - HASH_LENGTH - 1]}+{digest}"  # `quote` never returns a +
