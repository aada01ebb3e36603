"""Entry point of the `leases` command. In a checkout, run it as `python3 -m leasekit`."""

import gc
import os
import signal
import sqlite3
import sys
from collections.abc import Callable, Sequence
from importlib import import_module
from types import ModuleType
from typing import Final

from leasekit.cli.display.messages import describe_error, flush_output, print_message
from leasekit.cli.display.verbose import printing_events
from leasekit.cli.exits import CommandError, ExitStatus, Interrupted, exit_by_signal
from leasekit.cli.options import ENVIRONMENT_HELP
from leasekit.util.suspension import defer_suspension
from leases import LeasesError, __version__

# Subcommand NAME is the function `leasekit.cli.commands.NAME.NAME`, imported on demand.
SUBCOMMANDS: Final = {
    "run": "run a command while holding a lease",
    "edit": "change a shared file without overwriting concurrent changes",
    "add": "add jobs to the queue",
    "work": "run a command for each job in the queue",
    "effect": "run a command at most once across the attempts at a job",
    "result": "print the result of a job",
    "status": "show the jobs, the workers, the schedules and their health",
    "log": "show what happened to jobs, runs and edits",
    "dashboard": "show the jobs and their takeovers in a browser",
    "cancel": "cancel jobs or revoke leases",
    "retry": "requeue jobs that were cancelled or given up",
    "resolve": "record what became of an effect whose outcome is unknown",
    "forget": "remove finished jobs, so that their names can be reused",
    "retention": "show or set how much history is kept",
    "migrate": "migrate the queue of an earlier release",
    "backup": "copy a SQLite database, even while it is in use",
    "check": "check the database for damage, without modifying it",
    "salvage": "copy the readable rows of a corrupt database to a new file",
    "reconcile": "raise the epochs after a restore, to fence off earlier workers",
}
SUBCOMMAND_LIST: Final = "\n".join(
    f"  {name:11} {summary}" for name, summary in SUBCOMMANDS.items()
)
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


def main(argv: Sequence[str] | None = None) -> int:
    """Run the subcommand in `argv` and return its exit status.

    Without `argv`, run the command line, and assume that the process does nothing else.
    """
    status = _run(sys.argv[1:] if argv is None else argv, owns_process=argv is None)
    try:
        flush_output()
    except OSError:  # already reported; the interpreter's final flush would report it again
        os._exit(status)
    return status


def _run(argv: Sequence[str], *, owns_process: bool) -> int:
    """Run a subcommand, and turn its exceptions into messages and exit statuses."""
    try:
        try:
            with defer_suspension(), printing_events():
                return _dispatch(argv, owns_process=owns_process)
        finally:
            flush_output()
    except BrokenPipeError:
        return ExitStatus.BROKEN_PIPE  # for example, in `leases status | head`
    except CommandError as error:
        if error.message:
            print_message(error.message)
        return error.status
    except Interrupted as interrupted:
        return exit_by_signal(interrupted.signum)
    except KeyboardInterrupt:
        return exit_by_signal(signal.SIGINT)
    except (LeasesError, OSError, sqlite3.Error) as error:
        print_message(describe_error(error))
        return ExitStatus.FAILED
    except Exception:  # a bug in leases, which must not look like COMMAND's exit status 1
        sys.excepthook(*sys.exc_info())
        return ExitStatus.FAILED


def _dispatch(argv: Sequence[str], *, owns_process: bool) -> int:
    subcommand = argv[0] if argv else ""
    if subcommand in ("", "-h", "--help"):
        print(USAGE)
        return 0 if subcommand else ExitStatus.USAGE
    if subcommand == "--version":
        print(f"leases {__version__}")
        return 0
    if subcommand not in SUBCOMMANDS:
        choices = ", ".join(SUBCOMMANDS)
        raise CommandError(
            ExitStatus.USAGE, f"unknown subcommand {subcommand!r} (choose from {choices})"
        )
    load = _import_permanently if owns_process else import_module
    module = load(f"leasekit.cli.commands.{subcommand}")
    function: Callable[[Sequence[str]], int] = getattr(module, subcommand)
    return function(argv[1:])


def _import_permanently(name: str) -> ModuleType:
    """Import a module, and exempt all existing objects from garbage collection, even at exit."""
    gc.disable()
    try:
        return import_module(name)
    finally:
        gc.freeze()
        gc.enable()


if __name__ == "__main__":
    sys.exit(main())
