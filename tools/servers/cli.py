"""The command line: run a command against temporary servers."""

import argparse
import os
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, ExitStack
from functools import partial
from typing import Final

from tools.servers.base import Server
from tools.servers.etcd_server import etcd
from tools.servers.postgres_server import postgres
from tools.servers.processes import (
    ServerError,
)
from tools.servers.redis_server import redis
from tools.servers.zookeeper_server import zookeeper

SIGNAL_STATUS_BASE: Final = 128  # a shell reports death by signal N as status 128 + N

ServerFactory = Callable[..., AbstractContextManager[Server]]

KINDS: Final[dict[str, tuple[ServerFactory, ...]]] = {
    "postgres": (postgres,),
    "etcd": (etcd,),
    "etcd3": (partial(etcd, 3),),
    "mixed": (postgres, etcd),
    "redis": (partial(redis, 1),),
    "redis3": (partial(redis, 3),),
    "zookeeper": (zookeeper,),
}
HELP_EPILOG: Final = """\
servers, and the environment variables that COMMAND receives:
  postgres   PostgreSQL (PGHOST, PGPORT, PGUSER, PGDATABASE)
  etcd       one etcd member (ETCDCTL_ENDPOINTS, ETCDCTL_API)
  etcd3      an etcd cluster of three members (the same variables)
  mixed      both postgres and etcd
  redis      one Redis server (REDIS_URL)
  redis3     three independent Redis servers (REDIS_URL, comma-separated)
  zookeeper  one ZooKeeper server (ZOOKEEPER_HOSTS)

The exit status is that of COMMAND, or 2 if the server or COMMAND cannot start."""


def main() -> int:
    """Run the command line and return the exit status."""
    parser = argparse.ArgumentParser(
        prog="python3 -m tools.servers",
        description="Start a temporary server on 127.0.0.1, run COMMAND, and delete the server.",
        epilog=HELP_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
        usage=f"%(prog)s {'|'.join(KINDS)} -- COMMAND...",
    )
    parser.add_argument("server", choices=KINDS, help="the server to start")
    parser.add_argument("command", nargs=argparse.REMAINDER, help="the command and its arguments")
    options = parser.parse_args()
    command = options.command[1:] if options.command[:1] == ["--"] else options.command
    if not command:
        parser.error("missing COMMAND after --")
    for signum in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(signum, _exit_on_signal)
    try:
        with ExitStack() as stack:
            environment = dict(os.environ)
            for start in KINDS[options.server]:
                environment.update(stack.enter_context(start()).environment)
            return _run_command(command, environment)
    except (ServerError, OSError) as error:
        print(f"{parser.prog}: {error}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        return SIGNAL_STATUS_BASE + signal.SIGINT


def _exit_on_signal(signum: int, _frame: object) -> None:
    """Raise `SystemExit`, so that the servers are stopped as the stack unwinds."""
    sys.exit(SIGNAL_STATUS_BASE + signum)


def _run_command(command: list[str], environment: dict[str, str]) -> int:
    """Run a command and return its shell-style exit status. Terminate it if interrupted."""
    with subprocess.Popen(command, env=environment) as process:
        try:
            status = process.wait()
        except BaseException:
            process.terminate()
            raise
    return status if status >= 0 else SIGNAL_STATUS_BASE - status
