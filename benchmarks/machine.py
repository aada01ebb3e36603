"""Find and describe the machine and the storage that the benchmarks run on."""

import os
import platform
import shutil
import sqlite3
import statistics
import tempfile
import time
from pathlib import Path
from typing import Final

from benchmarks.tables import Results
from benchmarks.timing import rounded

REQUIRED_RAM_DISK_BYTES: Final = 10**9  # mostly for space that the servers preallocate
FSYNC_SAMPLES: Final = 100
PAGE_BYTES: Final = 4096


def describe_machine() -> Results:
    """Return the software versions and the number of cores."""
    return {
        "python": platform.python_version(),
        "sqlite": sqlite3.sqlite_version,
        "system": f"{platform.system()} {platform.machine()}",
        "cores": os.cpu_count(),
    }


def find_disks() -> dict[str, Path]:
    """Return the RAM disk, if it is usable, and the temporary directory."""
    disks = {}
    ram_disk = Path("/dev/shm")
    if file_system_type(ram_disk) != "tmpfs" or not os.access(ram_disk, os.W_OK):
        print("skipped the RAM disk: /dev/shm is not a writable tmpfs")
    elif shutil.disk_usage(ram_disk).free < REQUIRED_RAM_DISK_BYTES:
        print("skipped the RAM disk: /dev/shm has less than 1 GB free")
    else:
        disks["RAM disk"] = ram_disk
    disks["disk"] = Path(tempfile.gettempdir())
    if file_system_type(disks["disk"]) == "tmpfs":
        print("the temporary directory is on a RAM disk; set TMPDIR to measure a real disk")
    return disks


def file_system_type(directory: Path) -> str:
    """Return the type of the innermost mount that contains `directory`, according to /proc."""
    mounts = Path("/proc/mounts")
    candidates = []
    if mounts.exists():
        for line in mounts.read_text().splitlines():
            _, mount_point, file_system, *_ = line.split()
            if directory.resolve().is_relative_to(mount_point):
                candidates.append((len(mount_point), file_system))
    _, file_system = max(candidates, default=(0, "not known"))
    return file_system


def describe_storage(directory: Path) -> Results:
    """Return the file system type and the median time to sync one appended page."""
    microseconds = []
    with (directory / "page").open("wb", buffering=0) as file:
        for _ in range(FSYNC_SAMPLES):
            file.write(bytes(PAGE_BYTES))
            started = time.perf_counter()
            os.fsync(file.fileno())
            microseconds.append((time.perf_counter() - started) * 1e6)
    return {
        "file system": file_system_type(directory),
        "fsync, microseconds": rounded(statistics.median(microseconds)),
    }
