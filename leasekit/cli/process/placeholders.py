"""Substitute {name}, {output} and {input} in COMMAND, and detect those that stay literal."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from typing import Final

PLACEHOLDERS: Final = "{name}", "{output}", "{input}"
EMBEDDED: Final = r"(?<![$%{])\{(name|output|input)\}"  # but not ${name}, %{name} or {{name}}
CODE_CHARACTERS: Final = frozenset("\"'|;\n")  # braces have their own meaning in Python, jq or awk
SHELLS: Final = "sh", "ash", "bash", "dash", "ksh", "zsh"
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


def literal_placeholder_warning(command: Sequence[str]) -> str | None:
    """Return a warning if a path or a shell script has a placeholder that would stay literal."""
    for argument in substitute(command, dict.fromkeys(PLACEHOLDERS, "...")):
        if "{" not in argument or not (match := re.search(EMBEDDED, argument)):
            continue
        is_shell = os.path.basename(command[0]) in SHELLS
        if is_shell or CODE_CHARACTERS.isdisjoint(argument):
            variable = f'"$LEASE_{match[1].upper()}"'
            return (
                f"warning: {match[0]} is not substituted inside {argument!r}; "
                f"use {variable} in a shell, as in: sh -c 'cp {variable} {variable}.bak'"
            )
    if _has_bare_braces(command):
        return (
            'warning: {} is not substituted; use {name} as a whole argument, or "$LEASE_NAME" '
            "in a shell"
        )
    return None


def _has_bare_braces(command: Sequence[str]) -> bool:
    line = " ".join(command)
    if "{}" not in line or re.search(EXPLAINS_BRACES, line):
        return False
    is_shell = os.path.basename(command[0]) in SHELLS
    return any(
        re.search(BARE_BRACES, argument) and (is_shell or CODE_CHARACTERS.isdisjoint(argument))
        for previous, argument in zip(["", *command], command, strict=False)
        if previous not in JSON_OPTIONS
    )
