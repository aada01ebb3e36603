"""Substitute {name}, {output} and {input} in COMMAND, and detect those that stay literal."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from typing import Final

PLACEHOLDERS: Final = "{name}", "{output}", "{input}"
EMBEDDED: Final = r"(?<![$%{])\{(name|output|input)\}"  # but not ${name}, %{name} or {{name}}
CODE: Final = r"""["'|;\n]|\w\("""  # braces have their own meaning in Python, jq or awk
SHELLS: Final = "sh", "ash", "bash", "dash", "ksh", "zsh"
INTERPRETER: Final = rf"{'|'.join(SHELLS)}|fish|node|perl|ruby|python[\d.]*"
SCRIPT_OPTION: Final = r"-[a-z]*[ce]"
BARE_BRACES: Final = r"(?<![$%{])\{\}"  # as xargs and parallel write the item
# In a command that has one of these, `{}` is empty JSON or another program's placeholder.
EXPLAINS_BRACES: Final = r"\{name\}|LEASE_(NAME|RESULT)|\b(xargs|parallel|find|fd|jq)\b"
JSON_OPTIONS: Final = "-d", "--data", "--json", "--payload", "--done"


def substitute(command: Sequence[str], values: dict[str, str]) -> list[str]:
    """Substitute each placeholder that is a whole argument, or all that follows its first "="."""
    substituted = []
    for argument in command:
        before, equals, after = argument.partition("=")
        substituted.append(values.get(argument) or before + equals + values.get(after, after))
    return substituted


def check_placeholders(command: Sequence[str], warn: Callable[[str], None]) -> None:
    """Raise ValueError if a placeholder would stay literal. In a script, that can be intended."""
    arguments = substitute(command, dict.fromkeys(PLACEHOLDERS, "..."))
    warning = ""
    for index, argument in enumerate(arguments):
        if "{" not in argument or not (match := re.search(EMBEDDED, argument)):
            continue
        variable = f'"$LEASE_{match[1].upper()}"'
        problem = (
            f"{match[0]} is not substituted inside {argument!r}; "
            f"use {variable} in a shell, as in: sh -c 'cp {variable} {variable}.bak'"
        )
        if not (re.search(CODE, argument) or _expects_script(arguments[:index])):
            raise ValueError(f"{problem}; the script of sh -c can also have literal braces")
        if os.path.basename(command[0]) in SHELLS:
            warning = warning or problem
    if not warning and _has_bare_braces(command):
        warning = (
            '{} is not substituted; use {name} as a whole argument, or "$LEASE_NAME" in a shell'
        )
    if warning:
        warn(f"warning: {warning}")


def _expects_script(words: Sequence[str]) -> bool:
    """Return whether the start of a command ends as `sh -c` or `perl -e` does."""
    has_interpreter = any(re.fullmatch(INTERPRETER, os.path.basename(each)) for each in words)
    return has_interpreter and bool(re.fullmatch(SCRIPT_OPTION, words[-1]))


def _has_bare_braces(command: Sequence[str]) -> bool:
    line = " ".join(command)
    if "{}" not in line or re.search(EXPLAINS_BRACES, line):
        return False
    is_shell = os.path.basename(command[0]) in SHELLS
    return any(
        re.search(BARE_BRACES, argument) and (is_shell or not re.search(CODE, argument))
        for previous, argument in zip(["", *command], command, strict=False)
        if previous not in JSON_OPTIONS
    )
