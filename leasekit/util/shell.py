"""Format the commands that `leases` suggests, so that they work when pasted into a shell."""

import os
import re
import sys
from collections.abc import Sequence
from contextvars import ContextVar
from typing import Final

PLAIN_WORD: Final = r"[\w@%+:,./-][\w@%+=:,./-]*"  # zsh expands a leading =
PLAIN_ON_WINDOWS: Final = r"[\w+=:./-]+"
QUOTABLE_ON_WINDOWS: Final = r"""[^"%$`!]*[^"%$`!\\]"""  # for both cmd and PowerShell
# Special to printf, to the quotes around its format, or to the history of an interactive shell.
PRINTF_SPECIALS: Final = "\\%'!"
# `$(...)` drops trailing newlines, and dash lacks $'\n'. The default IFS ends with one.
NEWLINE: Final = '"${IFS#??}"'

# The words before the subcommand. `manage.py leases` has others.
program: Final[ContextVar[tuple[str, ...]]] = ContextVar("program", default=("leases",))


def format_command(
    subcommand: str, arguments: Sequence[str] = (), *options: str, db: str | None
) -> str:
    """Return a `leases` command in one printable line. `db` is the value of --db, if any."""
    options = options if db is None else (f"--db={db}", *options)
    words = [*arguments, *options]
    if any(argument.startswith("-") for argument in arguments):
        words = [*options, "--", *arguments]
    return " ".join(map(quote, [*program.get(), subcommand, *words]))


def quote(word: str) -> str:
    """Return printable text that a POSIX shell reads as exactly `word`.

    On Windows, return text for its own shells instead, if they all read it in the same way.
    """
    if os.name == "nt" and _is_printable(word):
        if re.fullmatch(PLAIN_ON_WINDOWS, word):
            return word
        if re.fullmatch(QUOTABLE_ON_WINDOWS, word):
            return f'"{word}"'
    if re.fullmatch(PLAIN_WORD, word, re.ASCII):
        return word
    if _is_printable(word):
        return "'" + word.replace("'", "'\\''") + "'"
    start = word.rstrip("\n")
    escaped = re.sub("^-", r"\\055", "".join(map(_escape_for_printf, start)))
    return f"\"$(printf '{escaped}')\"" + NEWLINE * (len(word) - len(start))


def _escape_for_printf(character: str) -> str:
    if character == "\n":
        return "\\n"
    if _is_printable(character) and character not in PRINTF_SPECIALS:
        return character
    try:
        encoded = os.fsencode(character)  # as Python will decode the argument
    except UnicodeEncodeError:  # then no argument can express it in this locale
        encoded = character.encode(errors="backslashreplace")
    return "".join(f"\\{byte:03o}" for byte in encoded)


def _is_printable(text: str) -> bool:
    try:
        text.encode(getattr(sys.stdout, "encoding", None) or "utf-8")
    except UnicodeEncodeError:
        return False
    return text.isprintable()
