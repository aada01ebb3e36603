"""Keep the user's settings from changing what the tests observe."""

import os
import stat
import sys
import tempfile
import unittest
from pathlib import Path

from experiment.adapters.stores import ram_disk
from leases import describe_shared_mount
from tests.support.lifetime import keep_until_exit


def use_usual_settings() -> None:
    """Set the umask, colours and temporary directory of this process and its later children."""
    os.umask(0o022)
    os.environ["PYTHON_COLORS"] = "0"  # overrides FORCE_COLOR, which Python 3.14 applies to --help
    # Tests compare paths. This one is behind a link on macOS, and can be a short name on Windows.
    directory = os.path.realpath(tempfile.gettempdir())
    os.environ.pop("LEASES_ONE_MOUNT", None)
    if describe_shared_mount(os.path.join(directory, "jobs.db")):
        # Some tests give their child processes an environment of their own.
        directory = os.path.realpath(ram_disk() or directory)
    os.environ["LEASES_ONE_MOUNT"] = "1"
    if os.stat(directory).st_mode & stat.S_ISGID:  # each new directory would inherit that bit
        directory = keep_until_exit(tempfile.TemporaryDirectory(dir=directory))
        os.chmod(directory, 0o755)
    if directory != tempfile.gettempdir():
        os.environ["TMPDIR"] = tempfile.tempdir = directory


def encodable(text: str) -> str:
    """Return a file name or an argument, with escapes for the characters that the locale lacks."""
    encoding = sys.getfilesystemencoding()
    return text.encode(encoding, "backslashreplace").decode(encoding)


def make_executable(script: Path) -> None:
    """Let a script be run, or skip the test if its file system is mounted with `noexec`."""
    script.chmod(0o755)
    if not os.access(script, os.X_OK):
        raise unittest.SkipTest("it requires a temporary directory without noexec")
