"""`leases edit`: change a shared file without overwriting concurrent changes."""

from __future__ import annotations

import os
import re
import shutil
import time
from collections.abc import Sequence
from pathlib import Path
from shlex import quote
from typing import Final

from leasekit.backends.retry import POLL_SECONDS
from leasekit.cli.execution import REFUSALS, SYNTAX_HELP, command_parser
from leasekit.cli.options import CommandError, ExitStatus, arguments, say
from leasekit.cli.run import RunOptions, read_held, run_held
from leasekit.errors import Changed
from leasekit.files import copies
from leasekit.files.edit import Editing
from leasekit.files.edit import edit as open_copy

USAGE: Final = """\
FILE [--ttl TIME] [--wait TIME] [--limit TIME] [--db PATH]
                   [-q] [--] COMMAND [ARGUMENT ...]
       leases edit FILE --begin COPY
       leases edit FILE --end COPY [--union]"""
DESCRIPTION: Final = """\
Change a shared file without overwriting concurrent changes.

With COMMAND: copy FILE, and run COMMAND to change the copy. If COMMAND exits
with status 0 and FILE has not changed, the copy atomically replaces FILE.

In separate steps: create a copy with --begin, change it with any tool, and
publish it with --end. If FILE has changed, --end merges both changes, which
requires git. If they conflict, FILE is left alone and COPY gets conflict
markers: resolve them and run --end again. --end merges identical changes into
one, even with --union.

A database is optional. With one, FILE is leased while COMMAND or --end runs, so
edits take turns. An edit cannot empty a file. Requires a POSIX system.

positional arguments:
  FILE          file to change; a missing file is treated as empty
  COMMAND       program that changes the copy, followed by its arguments"""
MORE: Final = f"""\
environment passed to COMMAND:
  LEASE_OUTPUT  the copy to change; placeholder: {{output}}
  LEASE_INPUT   a read-only copy of the original; placeholder: {{input}}
  LEASE_NAME    name of the lease, made from FILE's path; placeholder: {{name}}
  LEASE_EPOCH   epoch of the lease, or 0 without a database

{SYNTAX_HELP}

exit status: that of COMMAND (128 + N if signal N killed it), or:
    0  --begin or --end succeeded
  {ExitStatus.USAGE:3}  invalid arguments
  {ExitStatus.TAKEN:3}  another worker still held FILE after --wait
  {ExitStatus.LOST:3}  nothing was published: the edit was cancelled, or it conflicts with
       another change and the last line printed says how to continue
  {ExitStatus.TIMEOUT:3}  COMMAND exceeded --limit; nothing was published
  {ExitStatus.FAILED:3}  database or file error, or the edit would empty FILE, or COMMAND
       modified $LEASE_INPUT
{REFUSALS}, or --end needs git and it is not installed

examples:
  leases edit plan.md -- sh -c 'echo "- add tests" >> "$LEASE_OUTPUT"'

  leases edit plan.md --begin draft.md
  echo "- release" >> draft.md
  leases edit plan.md --end draft.md"""

MARKS: Final = b"<<<<<<< others", b">>>>>>> yours"  # around lines that both have changed
# It is given what a copy began as, the copy, and an option. After a conflict the copy has both
# versions, and counts as begun from what is new; first the copy, or others' changes could be undone
# by the next merge. Whoever mends it from memory has only what it began as at first: $1.old.
# The fourth argument lists variables to unset: git must see no configuration and no repository.
# With --diff3, a union keeps the lines that both sides share in each. It would also repeat an
# unterminated last line of the base, so that line is terminated first if there is a conflict.
MERGE: Final = r"""
cd /; unset GIT_DIR $4
export GIT_DIR=/dev/null GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1
unterminated() { [ -n "$(tail -c 1 "$1")" ]; }
terminate() { cat "$1" && if unterminated "$1"; then echo; fi; }
mine=$2; git merge-file -p --theirs "$1" "$1.old" "$2" > "$1.mine" 2> /dev/null && mine=$1.mine
if cmp -s "$LEASE_INPUT" "$1"; then exec cat "$mine" > "$LEASE_OUTPUT"; fi
command -v git > /dev/null || exec git
base=$1
if [ "$3" != -q ] && unterminated "$1" &&
    ! git merge-file -p -q "$LEASE_INPUT" "$1" "$mine" > /dev/null; then
    terminate "$1" > "$1.base" && terminate "$mine" > "$1.yours" &&
        terminate "$LEASE_INPUT" > "$LEASE_OUTPUT" || exit 125
    base=$1.base mine=$1.yours
fi
git merge-file -L others -L before -L yours $3 "$LEASE_OUTPUT" "$base" "$mine" && exit
if [ $? -lt 128 ]; then
    [ -e "$1.old" ] || cp "$1" "$1.old"
    cp "$LEASE_OUTPUT" "$1.$$" && mv "$1.$$" "$2" &&
        cp "$LEASE_INPUT" "$1.$$" && mv -f "$1.$$" "$1"
fi; exit 76"""


