"""`manage.py leases`: the `leases` command, with the project's database and tasks."""

import argparse
import sys
from contextlib import redirect_stderr, redirect_stdout
from typing import Any

from django.core.management import BaseCommand, CommandError

from leasekit.__main__ import USAGE, main
from leasekit.backends.urls import DB_VARIABLE
from leasekit.cli.options import default_tasks
from leasekit.django.database import queue_url
from leasekit.django.discovery import import_project_tasks
from leasekit.util.environment import setting_variables
from leasekit.util.shell import program


class Command(BaseCommand):
    """Passes all its arguments on, except Django's --settings, --pythonpath and --skip-checks."""

    help = "Run a subcommand of `leases` on the project's queue."
    _is_program = False  # as opposed to `call_command`

    def add_arguments(self, parser: argparse.ArgumentParser) -> None:
        """Collect the subcommand and its arguments."""
        parser.add_argument("args", nargs=argparse.REMAINDER)

    def print_help(self, prog_name: str, subcommand: str) -> None:
        """Answer `manage.py help leases`."""
        print(USAGE)

    def run_from_argv(self, argv: list[str]) -> None:
        """Take Django's options from anywhere before `--`, and put them in suggested commands."""
        parser = argparse.ArgumentParser(add_help=False, allow_abbrev=False)
        parser.add_argument("--settings")
        parser.add_argument("--pythonpath")
        parser.add_argument("--skip-checks", action="store_const", const=True)
        given, arguments = parser.parse_known_args(argv[2:])
        own = [f"--{name}={value}" for name, value in vars(given).items() if isinstance(value, str)]
        own += ["--skip-checks"] if given.skip_checks else []
        if arguments[:1] in (["-h"], ["--help"], ["--version"]):  # which Django would answer
            sys.exit(main(arguments[:1]))
        launcher = sys.orig_argv[: len(sys.orig_argv) - len(sys.argv) + 1]  # python3 manage.py
        self._is_program = True
        with program.set((*launcher, "leases", *own)):
            super().run_from_argv([*argv[:2], *own, *arguments])

    def handle(self, *args: str, **options: Any) -> None:
        """Run the subcommand, and exit with its status unless that is 0."""
        with redirect_stdout(sys.stderr):  # scripts read the subcommand's output
            import_project_tasks()
        with (
            setting_variables({DB_VARIABLE: queue_url()}),  # because --db refuses a password
            default_tasks.set("leasekit.django:tasks"),
            redirect_stdout(options.get("stdout") or sys.stdout),  # from `call_command`
            redirect_stderr(options.get("stderr") or sys.stderr),
        ):
            status = main(args)
        if status and self._is_program:
            sys.exit(status)
        if status:
            raise CommandError(f"leases exited with status {status:d}", returncode=status)
