"""A base class for tests of editing files."""

from unittest import mock

from tests.holds.files.output_fixtures import UnprivilegedTestCase


class EditTestCase(UnprivilegedTestCase):
    """Provide an existing file, and collect the warnings of `edit` in `self.warnings`."""

    def setUp(self) -> None:
        super().setUp()
        self.file.write_text("old")
        self.warnings = []
        warn = mock.patch("leasekit.holds.files.edit.StagedEdit.warn", self.warnings.append)
        warn.start()
        self.addCleanup(warn.stop)

    def save(self, text: str) -> None:
        """Replace the file by renaming a new one over it, as many editors do."""
        new = self.folder / "new"
        new.write_text(text)
        new.replace(self.file)
