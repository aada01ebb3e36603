"""Insert jobs into PostgreSQL in the order of their names, and yet run them in the given order.

An insert waits for another transaction's uncommitted row of the same name. If all insert in one
order, they cannot deadlock. A job's turn comes from its number and from the time at which it was
added, so a list that has to be sorted first reserves its numbers, and uses one time for all jobs.
"""

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from leasekit.backends.base import FILE_SCHEME, QUEUE_TABLE

_SERIES: Final = "generate_series(1, CAST({count} AS integer))"
_DRAW_FROM_SEQUENCE: Final = f"""
SELECT nextval(sequence)
FROM pg_get_serial_sequence(
    CAST(pg_typeof(CAST(NULL AS {{schema}}{QUEUE_TABLE})) AS text), 'number'
) AS sequence, {_SERIES}
WHERE has_sequence_privilege(sequence, 'USAGE')
"""
# An insert needs no privilege on the sequence. No job can have such a name.
_DRAW_BY_INSERTING: Final = f"""
INSERT INTO {{schema}}{QUEUE_TABLE} (name, state, due)
SELECT '{FILE_SCHEME}' || gen_random_uuid(), 'cancelled', 0 FROM {_SERIES} RETURNING number
"""
# Try each group of statements until one returns rows, which are `count` unused numbers.
WAYS_TO_RESERVE: Final = (
    (_DRAW_FROM_SEQUENCE,),
    (
        "SAVEPOINT leases_numbers",
        _DRAW_BY_INSERTING,
        "ROLLBACK TO leases_numbers",
        "RELEASE leases_numbers",
    ),
)


def is_sorted(names: Sequence[str]) -> bool:
    """Return whether the names can be inserted as they are."""
    return all(first <= second for first, second in pairwise(names))
