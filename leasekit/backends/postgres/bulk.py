"""Split a change of many names into pieces, each of which fits in a statement's timeout."""

import json
from collections.abc import Callable, Iterable, Sequence
from itertools import zip_longest
from operator import itemgetter
from typing import Final

from leasekit.backends.base import QUEUE_TABLE, BulkChange, GroupInsert, Parameters, Query, Row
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


def single_insert(change: BulkChange) -> Query:
    """Return an insert of one job, which also takes the lock. Its row says whether to announce."""
    template, parameters = change.to_single_query()
    is_needless = change.announcement[1] if change.announcement else "TRUE"
    insert = template.replace("{from_names}", _FROM_ONE_NAME)
    return f"{insert} RETURNING NOT {is_needless}", parameters


def group_insert(insert: GroupInsert, jobs: Iterable[Parameters]) -> list[Query]:
    """Return the queries that add a group of jobs, unless they would have to wait for long."""
    in_order = json.dumps(sorted(jobs, key=itemgetter("name")), ensure_ascii=False)
    return [(WAIT_BRIEFLY, {}), (SHARE_CHANGES, {}), (insert.many, {"jobs": in_order})]


def split_names(change: BulkChange) -> list[slice]:
    """Return the positions of the names in at least one piece."""
    shared_size = sum(len(str(value)) for value in change.parameters.values())
    pieces, start, size = [], 0, 0
    for end, (name, value) in enumerate(zip_longest(change.names, change.values), 1):
        size += len(name) + len(value or "") + shared_size
        if end - start == MAX_PIECE_NAMES or size >= MAX_PIECE_BYTES or end == len(change.names):
            pieces.append(slice(start, end))
            start, size = end, 0
    return pieces or [slice(0)]


def sort_insert(change: BulkChange, now: int, select: Select) -> BulkChange:
    """Return an insert of the same jobs in the order of their names, with reserved numbers."""
    numbers: list[int] = []
    for start in range(0, len(change.names), MAX_PIECE_NAMES):
        parameters = {"count": min(MAX_PIECE_NAMES, len(change.names) - start)}
        for statements in insert_order.WAYS_TO_RESERVE:
            (rows,) = select([(statement, parameters) for statement in statements])
            if rows:
                break
        numbers += sorted(number for (number,) in rows)
    positions = sorted(range(len(numbers)), key=change.names.__getitem__)
    return change._replace(
        statements=[change.numbered_insert],
        parameters={**change.parameters, "added_at": now},
        names=[change.names[position] for position in positions],
        values=change.values and [change.values[position] for position in positions],
        numbers=[numbers[position] for position in positions],
    )


def counting_queries(change: BulkChange, piece: slice) -> list[Query]:
    """Return the queries that change one piece of the names, and count the changed rows."""
    return piece_queries(change, [COUNT_CHANGES.format(each) for each in change.statements], piece)


def piece_queries(change: BulkChange, templates: Sequence[str], piece: slice) -> list[Query]:
    """Return the templates with the parameters for one piece of the names."""
    # A SQL_ASCII database refuses JSON's escapes for other characters.
    names = json.dumps(change.names[piece], ensure_ascii=False)
    parameters = {
        **change.parameters,
        "names": names,
        "count": len(change.names[piece]),
        "values": json.dumps(change.values[piece]),
        "numbers": json.dumps(change.numbers[piece]),
    }
    return [(template, parameters) for template in templates]
