"""Split a change of many names into pieces, each of which fits in a statement's timeout."""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from itertools import zip_longest
from typing import Final

from leasekit.backends.base import QUEUE_TABLE, BulkChange, Query

MAX_PIECE_NAMES: Final = 5000
MAX_PIECE_BYTES: Final = 8 * 1024 * 1024  # that the server writes, with a payload for each name
COUNT_CHANGES: Final = "WITH changed AS ({} RETURNING 1) SELECT count(*) FROM changed"

# Two bulk changes of the same names in different orders would deadlock. An advisory lock, unlike a
# table lock, blocks neither workers nor autovacuum. The first keys start at "leas" in ASCII.
_TABLE_KEY: Final = f"'{QUEUE_TABLE}'::regclass::oid::integer"
EXCLUDE_CHANGES: Final = f"SELECT pg_advisory_xact_lock(1818583411, {_TABLE_KEY})"
_SHARE_CHANGES: Final = f"SELECT pg_advisory_xact_lock_shared(1818583411, {_TABLE_KEY})"
EXCLUDE_SHORT_INSERTS: Final = f"{_SHARE_CHANGES}, pg_advisory_xact_lock(1818583412, {_TABLE_KEY})"
EXCLUDE_LONG_INSERTS: Final = f"{_SHARE_CHANGES}, pg_advisory_xact_lock(1818583413, {_TABLE_KEY})"


def split_names(change: BulkChange) -> list[slice]:
    """Return the positions of the names in at least one piece."""
    return list(_split(change)) or [slice(0)]


def _split(change: BulkChange) -> Iterator[slice]:
    shared_size = sum(len(str(value)) for value in change.parameters.values())
    start = size = 0
    for end, (name, value) in enumerate(zip_longest(change.names, change.values), 1):
        size += len(name) + len(value or "") + shared_size
        if end - start == MAX_PIECE_NAMES or size >= MAX_PIECE_BYTES or end == len(change.names):
            yield slice(start, end)
            start, size = end, 0


def lock_query(change: BulkChange, piece_count: int) -> Query:
    """Return the query that waits for the changes that could deadlock with this one.

    A service's requests must not wait for a long list. If a short list does deadlock with one, the
    server rolls one of them back.
    """
    if not change.is_insert:
        return EXCLUDE_CHANGES, {}
    if len(change.names) == 1:  # which cannot deadlock
        return _SHARE_CHANGES, {}
    return EXCLUDE_SHORT_INSERTS if piece_count == 1 else EXCLUDE_LONG_INSERTS, {}


def piece_queries(change: BulkChange, templates: Sequence[str], piece: slice) -> list[Query]:
    """Return the templates with the parameters for one piece of the names."""
    # A SQL_ASCII database refuses JSON's escapes for other characters.
    names = json.dumps(change.names[piece], ensure_ascii=False)
    parameters = {**change.parameters, "names": names, "values": json.dumps(change.values[piece])}
    return [(template, parameters) for template in templates]
