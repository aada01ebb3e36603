"""The list of released commits, and their files from the Git history."""

import io
import subprocess
import tempfile
import unittest
import zipfile
from pathlib import Path

from tests.support.core import PROJECT_ROOT
from tests.support.lifetime import shared_directory
from tests.support.spawned import TIMEOUT_SECONDS

# The commit of every release, oldest first. The first three have no version number.
RELEASES = {
    "first": "f1da54a",
    "second": "7e46e8c",
    "third": "9fd2f36",
    "0.7.0": "9ff756d",
    "0.15.0": "0576934",
    "0.20.0": "65c3b32",
    "0.21.0": "4d45111",
    "0.22.0": "1dfcb2c1",
    "0.23.0": "14dab5e5",
    "0.24.0": "ba4710aa",
    "0.25.0": "3e18976d",
    "0.26.0": "a3921eaa",
    "0.27.0": "7f465b5b",
}
LATEST_RELEASE = list(RELEASES)[-1]
# These versions were not released, but their formats of the queue must still migrate.
COMMITS = RELEASES | {"0.12.0": "1c0f020", "0.13.0": "c7e096a"}


def extract_release(version):
    """Extract a version in `COMMITS` into a temporary directory, and return its path.

    All tests share the directory and its bytecode, so they must not change its files.
    """
    revision = COMMITS[version]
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
