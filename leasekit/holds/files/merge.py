"""Merge an edited copy into the current version of a file, using `git merge-file`."""

import os
import shutil
import stat
from collections.abc import Callable, Mapping
from enum import Enum, auto
from pathlib import Path
from typing import Final

from leasekit.holds.files.durability import sync_where_possible
from leasekit.holds.files.swap import require_digest

LABEL_OPTIONS: Final = "-L", "others", "-L", "before", "-L", "yours"
CONFLICT_MARKERS: Final = b"<<<<<<< others", b">>>>>>> yours"
CONFLICT_STATUSES: Final = range(1, 128)  # git exits with the number of conflicts, at most 127

# Runs a command in an environment, and returns its exit status, or -N if signal N killed it.
# It can raise an exception to abandon the merge.
ProcessRunner = Callable[[list[str], Mapping[str, str]], int]


class MergeOutcome(Enum):
    """What a merge left in its output file."""

    MERGED = auto()  # both sets of changes
    CONFLICT = auto()  # both sets of changes, with conflict markers
    FAILED = auto()  # nothing usable, for example because the file is binary


class Merge:
    """One three-way merge. Only `save_conflict` modifies the user's copy and its base.

    Args:
        copy: The user's edited copy.
        base: The version that `copy` was made from.
        current: A private snapshot of the file as it is now. Scratch files are created next to it.
        output: Receives the result. It must start with the same content as `current`.
        run_process: Runs git. The caller applies its time limit and signal handling there.

    All paths must be absolute.
    """

    def __init__(
        self, *, copy: Path, base: Path, current: Path, output: Path, run_process: ProcessRunner
    ) -> None:
        self._copy = copy
        self._base = base
        self._original_base = Path(f"{base}.old")  # exists after the first conflict
        self._current = current
        self._output = output
        self._run_process = run_process

    def run(self, *, union: bool) -> MergeOutcome:
        """Write the merged content to the output. Git is required only if the file has changed.

        With `union`, keep both versions of conflicting lines, without markers.
        """
        edited = self._reapply_earlier_merges()
        current_digest = require_digest(self._current)
        if current_digest == require_digest(self._base):
            shutil.copyfile(edited, self._output)
            return MergeOutcome.MERGED
        if union:
            return self._merge_union(edited)
        status = self._merge_file(self._output, self._base, edited, "-q")
        if status == 0:
            return MergeOutcome.MERGED
        # A broken git installation can also exit with such a status. The output then lacks the
        # user's changes, and must not replace the copy.
        if status in CONFLICT_STATUSES and require_digest(self._output) != current_digest:
            return MergeOutcome.CONFLICT
        return MergeOutcome.FAILED

    def save_conflict(self) -> None:
        """Put the marked conflicts in the user's copy, and make the current version its base."""
        if not self._original_base.exists():
            self._copy_atomically(self._base, self._original_base)
        # The copy must be replaced first. If a crash left the old copy with the new base, the next
        # merge would conclude that the user had reverted the other writers' changes.
        self._copy_atomically(self._output, self._copy)
        self._copy_atomically(self._current, self._base)

    def _reapply_earlier_merges(self) -> Path:
        """Return the path of the user's version, with the changes that earlier merges brought in.

        After a conflict, the user may overwrite the copy without rereading it, for example from an
        editor's buffer. That text derives from the original base, so it would revert every change
        made since. Reapply those changes, and prefer the user's lines where they conflict.
        """
        if self._original_base.exists() and shutil.which("git"):
            rebased = self._scratch_copy(self._base, "rebased")
            if self._merge_file(rebased, self._original_base, self._copy, "-q", "--theirs") == 0:
                return rebased
        return self._copy

    def _merge_union(self, edited: Path) -> MergeOutcome:
        # With --diff3, lines that both sides of a conflict share are kept in each side. That would
        # also repeat an unterminated last line of the base, so terminate it if there is a conflict.
        base = self._base
        if _lacks_final_newline(base) and not self._merges_cleanly(edited):
            base = self._scratch_copy(base, "base")
            edited = self._scratch_copy(edited, "yours")
            for path in self._output, base, edited:
                _ensure_final_newline(path)
        status = self._merge_file(self._output, base, edited, "--union", "--diff3")
        return MergeOutcome.MERGED if status == 0 else MergeOutcome.FAILED

    def _merges_cleanly(self, edited: Path) -> bool:
        trial = self._scratch_copy(self._current, "trial")
        return self._merge_file(trial, self._base, edited, "-q") == 0

    def _merge_file(self, target: Path, base: Path, edited: Path, *options: str) -> int:
        """Apply the changes between `base` and `edited` to `target`; return git's exit status."""
        # Git fails in a working directory that has been deleted, so run it in the root.
        command = ["git", "-C", "/", "merge-file", *LABEL_OPTIONS, *options]
        command += [str(target), str(base), str(edited)]
        return self._run_process(command, _git_environment())

    def _scratch_copy(self, source: Path, suffix: str) -> Path:
        return shutil.copyfile(source, Path(f"{self._current}.{suffix}"))

    def _copy_atomically(self, source: Path, target: Path) -> None:
        """Durably replace `target` with a file that has the content and mode of `source`."""
        temporary = Path(f"{self._base}.{os.getpid()}")
        temporary.unlink(missing_ok=True)  # a crashed process may have had the same PID
        shutil.copyfile(source, temporary)  # its directory is private
        temporary.chmod(stat.S_IMODE(source.stat().st_mode))
        sync_where_possible(temporary)
        os.replace(temporary, target)
        sync_where_possible(target.parent)


def has_unresolved_conflicts(copy: Path, base: Path) -> bool:
    """Return whether a copy has more conflict markers than its base, which may contain some."""
    return _count_markers(copy) > _count_markers(base)


def _count_markers(path: Path) -> int:
    with open(path, "rb") as file:
        return sum(1 for line in file if line.startswith(CONFLICT_MARKERS))


def _git_environment() -> dict[str, str]:
    """Return an environment in which git finds no configuration and no repository."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("GIT_")}
    return {
        **inherited,
        "GIT_DIR": os.devnull,
        "GIT_CONFIG_GLOBAL": os.devnull,
        "GIT_CONFIG_NOSYSTEM": "1",
    }


def _lacks_final_newline(path: Path) -> bool:
    if path.stat().st_size == 0:
        return False
    with open(path, "rb") as file:
        file.seek(-1, os.SEEK_END)
        return file.read(1) != b"\n"


def _ensure_final_newline(path: Path) -> None:
    if _lacks_final_newline(path):
        with open(path, "ab") as file:
            file.write(b"\n")
