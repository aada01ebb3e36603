"""Every statement of `leasekit`, outside its low-level stores, that changes `lease` or `sink`.

`leasekit.records.leases.rules` makes the decisions, and `leasekit.backends.base.Dialect` explains
the placeholders.
"""

from collections.abc import Sequence
from typing import Final

from leasekit.backends.base import RowUpdate, Transaction
from leasekit.records.leases.rules import DEFAULT_RESULT
from leases import LeaseRow, SinkRow

# ---- Storing a decision. A statement that changes no row rolls back its whole transaction.

SEAL: Final = RowUpdate("""
INSERT INTO sink VALUES (?, ?, 0, 0, NULL)
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence WHERE sink.fence < excluded.fence
""")
_OR_REPLACE_VALUE: Final = """
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence, epoch = excluded.epoch,
seq = excluded.seq, value = excluded.value
WHERE (sink.fence, sink.epoch, sink.seq) =
"""
SWAP_SINK: Final = RowUpdate(
    one=f"INSERT INTO sink VALUES (?, ?, ?, ?, ?) {_OR_REPLACE_VALUE} (?, ?, ?)",
    many=f"""
WITH new (resource, fence, epoch, seq, value, old_fence, old_epoch, old_seq) AS ({{rows}})
INSERT INTO sink SELECT resource, fence, epoch, seq, value FROM new {_OR_REPLACE_VALUE}
(SELECT old_fence, old_epoch, old_seq FROM new WHERE new.resource = sink.resource)
""",
)
_OR_REPLACE_LEASE: Final = """
ON CONFLICT (resource) DO UPDATE SET owner = excluded.owner, epoch = excluded.epoch,
deadline = excluded.deadline, result = excluded.result
WHERE lease.result IS NULL AND (lease.epoch, lease.deadline) =
"""
SWAP_LEASE: Final = RowUpdate(
    one=f"INSERT INTO lease VALUES (?, ?, ?, ?, ?) {_OR_REPLACE_LEASE} (?, ?)",
    many=f"""
WITH new (resource, owner, epoch, deadline, result, old_epoch, old_deadline) AS ({{rows}})
INSERT INTO lease SELECT resource, owner, epoch, deadline, result FROM new {_OR_REPLACE_LEASE}
(SELECT old_epoch, old_deadline FROM new WHERE new.resource = lease.resource)
""",
)
# The effects that keep a name from completing. Only a database with a queue has their table.
FROM_OPEN_INTENTS: Final = """
FROM leases_effect AS intent INDEXED BY leases_effect_open
WHERE intent.state = 'open' AND may_repeat = 0
"""
_UNLESS_INTENT_IS_OPEN: Final = f"""
AND (excluded.result IS NULL
    OR NOT EXISTS (SELECT 1 {FROM_OPEN_INTENTS} AND intent.name = lease.resource))
"""
SWAP_JOB_LEASE: Final = RowUpdate._make(form + _UNLESS_INTENT_IS_OPEN for form in SWAP_LEASE)


def save(
    transaction: Transaction,
    leases: Sequence[tuple[LeaseRow, LeaseRow]],
    sinks: Sequence[tuple[SinkRow, SinkRow]] = (),
    swap_lease: RowUpdate = SWAP_LEASE,
) -> None:
    """Replace the first row of each pair by the second, unless they are equal.

    Every transaction locks jobs first, then sink rows and then leases, which prevents deadlocks.
    """
    if rows := [(*new, old.fence, old.epoch, old.seq) for old, new in sinks if new != old]:
        transaction.update_rows(SWAP_SINK, rows)
    if grants := [(*new, old.epoch, old.deadline) for old, new in leases if new != old]:
        transaction.update_rows(swap_lease, grants)


def seal_and_save(transaction: Transaction, old: LeaseRow, new: LeaseRow, sink: SinkRow) -> None:
    """Store a grant without the sink's value, which a hold does not read."""
    transaction.update_rows(SEAL, [(sink.resource, sink.fence)])
    save(transaction, [(old, new)])


# ---- The floor: after a restore, every epoch that a hold or a job gets exceeds this fence, because
# the backup may lack the name. No caller can use the empty name, and `rows` skips it.

