"""Helpers that extract the examples from a Markdown page and run them."""

import doctest
import os
import re
import sqlite3
import sys
import unittest

from leasekit.sql.adapters.base import MIN_SQLITE_VERSION
from tests.support.commands import ROOT, CommandTest
from tests.support.settings import make_executable

# Its sessions need a framework, so tests/integration/agents/test_guides.py runs them.
AGENT_GUIDE = ROOT / "docs/guides/agents.md"

requires_leasekit_sql = unittest.skipIf(
    sqlite3.sqlite_version_info < MIN_SQLITE_VERSION, "SQLite is too old for leasekit.sql"
)


def code_blocks(page, language, root=ROOT):
    """Return the text of a page's fenced blocks in one language."""
    text = (root / page).read_text(encoding="utf-8")
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def blocks_by_heading(page, language):
    """Return the blocks of a page that has at most one in each section, by the section's title."""
    text = (ROOT / page).read_text(encoding="utf-8")
    blocks, heading = {}, None
    # One pattern matches both, so that a comment in a block is not taken for a heading.
    for title, tag, code in re.findall(r"(?ms)^#+ ([^\n]+)|```(\w*)\n(.*?)```", text):
        heading = title or heading
        if tag == language:
            assert heading not in blocks, f"{page} has two {language} blocks under {heading!r}"
            blocks[heading] = code
    return blocks


def run_block(page, heading, **names):
    """Run the Python block of one section with these globals, and return its globals."""
    exec(blocks_by_heading(page, "python")[heading], names)
    return names


def apply_diff(diff, text):
    lines = diff.splitlines(keepends=True)
    old = "".join(line[1:] for line in lines if not line.startswith("+"))
    new = "".join(line[1:] for line in lines if not line.startswith("-"))
    before, after = text.split(old)
    return before + new + after


class ExampleTest(CommandTest):
    """Run examples in an empty directory, with LEASES_DB set and `leases` on the PATH."""

    maxDiff = None

    def setUp(self):
        super().setUp()
        self.add_command("leases", f'"{sys.executable}" -m leasekit')
        self.environment["PATH"] = f"{self.folder}{os.pathsep}{self.environment['PATH']}"

    def add_command(self, name, program):
        command = self.folder / name
        command.write_text(f'#!/bin/sh\nexec {program} "$@"\n')
        make_executable(command)

    def shell(self, script):
        """Run a script, and return its standard output and error together."""
        return self.leases("-c", f"exec 2>&1\n{script}", program=("bash",))[1]

    def run_session(self, session):
        """Run the commands of a `console` block, and return the actual and documented output."""
        commands = re.findall(r"(?m)^\$ (.*)$", session)
        return self.shell("\n".join(commands)), re.sub(r"(?m)^\$ .*\n", "", session)

    def check_program(self, source, stderr=""):
        """Assert that a program succeeds and prints what its `# prints:` comments say."""
        (self.folder / "program.py").write_text(source, encoding="utf-8")
        expected = "".join(re.findall(r"# prints: (.*\n)", source))
        *outcome, errors = self.leases("program.py", program=(sys.executable,))
        self.check_output(errors, stderr)
        self.assertEqual(outcome, [0, expected])

    def check_session(self, session):
        """Assert that a session prints what it shows."""
        self.check_output(*self.run_session(f"$ set -m\n{session}"))  # job control, for `fg`

    def check_output(self, actual, documented):
        """Assert that an output is the documented one, where `...` matches any text."""
        flags = doctest.ELLIPSIS | doctest.DONT_ACCEPT_BLANKLINE | doctest.DONT_ACCEPT_TRUE_FOR_1
        if not doctest.OutputChecker().check_output(documented, actual, flags):
            self.assertEqual(actual, documented)

    def follow_page(self, page, until=None):
        """Save a page's programs, apply its diffs and check its sessions, as a reader does."""
        self.add_command("python3", f'"{sys.executable}"')
        self.environment |= {"LC_ALL": "C", "PYTHONUNBUFFERED": "1"}
        text = (ROOT / page).read_text("utf-8")
        if until:
            text, _ = text.split(f"\n## {until}\n")
        for prose, language, block in re.findall(r"(?s)(.*?)```(\w+)\n(.*?)```", text):
            if language == "console":
                self.check_session(block)
            elif language in ("python", "diff"):
                (name,) = re.findall(r"`(\w+\.py)`", prose)
                file = self.folder / name
                file.write_text(
                    apply_diff(block, file.read_text()) if language == "diff" else block
                )
