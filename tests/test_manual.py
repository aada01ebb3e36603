"""Run what the manual shows of the command, and compare what it prints.

python3 -m unittest tests.test_manual
"""

from __future__ import annotations

import re
import sys
import unittest

from tests.commands import ROOT, CommandTest

WORK = ROOT / "docs" / "work.md"


class ManualTest(CommandTest):
    """The README and the page on work, as they lie in `root`."""

    root = ROOT
    SHOWN = (("README.md", "bash"), ("docs/work.md", "console"), ("docs/work.md", "python"))

    def blocks(self, page: str, language: str) -> list[str]:
        """Return a page's blocks in a language; a page that is not here has none."""
        path = self.root / page
        text = path.read_text(encoding="utf-8") if path.is_file() else ""
        return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)

    def setUp(self) -> None:
        super().setUp()
        command = self.folder / "leases"
        command.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m leasekit "$@"\n')
        command.chmod(0o755)
        self.environment["PATH"] = f"{self.folder}:{self.environment['PATH']}"

    def shell(self, script: str) -> str:
        """Run a script as typed; return what it prints, errors too."""
        process = self.start("-c", f"exec 2>&1\n{script}", program=("bash",))
        told, _ = process.communicate(timeout=60)
        return told

    def test_what_the_readme_begins_with_writes_a_report(self) -> None:
        _, *lines = self.blocks("README.md", "bash")[0].splitlines()  # the first is for .ci/run
        self.assertEqual(self.shell("\n".join(lines)), "")
        self.assertRegex((self.folder / "report.md").read_text(), r"\d\d:\d\d:\d\d")

    @unittest.skipUnless(WORK.is_file(), "docs/ is not here: the product stands alone")
    def test_the_sessions_of_the_page_on_work_print_what_stands_there(self) -> None:
        for session in self.blocks("docs/work.md", "console"):
            typed = re.findall(r"(?m)^\$ (.*)$", session)
            with self.subTest(typed[0]):
                shown = re.sub(r"(?m)^\$ .*\n", "", session)
                self.assertEqual(self.shell("\n".join(typed)), shown)

    @unittest.skipUnless(sys.platform == "linux", "it requires GNU date")
    def test_crontab_names_stay_distinct_when_daylight_saving_ends(self):
        (date,) = re.findall(r"\$\((date .*?)\)", WORK.read_text("utf-8"))
        self.environment["TZ"] = "CET-1CEST,M3.5.0,M10.5.0/3"
        times = "2026-10-25T00:30", "2026-10-25T01:30"  # both are 02:30 local time
        self.assertEqual(tuple(self.shell(f"{date} -d {time}Z").strip() for time in times), times)

    @unittest.skipUnless(WORK.is_file(), "docs/ is not here: the product stands alone")
    def test_its_python_writes_the_files_that_it_names(self) -> None:
        coroutine, queue = self.blocks("docs/work.md", "python")
        coroutine += """
import asyncio
from leasekit import add
async def summary(): return "All is well."
async def write(held): held.output.write_text(await summary())
asyncio.run(report(summary))
add("report/sunday")
asyncio.run(reports(write))
"""
        for program, *names in (
            (coroutine, "report.md", "report/sunday.md"),
            (queue, "report/friday.md"),
        ):
            (self.folder / "program.py").write_text(program)
            self.assertEqual(self.leases("program.py", program=(sys.executable,)), (0, "", ""))
            for name in names:
                self.assertTrue((self.folder / name).read_text().startswith("All is well"), name)


if __name__ == "__main__":
    unittest.main()
