"""Generate the mutants that mutants.py tests.

This module adds two operators to those of cosmic-ray: one deletes a statement, and the other
mutates the SQL inside a string literal.
"""

from __future__ import annotations

import copy
import itertools
import re
from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from cosmic_ray.ast import get_ast
from cosmic_ray.plugins import get_operator, operator_names

Node = Any  # a parso syntax tree node; cosmic-ray has no type hints
Position = tuple[int, int]  # line and column

# cosmic-ray replaces each binary operator with every other one, but one replacement is enough.
# Replacing `is` with `==` has no effect on the values that this project compares by identity.
SKIPPED_OPERATORS: Final = re.compile(
    r"ReplaceBinaryOperator_(?!Add_Sub|Sub_Add|Mul_Div|Div_Mul|.*Pow_Mul)|_Is_Eq|_IsNot_NotEq"
)

SQL_KEYWORD: Final = re.compile(
    r"\b(SELECT|INSERT|UPDATE|CREATE|PRAGMA|BEGIN|COMMIT|ROLLBACK|WHERE)\b"
)
# Patterns and their replacements. Each replacement of each match is a separate mutant.
SQL_MUTATIONS: Final = (
    (r"(?<= )(<>|[<>]?=|[<>])(?= )", ("=", "<>", "<", "<=", ">", ">=")),
    (r"IS (NOT )?NULL", ("IS NULL", "IS NOT NULL")),
    (r"\bAND\b", ("OR",)),
    (r"(?<=WHERE )[^()]*? AND ", ("",)),  # drop the first condition
    (r" AND (?:[^()\s\"]|\([^()]*\)| (?!AND))+", ("",)),  # drop a later condition
    (r'\sWHERE [^"\n]*', ("",)),
    (r" (NOT NULL|PRIMARY KEY|TEXT|INTEGER|IF NOT EXISTS|IMMEDIATE)\b", ("",)),
    (r" CHECK \((?:[^()]|\([^()]*\))*\)| WITHOUT ROWID", ("",)),
    (r"ON CONFLICT \(resource\) DO UPDATE\s+SET [^\n]*", ("", "ON CONFLICT (resource) DO NOTHING")),
    (r"\w+ = excluded\.\w+, |, \w+ = (excluded\.\w+|0)", ("",)),
    (r" ORDER BY \w+| LIMIT 100", ("",)),
    (r"(?<== )(EXTRA|WAL)", ("FULL", "NORMAL", "OFF", "DELETE")),
    (r"max\((\w+), \?\)", (r"\1", "?")),
    (r"(?<= )\d+\b", ("0", "1", "2")),
    (r"'\w*'", ("'other'",)),
)


class DeleteStatement:
    """A cosmic-ray operator that replaces a simple statement with `pass`."""

    SKIPPED_TYPES: Final = ("newline", "string", "import_name", "import_from", "global_stmt")

    def mutation_positions(self, node: Node) -> Iterator[tuple[Position, Position]]:
        """Yield the span of `node` if it is a statement, other than a definition or declaration."""
        if not node.parent or node.parent.type != "simple_stmt" or node.type in self.SKIPPED_TYPES:
            return
        code = node.get_code(include_prefix=False)
        assigns_in_function = "=" in code and node.search_ancestor("funcdef")
        if code != "pass" and (node.type != "expr_stmt" or assigns_in_function):
            yield node.start_pos, node.end_pos

    def mutate(self, node: Node, index: int) -> Node:
        """Return the replacement for `node`."""
        return get_ast("pass")


class MutateSQL:
    """A cosmic-ray operator that applies SQL_MUTATIONS to a string literal."""

    def mutation_positions(self, node: Node) -> Iterator[tuple[Position, Position]]:
        """Yield the span of `node` once for each possible mutation."""
        for _ in self._variants(node):
            yield node.start_pos, node.end_pos

    def mutate(self, node: Node, index: int) -> Node:
        """Return the replacement for `node` that has the given index."""
        return get_ast(list(self._variants(node))[index])

    def _variants(self, node: Node) -> Iterator[str]:
        if node.type != "string" or not SQL_KEYWORD.search(node.value):
            return
        if node.parent.type == "simple_stmt":  # a docstring
            return
        for pattern, templates in SQL_MUTATIONS:
            for match in re.finditer(pattern, node.value):
                for template in templates:
                    replacement = match.expand(template)
                    if replacement != match[0]:
                        yield node.value[: match.start()] + replacement + node.value[match.end() :]


class Mutant(NamedTuple):
    """The source of a module with one change. Its name has the form "FILE SCOPE: OLD -> NEW"."""

    file: str
    line: int
    name: str
    source: str

    @property
    def scope(self) -> str:
        """The qualified name of the changed function or class, or "module"."""
        scope, _, _ = self.name.removeprefix(f"{self.file} ").partition(":")
        return scope


def generate_mutants(file: str, source: str) -> list[Mutant]:
    """Return all distinct mutants of a module, in line order."""
    operators: list[Any] = [DeleteStatement(), MutateSQL()]
    for name in operator_names():
        operator_class = get_operator(name)
        if not SKIPPED_OPERATORS.search(name) and not operator_class.arguments():
            operators.append(operator_class())
    by_source: dict[str, Mutant] = {}
    line_offsets = [0, *itertools.accumulate(map(len, source.splitlines(keepends=True)))]
    for node in walk_without_annotations(get_ast(source)):
        start_line, start_column = node.start_pos
        end_line, end_column = node.end_pos
        start = line_offsets[start_line - 1] + start_column
        end = line_offsets[end_line - 1] + end_column
        for operator in operators:
            for index, _ in enumerate(operator.mutation_positions(node)):
                # The memo keeps deepcopy from following the parent link and copying the whole tree.
                subtree = copy.deepcopy(node, memo={id(node.parent): node.parent})
                new_node = operator.mutate(subtree, index)
                if new_node is None:  # a removed decorator; remove its indentation too
                    mutated = source[: start - start_column] + source[end:]
                else:
                    mutated = (
                        source[:start] + new_node.get_code(include_prefix=False) + source[end:]
                    )
                line, change = describe_change(source, mutated)
                name = f"{file} {enclosing_scope(node)}: {change}"
                by_source.setdefault(mutated, Mutant(file, line, name, mutated))
    return sorted(by_source.values())


def walk_without_annotations(node: Node) -> Iterator[Node]:
    """Yield the nodes of a tree, except for type annotations, which are never evaluated."""
    yield node
    previous = None
    for child in getattr(node, "children", ()):
        annotates_name = previous == ":" and node.type in ("annassign", "tfpdef")
        if not annotates_name and previous != "->":
            yield from walk_without_annotations(child)
        previous = child


def enclosing_scope(node: Node) -> str:
    """Return the qualified name of the function or class that contains `node`, or "module"."""
    names = []
    while node := node.search_ancestor("funcdef", "classdef"):
        names.append(node.name.value)
    return ".".join(reversed(names)) or "module"


def describe_change(source: str, mutated: str) -> tuple[int, str]:
    """Return the number of the first changed line, and the change as "OLD -> NEW"."""
    old = deque(source.splitlines())
    new = deque(mutated.splitlines())
    line = 1
    while old and new and old[0] == new[0]:
        old.popleft()
        new.popleft()
        line += 1
    while old and new and old[-1] == new[-1]:
        old.pop()
        new.pop()
    return line, f"{_single_line(old)} -> {_single_line(new)}"


def _single_line(lines: Iterable[str]) -> str:
    words = " ".join(lines).split()
    return " ".join(words) or "nothing"
