"""Copy a live database, which makes POSIX drop this process's locks on its files."""

import shutil
from contextlib import suppress
from pathlib import Path


def copy_database(config, thread_name):
    """Copy the database, its WAL and its WAL index, and discard the copies."""
    target = Path(config.directory, f"{thread_name}.copy")
    shutil.copyfile(config.database, target)
    target.unlink()
    for suffix in ("-wal", "-shm"):
        with suppress(FileNotFoundError):
            shutil.copyfile(f"{config.database}{suffix}", target)
            target.unlink()
