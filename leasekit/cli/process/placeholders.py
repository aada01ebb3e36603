"""Substitute {name}, {output} and {input} in COMMAND, and refuse those that would stay literal."""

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
SHELL_OPTIONS: Final = r"( [-+]\w*[oO] \w+| [-+][\w-]+)*"
BEFORE_SHELL_SCRIPT: Final = (
    rf"(^|[ /])({'|'.join(SHELLS)}){SHELL_OPTIONS} -\w*c\w*((?<=o) \w+)?{SHELL_OPTIONS}\Z"
)
SINGLE_QUOTED: Final = r"'[^']*'"
SHELL_TOKEN: Final = rf"""(?xs)
    (?P<bare>{EMBEDDED})
    | (?P<double_quoted>"(\\.|[^"\\])*")
    | >\s*(?P<target>{SINGLE_QUOTED})  # a file's name is no other program's syntax
    | {SINGLE_QUOTED} | \\.
    | (?<!\S)\#[^\n]*  # a comment
    | <<-?\s*['"\\](?P<end>\w+).*?\n\t*(?P=end)(?=\n|\Z)  # a quoted here-document
    | exec\s+\{{\w+\}}[<>]  # Bash's variable for a descriptor
"""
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
    """Raise ValueError if a placeholder would stay literal, unless that can be intended."""
    arguments = substitute(command, dict.fromkeys(PLACEHOLDERS, "..."))
    for index, argument in enumerate(arguments):
        if "{" not in argument or not (match := re.search(EMBEDDED, argument)):
            continue
        if _expects_shell_script(arguments[:index]):
            if placeholder := _find_in_shell_script(argument):
                problem = _describe_literal(placeholder, argument)
                remedy = "put literal braces in single quotes, also those for a nested `leases`"
                raise ValueError(f"{problem}; {remedy}")
        elif not (re.search(CODE, argument) or _expects_script(arguments[:index])):
            problem = _describe_literal(match[0], argument)
            raise ValueError(f"{problem}; its script can have literal braces in single quotes")
    if _has_bare_braces(command):
        warn(
            "warning: {} is not substituted; "
            'use {name} as a whole argument, or "$LEASE_NAME" in a shell'
        )


def _describe_literal(placeholder: str, argument: str) -> str:
    variable = f'"$LEASE_{placeholder.strip("{}").upper()}"'
    return (
        f"{placeholder} is not substituted inside {argument!r}; "
        f"use {variable} in a shell, as in: sh -c 'cp {variable} {variable}.bak'"
    )


def _expects_shell_script(words: Sequence[str]) -> bool:
    """Return whether the start of a command ends as `sh -c` or `bash -o pipefail -ec` does."""
    return bool(re.search(BEFORE_SHELL_SCRIPT, " ".join(words)))


def _find_in_shell_script(script: str) -> str:
    """Return a placeholder that the script does not quote as literal text, or ""."""
    for token in re.finditer(SHELL_TOKEN, script):
        # Double quotes can enclose a `$(...)` or a program, with single quotes of its own.
        text = re.sub(SINGLE_QUOTED, "", token["double_quoted"] or "")
        if match := re.search(EMBEDDED, text or token["target"] or token["bare"] or ""):
            return match[0]
    return ""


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
