"""Prepare the statements that run for every job, whose planning takes a third of a job's time.

This module uses SQL's PREPARE and EXECUTE, because the driver's own feature would need a round trip
for each statement. A prepared statement belongs to a server session, which a pooler can switch, so
only a direct connection has any.
"""

import hashlib
import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

MARK: Final = "/* frequent */"  # in a statement that is worth preparing
MIN_USES: Final = 3  # a statement that runs less often gains nothing
MAX_STATEMENTS: Final = 200  # that one connection keeps track of
# The server keeps a plan until the table is analyzed, even if it has since grown a thousandfold.
MAX_PLAN_AGE_SECONDS: Final = 1.0
NO_TABLE_SCANS: Final = "SET LOCAL enable_seqscan = off"
# With these settings, a lookup has the same plan for a table of any size, so that plan can stay.
USE_INDEXES: Final = f"{NO_TABLE_SCANS}; SET LOCAL enable_sort = off;"

Values = tuple[str | int | None, ...]
NamedValues = Mapping[str, str | int | None]


@dataclass
class _Statement:
    """A statement for values of certain types."""

    name: str
    definition: str
    use_count: int = 0
    is_prepared: bool = False


class PreparedStatements:
    """The statements of one connection."""

    def __init__(self) -> None:
        self._statements: dict[tuple[object, ...], _Statement] = {}
        self._wanted: list[_Statement] = []
        self._sent: list[_Statement] = []
        self._planned_at: float | None = None  # None until a statement is prepared

    def find(self, sql: str, values: Values | NamedValues) -> tuple[str, Values] | None:
        """Count a use of a statement. If it is prepared, return its name and its arguments."""
        names = () if isinstance(values, tuple) else tuple(values)
        ordered = values if isinstance(values, tuple) else tuple(values.values())
        key = sql, names, *[None if value is None else isinstance(value, int) for value in ordered]
        if key not in self._statements:
            if len(self._statements) == MAX_STATEMENTS:
                return None
            self._statements[key] = _define(sql, names, ordered)
        statement = self._statements[key]
        if statement.is_prepared:
            return statement.name, ordered
        statement.use_count += 1
        if statement.use_count == MIN_USES:
            self._wanted.append(statement)
        return None

    def has_definitions(self) -> bool:
        """Return whether a statement is due to be prepared."""
        return bool(self._wanted)

    def take_definitions(self) -> list[str]:
        """Return the PREPARE statements that are due. If all succeed, call `confirm`."""
        self._sent, self._wanted = self._wanted, []  # after a failure, they stay unprepared
        return [f"PREPARE {each.name} {each.definition}" for each in self._sent]

    def expire_plans(self, begin_sql: str) -> list[str]:
        """Return the statement that discards the plans, if they are too old for a transaction."""
        are_old = self._planned_at and time.monotonic() > self._planned_at + MAX_PLAN_AGE_SECONDS
        if not are_old or USE_INDEXES in begin_sql:
            return []
        self._planned_at = time.monotonic()
        return ["DISCARD PLANS"]

    def confirm(self) -> None:
        """Start using the statements that `take_definitions` returned."""
        for statement in self._sent:
            statement.is_prepared = True
            self._planned_at = self._planned_at or time.monotonic()


def _define(sql: str, names: tuple[str, ...], values: Values) -> _Statement:
    # None has no type, so the statement gets a NULL in place of its parameter.
    parameters = ["NULL" if value is None else f"${n}" for n, value in enumerate(values, 1)]
    types = ", ".join("bigint" if isinstance(value, int) else "text" for value in values)
    named = dict(zip(names, parameters, strict=False))
    definition = f"({types}) AS {sql % (named or tuple(parameters))}"
    # On any session, this name can only refer to this statement.
    name = f"leases_{hashlib.sha256(definition.encode()).hexdigest()[:32]}"
    return _Statement(name, definition)
