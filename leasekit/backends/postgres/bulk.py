"""Split a change of many names into pieces, each of which fits in a statement's timeout."""

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import zip_longest
from operator import itemgetter
from typing import Final

from leasekit.backends.base import (
    QUEUE_TABLE,
    GroupInsert,
    JobInsert,
    Parameters,
    Query,
    Row,
    SkipCheck,
)
from leasekit.backends.postgres import insert_order

Select = Callable[[list[Query]], list[list[Row]]]

MAX_PIECE_NAMES: Final = 5000
MAX_INDEXED_NAMES: Final = 100  # for which no table is read whole, even if its statistics are old
MAX_PIECE_BYTES: Final = 8 * 1024 * 1024  # that the server writes, with a payload for each name
COUNT_CHANGES: Final = "WITH changed AS ({} RETURNING 1) SELECT count(*) FROM changed"

# Inserts lock their names in one order. Any other change locks them as its plan dictates, so it
# runs alone. An advisory lock blocks neither workers nor autovacuum. Its key is "leas" in ASCII.
_TABLE_KEY: Final = f"'{QUEUE_TABLE}'::regclass::oid::integer"
EXCLUDE_CHANGES: Final = f"SELECT pg_advisory_xact_lock(1818583411, {_TABLE_KEY})"
SHARE_CHANGES: Final = f"SELECT pg_advisory_xact_lock_shared(1818583411, {_TABLE_KEY})"
_FROM_ONE_NAME: Final = f"FROM ({SHARE_CHANGES}, {{name}} AS name, {{value}} AS value) AS added"
# Far less than `deadlock_timeout`, so the group gives way if a program locks names out of order.
WAIT_BRIEFLY: Final = "SET LOCAL lock_timeout = '50ms'"


def single_insert(insert: JobInsert, name: str) -> Query:
    """Return an insert of one job, which also takes the lock. Its row says whether to announce."""
    is_needless = insert.announcement.unless if insert.announcement else "TRUE"
    statement = insert.statement.replace("{from_names}", _FROM_ONE_NAME)
    parameters = {**insert.parameters, "name": name, "value": None}
    return f"{statement} RETURNING NOT {is_needless}", parameters


def group_insert(insert: GroupInsert, jobs: Iterable[Parameters]) -> list[Query]:
    """Return the queries that add a group of jobs, unless they would have to wait for long."""
    in_order = json.dumps(sorted(jobs, key=itemgetter("name")), ensure_ascii=False)
    return [(WAIT_BRIEFLY, {}), (SHARE_CHANGES, {}), (insert.many, {"jobs": in_order})]


class Pieces:
    """Statements for a list of names, which is divided into at least one piece."""

    def __init__(
        self,
        statements: Sequence[str],
        parameters: Parameters,
        names: Sequence[str],
        values: Sequence[str | None] = (),
        numbers: Sequence[int] = (),
    ) -> None:
        self._counting = [COUNT_CHANGES.format(statement) for statement in statements]
        self._parameters = parameters
        self._names, self._values, self._numbers = names, values, numbers
        self._pieces = list(self._split()) or [slice(0)]

    def _split(self) -> Iterator[slice]:
        shared_size = sum(len(str(value)) for value in self._parameters.values())
        start, size = 0, 0
        for end, (name, value) in enumerate(zip_longest(self._names, self._values), 1):
            size += len(name) + len(value or "") + shared_size
            if end - start == MAX_PIECE_NAMES or size >= MAX_PIECE_BYTES or end == len(self._names):
                yield slice(start, end)
                start, size = end, 0

    def first_queries(self) -> list[Query]:
        """Return the statements for the first piece, which can share the round trip of BEGIN."""
        return self._queries(self._counting, self._pieces[0])

    def finish(
        self, first_results: list[list[Row]], check: SkipCheck | None, select: Select
    ) -> int:
        """Run the other pieces and the check, and return the first statement's row count."""
        others = (select(self._queries(self._counting, piece)) for piece in self._pieces[1:])
        count: int = sum(rows[0][0] for rows, *_ in [first_results, *others])
        if check and count < len(self._names):
            template, check_rows = check
            results = (select(self._queries([template], piece)) for piece in self._pieces)
            check_rows(row for (rows,) in results for row in rows)
        return count

    def _queries(self, templates: Sequence[str], piece: slice) -> list[Query]:
        lists = list_parameters(self._names[piece], self._values[piece], self._numbers[piece])
        return [(template, {**self._parameters, **lists}) for template in templates]


def list_parameters(
    names: Sequence[str], values: Sequence[str | None] = (), numbers: Sequence[int] = ()
) -> Parameters:
    """Return the parameters of `{from_names}` and `{in_names}`."""
    return {
        # A SQL_ASCII database refuses JSON's escapes for other characters.
        "names": json.dumps(names, ensure_ascii=False),
        "count": len(names),
        "values": json.dumps(values),
        "numbers": json.dumps(numbers),
    }


def sort_insert(
    insert: JobInsert,
    names: Sequence[str],
    payloads: Sequence[str | None],
    now: int,
    select: Select,
) -> Pieces:
    """Return an insert of the jobs in the order of their names, with reserved numbers."""
    numbers: list[int] = []
    for start in range(0, len(names), MAX_PIECE_NAMES):
        parameters = {"count": min(MAX_PIECE_NAMES, len(names) - start)}
        for statements in insert_order.WAYS_TO_RESERVE:
            (rows,) = select([(statement, parameters) for statement in statements])
            if rows:
                break
        numbers += sorted(number for (number,) in rows)
    positions = sorted(range(len(numbers)), key=names.__getitem__)
    return Pieces(
        [insert.numbered],
        {**insert.parameters, "added_at": now},
        names=[names[position] for position in positions],
        values=payloads and [payloads[position] for position in positions],
        numbers=[numbers[position] for position in positions],
    )
