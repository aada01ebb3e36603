"""Delay each sync of child processes, as a network disk does."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final
from unittest.mock import patch

from benchmarks.queue_rounds import MissingRequirement

DELAY_MS: Final = 1
SOURCE: Final = f"""
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int file) {{ usleep({DELAY_MS * 1000}); return syscall(SYS_fsync, file); }}
int fdatasync(int file) {{ usleep({DELAY_MS * 1000}); return syscall(SYS_fdatasync, file); }}
"""
# The loader only warns if it cannot preload a library, and a static program ignores it.
IS_LOADED: Final = "import sys; sys.exit(sys.argv[1] not in open('/proc/self/maps').read())"


@contextmanager
def slow_syncs() -> Iterator[None]:
    """Add `DELAY_MS` to each sync of the processes that the block starts."""
    if sys.platform != "linux":
        raise MissingRequirement("requires Linux")
    if not (compiler := shutil.which("cc")):
        raise MissingRequirement("requires a C compiler, named cc")
    with tempfile.TemporaryDirectory(prefix="leases-bench-") as folder:
        library = Path(folder, "slow_syncs.so")
        command = compiler, "-shared", "-fPIC", "-xc", "-", "-o", str(library)
        if subprocess.run(command, input=SOURCE, text=True, check=False).returncode:
            raise MissingRequirement("the C compiler cannot build a shared library")
        with patch.dict(os.environ, LD_PRELOAD=f"{library} {os.environ.get('LD_PRELOAD', '')}"):
            command_to_check = sys.executable, "-c", IS_LOADED, library.name
            if subprocess.run(command_to_check, check=False).returncode:
                raise MissingRequirement(f"Python cannot preload a library from {folder}")
            yield
