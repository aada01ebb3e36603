"""Fixtures for tests of `leases edit`."""

import re
from pathlib import Path

from tests.support.commands import CommandTest

OLD = "one\ntwo\nthree\n"


def quoted_paths(message: str) -> list[Path]:
    """Return the paths that a message names in single quotes."""
    return [Path(path) for path in re.findall("'([^']*)'", message)]


class EditCommandTestCase(CommandTest):
    """Provide the file plan.md, and no database."""

    def setUp(self) -> None:
        super().setUp()
        del self.environment["LEASES_DB"]
        self.file = self.folder / "plan.md"
        self.file.write_text(OLD)

    def edit(self, *argv: str, status: int = 0, message: str = "") -> None:
        """Run `leases edit plan.md`, and assert its exit status and message."""
        stderr = f"leases: {message}\n" if message else ""
        self.assertEqual(self.run_in_process("edit", "plan.md", *argv), (status, "", stderr))

    def file_names(self) -> set[str]:
        return {path.name for path in self.folder.iterdir()}
