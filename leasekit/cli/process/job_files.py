"""The files through which a command receives its job's payload and returns its result."""

import os
import shutil
import stat
import tempfile
from contextlib import suppress

from leasekit.backends.base import Backend
from leasekit.cli.process.effect_context import fallback_directories
from leasekit.records.jobs import values
from leasekit.records.jobs.outcomes import NO_RESULT, JobResult


class JobFiles:
    """A private temporary directory for one attempt. Raises OSError if it cannot be set up."""

    def __init__(self, payload: object, backend: Backend) -> None:
        self._directory = os.path.abspath(_create_directory(backend))
        self.payload_path = os.path.join(self._directory, "payload.json")
        self.result_path = os.path.join(self._directory, "result.json")
        try:
            with open(self.payload_path, "xb") as file:
                file.write(values.to_utf8(payload) + b"\n")
        except BaseException:
            self.close()
            raise

    def read_result(self) -> JobResult:
        """Return what the command wrote. A missing or blank file stands for null."""
        try:
            # Without O_NONBLOCK, opening a named pipe would block the worker.
            with open(self.result_path, "rb", opener=_open_without_blocking) as file:
                if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                    return values.unstorable_result("$LEASE_RESULT is not a regular file")
                content = file.read(values.MAX_SOURCE_BYTES + 1)
        except FileNotFoundError:
            return NO_RESULT
        except OSError as error:
            return values.unstorable_result(f"cannot read $LEASE_RESULT: {error.strerror}")
        if len(content) <= values.MAX_SOURCE_BYTES and not content.strip():
            return NO_RESULT
        try:
            value = values.parse("$LEASE_RESULT", content)
            return JobResult(values.encode("$LEASE_RESULT", value))
        except ValueError as error:
            return values.unstorable_result(
                f"{error}{values.REPR_SEPARATOR}{values.describe(content.strip())}"
            )

    def close(self) -> None:
        """Remove the directory."""
        shutil.rmtree(self._directory, ignore_errors=True)


def _create_directory(backend: Backend) -> str:
    try:
        return tempfile.mkdtemp(prefix="leases-job-")
    except OSError:
        for parent in fallback_directories(backend):
            with suppress(OSError):
                return tempfile.mkdtemp(prefix=".leases-job-", dir=parent)
        raise


def _open_without_blocking(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NONBLOCK)
