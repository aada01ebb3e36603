"""Keep the user's settings from changing what the tests observe."""

import os
import tempfile
import unittest
from pathlib import Path


def use_usual_settings() -> None:
    """Set the umask, colours and temporary directory of this process and its later children."""
    os.umask(0o022)
    os.environ["PYTHON_COLORS"] = "0"  # overrides FORCE_COLOR, which Python 3.14 applies to --help
    # Tests compare paths. This one is behind a link on macOS, and can be a short name on Windows.
    directory = os.path.realpath(tempfile.gettempdir())
    if directory != tempfile.gettempdir():
        os.environ["TMPDIR"] = tempfile.tempdir = directory


def make_executable(script: Path) -> None:
    """Let a script be run, or skip the test if its file system is mounted with `noexec`."""
    script.chmod(0o755)
    if not os.access(script, os.X_OK):
        raise unittest.SkipTest("it requires a temporary directory without noexec")
