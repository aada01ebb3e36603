"""Generate the mutants that mutants.py tests.

This module adds two operators to those of cosmic-ray: one deletes a statement, and the other
mutates the SQL inside a string literal.
"""

from __future__ import annotations

import copy
import itertools
import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from cosmic_ray.ast import get_ast
from cosmic_ray.plugins import get_operator, operator_names

# What cosmic-ray does besides: each operator by each other one, which is wrong in the same way as
# by one of them; and identity by equality, which is the same for what is compared so.
SPARED: Final = re.compile(
    r"ReplaceBinaryOperator_(?!Add_Sub|Sub_Add|Mul_Div|Div_Mul|.*Pow_Mul)|_Is_Eq|_IsNot_NotEq"
)

# What is SQL, and what may be wrong in it: whatever matches becomes each of these in turn.
SQL: Final = re.compile(r"\b(SELECT|INSERT|UPDATE|CREATE|PRAGMA|BEGIN|COMMIT|ROLLBACK|WHERE)\b")
MISTAKES: Final = (
    (r"(?<= )(<>|[<>]?=|[<>])(?= )", ("=", "<>", "<", "<=", ">", ">=")),
    (r"IS (NOT )?NULL", ("IS NULL", "IS NOT NULL")),
    (r"\bAND\b", ("OR",)),
    (r"(?<=WHERE )[^()]*? AND ", ("",)),  # the first condition, then each of the others
    (r" AND (?:[^()\s\"]|\([^()]*\)| (?!AND))+", ("",)),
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


class LeaveOut:
    """Leaves a simple statement out."""

    keeps: Final = ("newline", "string", "import_name", "import_from", "global_stmt")

    def mutation_positions(self, node: Any) -> Iterator[Any]:
        """Give the place of a statement that does something besides naming a thing."""
        if node.parent and node.parent.type == "simple_stmt" and node.type not in self.keeps:
            code = node.get_code(include_prefix=False)
            inside = node.search_ancestor("funcdef")
            if code != "pass" and (node.type != "expr_stmt" or ("=" in code and inside)):
                yield node.start_pos, node.end_pos

    def mutate(self, node: Any, index: int) -> Any:
        """Write `pass` in its place."""
        return get_ast("pass")


class Misspell:
    """Makes one of MISTAKES in a string of SQL."""

    def mutation_positions(self, node: Any) -> Iterator[Any]:
        """Give the string's place once for each of them."""
        for _ in self.wrong(node):
            yield node.start_pos, node.end_pos

    def mutate(self, node: Any, index: int) -> Any:
        """Write one of them in its place."""
        return get_ast([*self.wrong(node)][index])

    def wrong(self, node: Any) -> Iterator[str]:
        """Give the string with each of the mistakes."""
        if node.type != "string" or node.parent.type == "simple_stmt" or not SQL.search(node.value):
            return
        for pattern, replacements in MISTAKES:
            for found in re.finditer(pattern, node.value):
                for replacement in replacements:
                    if (new := found.expand(replacement)) != found[0]:
                        yield node.value[: found.start()] + new + node.value[found.end() :]


class Mutant(NamedTuple):
    """A module with one mistake; its name says where that is, and what became of which lines."""

    file: str
    line: int
    name: str
    source: str


def mutants(file: str, source: str) -> list[Mutant]:
    """Make each mistake that can be made in a module, in the order of its lines."""
    found: dict[str, Mutant] = {}
    starts = [0, *itertools.accumulate(map(len, source.splitlines(keepends=True)))]
    core = [get_operator(name) for name in operator_names() if not SPARED.search(name)]
    operators: list[Any] = [LeaveOut(), Misspell(), *(one() for one in core if not one.arguments())]
    for node in working(get_ast(source)):
        begin, end = (starts[line - 1] + column for line, column in (node.start_pos, node.end_pos))
        for operator in operators:
            for index, _ in enumerate(operator.mutation_positions(node)):
                # A copy of this node alone, which still knows its parent.
                twin = copy.deepcopy(node, {id(node.parent): node.parent})
                new = operator.mutate(twin, index)
                if new is None:  # a decorator, with its line
                    mutated = source[: begin - node.start_pos[1]] + source[end:]
                else:
                    mutated = source[:begin] + new.get_code(include_prefix=False) + source[end:]
                line, change = difference(source, mutated)
                name = f"{file} {place(node)}: {change}"
                found.setdefault(mutated, Mutant(file, line, name, mutated))
    return sorted(found.values())


def working(node: Any) -> Iterator[Any]:
    """Give the nodes of a tree, without the annotations, which are never evaluated."""
    yield node
    before = None
    for child in getattr(node, "children", ()):
        declares = before == ":" and node.type in ("annassign", "tfpdef")
        if not declares and before != "->":
            yield from working(child)
        before = child


def place(node: Any) -> str:
    """Name the class and function that a node stands in."""
    names = []
    while node := node.search_ancestor("funcdef", "classdef"):
        names.append(node.name.value)
    return ".".join(reversed(names)) or "module"


def difference(source: str, mutated: str) -> tuple[int, str]:
    """Say from which line on two modules differ, and what became of what there."""
    old, new = source.splitlines(), mutated.splitlines()
    same = shared(old, new)
    old, new = old[same:], new[same:]
    rest = shared(old[::-1], new[::-1])
    sides = (" ".join(" ".join(side[: len(side) - rest]).split()) for side in (old, new))
    return same + 1, " -> ".join(side or "nothing" for side in sides)


def shared(old: list[str], new: list[str]) -> int:
    """Count the lines that both begin with."""
    pairs = zip(old, new, strict=False)
    return sum(1 for _ in itertools.takewhile(lambda pair: pair[0] == pair[1], pairs))
