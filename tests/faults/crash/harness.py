"""Fault points, failure reporting and strace options shared by the crash harnesses."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from experiment.adapters.stores import ram_disk

TIMEOUT_SECONDS: Final = 60.0
MAX_FAILURES_SHOWN: Final = 20
MODIFYING_SYSCALLS: Final = (
    *("write", "pwrite64", "fsync", "fdatasync", "ftruncate", "fallocate"),
    *("rename", "renameat", "renameat2", "unlink", "unlinkat"),
)
DIRECTORY_LABEL: Final = "the folder"  # FaultPoint.file for a call on the directory itself
# A real disk would only add delay: the kernel keeps running, so its cache survives every fault.
RAM_DISK: Final = ram_disk()


class FaultPoint(NamedTuple):
    """The `occurrence`th traced use of a system call, and the file that it affects."""

    syscall: str
    occurrence: int
    file: str

    def __str__(self) -> str:
        return f"{self.syscall} on {self.file}"


class CheckFailed(Exception):
    """A guarantee was violated, or a fault could not be injected."""


@contextmanager
def count_failure(failures: Counter[str], context: str) -> Iterator[None]:
    """Catch CheckFailed, and count its message in `failures` with `context` as a prefix."""
    try:
        yield
    except CheckFailed as error:
        failures[f"{context}: {error}"] += 1


def print_failures(failures: Counter[str]) -> None:
    for message, count in failures.most_common(MAX_FAILURES_SHOWN):
        print(f"  FAILED ({count} times): {message}")


def strace_skip_reason() -> str:
    """Return the reason why strace cannot be used, or "" if it can."""
    if not sys.platform.startswith("linux"):
        return "Linux is required"
    if shutil.which("strace") is None:
        return "strace is not installed"
    probe = subprocess.run(
        ["strace", "-f", "-o", os.devnull, "true"],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
    )
    return f"strace cannot trace processes: {probe.stderr.strip()}" if probe.returncode else ""


def trace_options(*syscalls: str) -> tuple[str, str]:
    """Return the strace options that trace those `syscalls` which this architecture has."""
    return "-e", "trace=" + ",".join(f"?{syscall}" for syscall in syscalls)


@contextmanager
def scratch_directory() -> Iterator[Path]:
    """Create a temporary directory, on a RAM disk if there is one."""
    with tempfile.TemporaryDirectory(prefix="crashes-", dir=RAM_DISK) as directory:
        yield Path(directory)
