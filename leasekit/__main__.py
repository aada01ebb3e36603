"""Entry point of the `leases` command. In a checkout, run it as `python3 -m leasekit`."""

from __future__ import annotations

import os
import signal
import sqlite3
import sys
from collections.abc import Callable, Sequence
from importlib import import_module
from typing import Final

from leasekit.backends.passwords import redact
from leasekit.backends.suspension import defer_suspension
from leasekit.cli.exits import CommandError, ExitStatus, Interrupted, die
from leasekit.cli.messages import say, told
from leasekit.cli.options import ENVIRONMENT_HELP
from leases import LeasesError, __version__

# A verb is a function, in a module of its name that is imported only for it.
VERBS: Final = {
    "run": "run a command while holding a lease",
    "edit": "change a shared file without overwriting concurrent changes",
    "add": "add jobs to the queue",
    "work": "run a command for each job in the queue",
    "status": "show the jobs in the queue and the leases that are held",
    "cancel": "cancel jobs or revoke leases",
    "retry": "requeue jobs that were cancelled or given up",
    "forget": "remove finished jobs, so that their names can be reused",
    "backup": "copy a SQLite database, even while it is in use",
    "check": "check the database for damage, without modifying it",
    "salvage": "copy the readable rows of a corrupt database to a new file",
    "reconcile": "raise the epochs after a restore, to fence off earlier workers",
}
SUBCOMMAND_LIST: Final = "\n".join(f"  {name:11} {summary}" for name, summary in VERBS.items())
USAGE: Final = f"""\
usage: leases SUBCOMMAND [ARGUMENT ...]

Run commands, publish files and process a job queue under leases with fencing
tokens. Workers coordinate through a shared SQLite or PostgreSQL database.

subcommands:
{SUBCOMMAND_LIST}

options:
  -h, --help  show this help message and exit
  --version   show the version and exit

{ENVIRONMENT_HELP}

example:
  export LEASES_DB="$PWD/jobs.db"
  leases run nightly -- echo "this command holds the lease"

Run `leases SUBCOMMAND --help` for its arguments and exit statuses."""


def main(arguments: Sequence[str] | None = None) -> int:
    """Do what a verb says, and return the exit status."""
    status = _do(*(sys.argv[1:] if arguments is None else arguments))
    try:
        print(end="", flush=True)
    except OSError:  # that is told by now, and Python's own last flush would complain again
        os._exit(status)
    return status


def _do(verb: str = "", *words: str) -> int:
    try:
        try:
            with defer_suspension():
                return _find(verb)(words)
        finally:
            print(end="", flush=True)
    except BrokenPipeError:
        return 128 + 13  # as SIGPIPE ends what is read by `head`
    except CommandError as ended:
        if ended.text:
            say(ended.text)
        return ended.status
    except Interrupted as interrupted:
        return die(interrupted.number)
    except KeyboardInterrupt:
        return die(signal.SIGINT)
    except (LeasesError, OSError, sqlite3.Error) as error:
        say(told(error))
        return ExitStatus.FAILED
    except Exception:  # a mistake of ours, which must not look like COMMAND's exit status 1
        sys.excepthook(*sys.exc_info())
        return ExitStatus.FAILED


def _find(verb: str) -> Callable[[Sequence[str]], int]:
    if not verb:
        return lambda _: print(USAGE) or ExitStatus.USAGE
    if verb in ("-h", "--help"):
        return lambda _: print(USAGE) or 0
    if verb == "--version":
        return lambda _: print(f"leases {__version__}") or 0
    if verb not in VERBS:
        verbs = ", ".join(VERBS)
        raise CommandError(
            ExitStatus.USAGE, f"unknown subcommand {redact(verb)!r} (choose from {verbs})"
        )
    found: Callable[[Sequence[str]], int] = getattr(import_module(f"leasekit.cli.{verb}"), verb)
    return found


if __name__ == "__main__":
    sys.exit(main())
