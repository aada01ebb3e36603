"""Create worker processes that have already imported the database drivers and frameworks."""

import multiprocessing
import os
import threading
from collections.abc import Callable
from multiprocessing.process import BaseProcess
from typing import Any, Final

# Importing the frameworks takes longer than a test. The fork server does it once and, unlike the
# test process, has no threads or connections for a worker to inherit.
FORK_SERVER: Final = multiprocessing.get_context("forkserver")
FORK_SERVER.set_forkserver_preload(
    [
        "tests.integration.drivers.sql_process_drivers",
        # These are otherwise imported on first use.
        "aiosqlite",
        "asyncpg",
        "django.urls",
        "django.utils.log",
        "leasekit.backends.postgres",
        "leasekit.queue.work",
        "leasekit.sql.adapters.for_django",
        "leasekit.sql.adapters.for_psycopg",
        "leasekit.sql.adapters.for_sqlalchemy",
        "sqlalchemy.dialects.postgresql",
        "sqlalchemy.dialects.sqlite",
    ]
)


def forked(main: Callable[..., None], *arguments: Any) -> BaseProcess:
    """Return a process that will call `main(*arguments)` with the current environment variables."""
    return FORK_SERVER.Process(target=_run, args=(dict(os.environ), main, arguments))


def _run(
    environment: dict[str, str], main: Callable[..., None], arguments: tuple[Any, ...]
) -> None:
    os.environ.clear()
    os.environ.update(environment)
    threading.Thread(target=_exit_with_test_process, daemon=True).start()
    main(*arguments)


def _exit_with_test_process() -> None:
    multiprocessing.parent_process().join()
    os._exit(1)
