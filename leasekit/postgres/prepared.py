"""Prepare the statements that run for every job, whose planning takes a third of a job's time.

This module uses SQL's PREPARE and EXECUTE, because the driver's own feature would need a round trip
for each statement. A prepared statement belongs to a server session, which a pooler can switch, so
only a direct connection has any.
"""

from __future__ import annotations

import hashlib
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final

MARK: Final = "/* frequent */"  # in a statement that is worth preparing
MIN_USES: Final = 10  # so that a connection for one call prepares nothing
MAX_STATEMENTS: Final = 100  # that one connection keeps track of
# The server keeps a plan until the table is analyzed, even if it has since grown a thousandfold.
MAX_PLAN_AGE_SECONDS: Final = 1.0

Values = tuple[str | int | None, ...]
NamedValues = Mapping[str, str | int | None]


@dataclass
class _Statement:
    """A statement for values of certain types."""

    sql: str  # with numbered parameters
    types: tuple[str, ...]  # of those parameters
    use_count: int = 0
    call: str = ""  # its EXECUTE, once it is prepared


class PreparedStatements:
    """The statements of one connection."""

    def __init__(self) -> None:
        self._statements: dict[tuple[object, ...], _Statement] = {}
        self._wanted: list[_Statement] = []
        self._planned_at: float | None = None  # None until a statement is prepared

    def substitute(
        self, sql: str, values: Values | NamedValues
    ) -> tuple[str, Values | NamedValues]:
        """Count a use of a statement. If it is prepared, return its EXECUTE in its place."""
        names = () if isinstance(values, tuple) else tuple(values)
        ordered = values if isinstance(values, tuple) else tuple(values.values())
        key = sql, names, *map(type, ordered)
        if key not in self._statements:
            if len(self._statements) == MAX_STATEMENTS:
                return sql, values
            self._statements[key] = _number_parameters(sql, names, ordered)
        statement = self._statements[key]
        if statement.call:
            return statement.call, ordered
        statement.use_count += 1
        if statement.use_count == MIN_USES:
            self._wanted.append(statement)
        return sql, values

    def prepare_next(self, try_to_run: Callable[[str], bool]) -> None:
        """Prepare a statement that has been used often enough, if there is one."""
        if self._wanted:
            statement = self._wanted.pop()
            definition = f"({', '.join(statement.types)}) AS {statement.sql}"
            # On any session, this name can only refer to this statement.
            name = f"leases_{hashlib.sha256(definition.encode()).hexdigest()[:32]}"
            if try_to_run(f"PREPARE {name} {definition}"):
                statement.call = f"EXECUTE {name} ({', '.join(['%s'] * len(statement.types))})"
                self._planned_at = self._planned_at or time.monotonic()

    def discard_old_plans(self) -> list[str]:
        """Return the statement that makes the server plan again, if it is time to do so."""
        if self._planned_at is None or time.monotonic() < self._planned_at + MAX_PLAN_AGE_SECONDS:
            return []
        self._planned_at = time.monotonic()
        return ["DISCARD PLANS"]


def _number_parameters(sql: str, names: tuple[str, ...], values: Values) -> _Statement:
    # None has no type, so the statement gets a NULL in place of its parameter.
    parameters = ["NULL" if value is None else f"${n}" for n, value in enumerate(values, 1)]
    types = tuple("bigint" if isinstance(value, int) else "text" for value in values)
    named = dict(zip(names, parameters, strict=False))
    return _Statement(sql % (named or tuple(parameters)), types)
