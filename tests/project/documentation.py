"""Helpers that extract the examples from a Markdown page and run them."""

import os
import re
import sqlite3
import sys
import unittest

from leasekit.sql.adapters.base import MIN_SQLITE_VERSION
from tests.support.commands import ROOT, CommandTest

requires_leasekit_sql = unittest.skipIf(
    sqlite3.sqlite_version_info < MIN_SQLITE_VERSION, "SQLite is too old for leasekit.sql"
)


def code_blocks(page, language, root=ROOT):
    """Return the text of a page's fenced blocks in one language."""
    text = (root / page).read_text(encoding="utf-8")
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def blocks_by_heading(page, language):
    """Return the blocks of a page that has at most one in each section, by the section's title."""
    _, *parts = re.split(r"(?m)^#+ (.+)\n", (ROOT / page).read_text(encoding="utf-8"))
    blocks = {}
    for heading, text in zip(parts[::2], parts[1::2], strict=True):
        if found := re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL):
            (blocks[heading],) = found
    return blocks


class ExampleTest(CommandTest):
    """Run examples in an empty directory, with LEASES_DB set and `leases` on the PATH."""

    maxDiff = None

    def setUp(self):
        super().setUp()
        command = self.folder / "leases"
        command.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m leasekit "$@"\n')
        command.chmod(0o755)
        self.environment["PATH"] = f"{self.folder}{os.pathsep}{self.environment['PATH']}"

    def shell(self, script):
        """Run a script, and return its standard output and error together."""
        return self.leases("-c", f"exec 2>&1\n{script}", program=("bash",))[1]

    def run_session(self, session):
        """Run the commands of a `console` block, and return the actual and documented output."""
        commands = re.findall(r"(?m)^\$ (.*)$", session)
        return self.shell("\n".join(commands)), re.sub(r"(?m)^\$ .*\n", "", session)

    def check_program(self, source):
        """Assert that a program succeeds and prints what its `# prints:` comments say."""
        (self.folder / "program.py").write_text(source, encoding="utf-8")
        expected = "".join(re.findall(r"# prints: (.*\n)", source))
        self.assertEqual(self.leases("program.py", program=(sys.executable,)), (0, expected, ""))
