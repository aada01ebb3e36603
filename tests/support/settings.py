"""Keep the user's settings from changing what the tests observe."""

import os
import stat
import sys
import tempfile
import unittest
from pathlib import Path

from experiment.adapters.stores import ram_disk
from leasekit.backends import storage_risks
from tests.support.lifetime import keep_until_exit


def use_usual_settings() -> None:
    """Set the umask, colours and temporary directory of this process and its later children."""
    os.umask(0o022)
    os.environ["PYTHON_COLORS"] = "0"  # overrides FORCE_COLOR, which Python 3.14 applies to --help
    # Tests compare paths. This one is behind a link on macOS, and can be a short name on Windows.
    directory = os.path.realpath(tempfile.gettempdir())
    if storage_risks.describe_mount(os.path.join(directory, "jobs.db")):
        directory = os.path.realpath(ram_disk() or directory)  # so that no child process warns
    ignore_shared_mounts()
    if os.stat(directory).st_mode & stat.S_ISGID:  # each new directory would inherit that bit
        directory = keep_until_exit(tempfile.TemporaryDirectory(dir=directory))
        os.chmod(directory, 0o755)
    if directory != tempfile.gettempdir():
        os.environ["TMPDIR"] = tempfile.tempdir = directory


def ignore_shared_mounts() -> None:
    """Keep this process from warning of its databases. A container's disk can report FUSE or 9p."""
    storage_risks.file_system_type = lambda path: 0


def encodable(text: str) -> str:
    """Return a file name or an argument, with escapes for the characters that the locale lacks."""
    encoding = sys.getfilesystemencoding()
    return text.encode(encoding, "backslashreplace").decode(encoding)


def make_executable(script: Path) -> None:
    """Let a script be run, or skip the test if its file system is mounted with `noexec`."""
    script.chmod(0o755)
    if not os.access(script, os.X_OK):
        raise unittest.SkipTest("it requires a temporary directory without noexec")
