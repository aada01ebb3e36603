"""The files of earlier releases, from the Git history."""

import io
import subprocess
import tempfile
import unittest
import zipfile
from pathlib import Path

from tests.support.core import PROJECT_ROOT
from tests.support.lifetime import shared_directory
from tests.support.spawned import TIMEOUT_SECONDS

PREVIOUS_RELEASE = "0576934"  # version 0.15.0
LATEST_RELEASE = "65c3b32"  # version 0.20.0


def extract_release(revision):
    """Extract a release into a temporary directory, and return its path.

    All tests share the directory and its bytecode, so they must not change its files.
    """
    release = shared_directory() / revision
    if release.exists():
        return release
    command = ["git", "-C", str(PROJECT_ROOT), "archive", "--format=zip", "-0", revision]
    try:
        result = subprocess.run(command, check=True, capture_output=True, timeout=TIMEOUT_SECONDS)
    except (OSError, subprocess.CalledProcessError):
        raise unittest.SkipTest("the Git history is missing") from None
    partial = Path(tempfile.mkdtemp(dir=release.parent))
    with zipfile.ZipFile(io.BytesIO(result.stdout)) as archive:
        archive.extractall(partial)
    try:
        partial.rename(release)
    except OSError:
        if not release.exists():  # otherwise, another process was faster
            raise
    return release
