"""Derive the path of each job's output file from its name."""

import os

from leasekit.holds.files.listing import StagingIndex
from leasekit.holds.files.paths import check_directory, check_windows_path, to_local_path
from leasekit.holds.files.publish import new_token, staging_path
from leasekit.records.jobs.names import NAME_PLACEHOLDER, quoted


class OutputPattern:
    """A validated path that contains `{name}`."""

    def __init__(self, output: str | os.PathLike[str]) -> None:
        pattern = to_local_path(output, "output")
        prefix, placeholder, _ = pattern.partition(NAME_PLACEHOLDER)
        if not placeholder:
            raise ValueError(
                f"output must contain {NAME_PLACEHOLDER}, "
                f"so that each job has its own file: {pattern!r}"
            )
        check_directory(os.path.dirname(prefix) or ".")
        check_windows_path(pattern)  # otherwise every job would fail permanently
        self.index = StagingIndex()  # spares each job a listing of a large output directory
        self.ends_with_name = pattern.endswith(NAME_PLACEHOLDER)
        self._pattern = os.path.join(os.getcwd(), pattern)  # a handler may change the directory

    def new_staging_dir(self, name: str) -> str:
        """Return an unused staging path for a job, without validating or creating anything."""
        return staging_path(self._path(name), new_token())

    def prepare_path(self, name: str) -> str:
        """Validate and return the path of a job's output, and create its parent directories."""
        parts = _without_leading_dot(name).replace(os.sep, "/").split("/")
        if not {"", ".", ".."}.isdisjoint(parts):
            problem = "it has '.', '..' or an empty part"
            if os.path.isabs(name) or name.startswith("/"):
                problem = "it is an absolute path; add the job under a relative name"
            raise ValueError(f"{quoted(name)} can't be part of a path: {problem}")
        path = self._path(name)
        check_windows_path(path)
        os.makedirs(os.path.dirname(path), exist_ok=True)
        return path

    def _path(self, name: str) -> str:
        return self._pattern.replace(NAME_PLACEHOLDER, _without_leading_dot(name))


def _without_leading_dot(name: str) -> str:
    """Remove the "./" that `find .` puts before each path."""
    return name[2:] if name.startswith(("./", f".{os.sep}")) else name