FLOOR_RESOURCE: Final = ""
FLOOR: Final = f"coalesce((SELECT fence FROM sink WHERE resource = '{FLOOR_RESOURCE}'), 0)"
RAISE_FLOOR: Final = f"""
INSERT INTO sink VALUES ('{FLOOR_RESOURCE}', {{now}}, 0, 0, NULL)
ON CONFLICT (resource) DO UPDATE SET fence = excluded.fence WHERE sink.fence < excluded.fence
"""

# ---- Renewing. Each statement decides by itself, so that a renewal needs no read.

RENEW: Final = """
UPDATE lease SET deadline = {greatest}(deadline, {now} + {ttl_ms})
WHERE resource = {name} AND owner = {owner} AND epoch = {epoch}
AND deadline > {now} AND result IS NULL
"""
# On PostgreSQL, one statement serves all the leases of a worker, because threads that compute delay
# each call into the driver. The limit tells the planner how few they are.
_EXTEND_UNLESS_LOCKED: Final = """
UPDATE lease SET epoch = held.new_epoch, deadline = greatest(deadline, {{now}} + {{ttl_ms}})
FROM (
    SELECT * FROM json_to_recordset({{leases}}::json)
    AS list (resource text, owner text, epoch bigint, new_epoch bigint) LIMIT {{count}}
) AS held
WHERE lease.resource = (
    SELECT resource FROM lease AS stored
    WHERE resource = held.resource AND owner = held.owner AND epoch = held.epoch
    AND deadline {comparison} {{now}} AND result IS NULL {{skip_locked}}
)
RETURNING lease.resource, lease.owner, lease.epoch
"""
RENEW_UNLESS_LOCKED: Final = _EXTEND_UNLESS_LOCKED.format(comparison=">")
RECLAIM_UNLESS_LOCKED: Final = _EXTEND_UNLESS_LOCKED.format(comparison="<=")

# ---- Forgetting the names that have just got a new generation. The epoch and the fence remain, so
# that no epoch is granted twice.

FROM_FORGOTTEN: Final = "FROM leases_generation WHERE name {in_names} AND generation = {generation}"
_CLEAR_VALUE: Final = "UPDATE sink SET epoch = 0, seq = 0, value = NULL"
_CLEAR_RESULT: Final = "UPDATE lease SET owner = '', deadline = 0, result = NULL"
FORGET_VALUES: Final = f"""
{_CLEAR_VALUE} WHERE resource IN (SELECT name {FROM_FORGOTTEN})
AND EXISTS (SELECT 1 FROM lease WHERE lease.resource = sink.resource AND result IS NOT NULL)
"""
FORGET_RESULTS: Final = f"""
{_CLEAR_RESULT} WHERE resource IN (SELECT name {FROM_FORGOTTEN}) AND result IS NOT NULL
"""

# ---- Completing the jobs that a unique one has absorbed, which have never had a lease. `forget`
# finds a completed name by its lease. The caller appends the FROM clause.

COMPLETE_UNCLAIMED: Final = f"INSERT INTO lease SELECT name, '', 1, {{now}}, '{DEFAULT_RESULT}'"

# ---- Removing the finished jobs whose names the library has generated. `rules.grant` keeps their
# epochs from being granted again. A job that may still have a stale handler is only cleared,
# because a sink without its row would admit that. The caller appends a parenthesized list of names.

REMOVE_NAMES: Final = "DELETE FROM sink WHERE resource IN", "DELETE FROM lease WHERE resource IN"
CLEAR_NAMES: Final = f"{_CLEAR_VALUE} WHERE resource IN", f"{_CLEAR_RESULT} WHERE resource IN"

# ---- For `leasekit.testing` only

FROM_RESET: Final = "FROM leases_generation WHERE generation = {generation}"
IS_IN_USE: Final = "(owner <> '' OR result IS NOT NULL)"
RESET_VALUES: Final = f"{_CLEAR_VALUE} WHERE resource IN (SELECT name {FROM_RESET})"
RESET_LEASES: Final = f"{_CLEAR_RESULT} WHERE {IS_IN_USE}"
EXPIRE_LEASES: Final = "UPDATE lease SET deadline = 1 WHERE deadline > 0 AND result IS NULL"