class EditOptions(RunOptions):
    """The arguments of `leases edit`."""

    output, wait = "", 10.0  # a COMMAND always has one
    begin: str | None
    end: str | None
    union: bool


def edit(words: Sequence[str]) -> int:
    """Do `leases edit`, and return its exit status."""
    options = _parse(words)
    with arguments():
        editing = open_copy(
            options.name, ttl=options.ttl, wait=options.wait, limit=options.limit, db=options.db
        )
    output, given = editing.output, options.command
    if output.file in map(os.path.realpath, given) and "{output}" not in str(given):
        raise CommandError(
            ExitStatus.USAGE,
            f"COMMAND must edit the copy: pass {{output}} instead of {options.name!r}",
        )
    output.warn, output.is_copied = say, bool(options.end)
    try:
        if options.end:
            with copies.in_use(Path(options.end)):
                return _end(options, editing)
        if options.begin:
            try:
                output.create_staging_dir()  # or say at once why the file can't be replaced
            finally:
                output.clean_up()
            copies.start(Path(os.path.abspath(options.begin)), output.file)
            return 0
        return run_held(options, editing)
    except Changed as changed:
        if changed.identical:  # --end would report success and change nothing
            raise CommandError(ExitStatus.LOST, str(changed)) from None
        merging = f"leases edit {quote(options.name)} --end {quote(str(changed.output))}"
        raise CommandError(
            ExitStatus.LOST, f"{changed}; to merge both changes, run: {merging}"
        ) from None
    except FileExistsError:
        raise CommandError(
            ExitStatus.USAGE, f"{options.begin!r} already exists; choose another path for the copy"
        ) from None


def _end(options: EditOptions, editing: Editing) -> int:
    """Let COMMAND be one that merges an earlier copy into what is new, and remove the copy."""
    output, copy = editing.output, Path(os.path.abspath(options.end or ""))
    begun, until = copies.begun_of(copy, output.file), time.monotonic() + options.wait
    if not (copy.exists() and begun.exists()):
        raise CommandError(
            ExitStatus.USAGE,
            f"{options.end!r} is not an active copy of {options.name!r}: "
            "it was already published, or was not created from that file with --begin",
        )
    how = "--union --diff3" if options.union else "-q"
    git_variables = " ".join(name for name in os.environ if re.fullmatch("GIT_[A-Z0-9_]+", name))
    options.command = ["sh", "-c", MERGE, "sh", str(begun), str(copy), how, git_variables]
    told = "has merge conflicts; reread it, resolve the marked conflicts, and run --end again"
    while _marks(copy) <= _marks(begun):
        try:
            if not (status := run_held(options, editing)):
                copy.unlink()
                shutil.rmtree(begun.parents[1])
            return status
        except Changed as changed:  # at the last moment
            if time.monotonic() > until:
                raise CommandError(
                    ExitStatus.LOST,
                    f"{options.name!r} was not replaced because {changed.reason}; "
                    f"keep {options.end!r}, wait a moment, and run --end again",
                ) from None
            time.sleep(POLL_SECONDS)
        except CommandError as ended:
            if ended.text or ended.status != ExitStatus.LOST:
                raise
            if _marks(copy) <= _marks(begun):
                told = (
                    "cannot be merged by git; create a new copy with --begin and redo your change"
                )
            break
    raise CommandError(ExitStatus.LOST, f"{options.end!r} {told}")


def _marks(path: Path) -> int:
    """Return how many marks there are around two versions of some lines."""
    with open(path, "rb") as file:
        return sum(line.startswith(MARKS) for line in file)


def _parse(words: Sequence[str]) -> EditOptions:
    made = command_parser("edit", USAGE, DESCRIPTION, MORE)
    made.add_argument("--begin", metavar="COPY", help="copy FILE to COPY, which must not exist")
    made.add_argument("--end", metavar="COPY", help="merge COPY into FILE, then delete COPY")
    made.add_argument(
        "--union",
        action="store_true",
        help="with --end, keep both versions of conflicting lines instead of failing",
    )
    options = EditOptions()
    read_held(made, words, options)
    if sum(map(bool, (options.command, options.begin, options.end))) != 1:
        made.error("expected a FILE and exactly one of COMMAND, --begin COPY or --end COPY")
    return options
