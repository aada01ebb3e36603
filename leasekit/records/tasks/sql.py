"""The SQL for tasks. `leasekit.backends.base.Dialect` explains the placeholders."""

from typing import Final

from leasekit.backends.base import RowUpdate
from leasekit.records.jobs.sql import (
    FROM_OPEN_IN_QUEUE,
    INTENTS_OF,
    IS_FREE,
    IS_SERVED,
    LEASE_AND_SINK_COLUMNS,
    LEASE_IS_FREE,
    TASK_LANE,
    WAITING_LANE,
)

# ---- Locks; see `leasekit.records.tasks.locks`

LIST_HOLDERS: Final = f"""
SELECT held.name, job, held.epoch, {LEASE_AND_SINK_COLUMNS} FROM leases_lock AS held
LEFT JOIN lease ON lease.resource = job LEFT JOIN sink ON sink.resource = job
WHERE held.name IN
"""  # and a list, as for the next
LIST_LOCKS: Final = "SELECT name FROM leases_lock WHERE name IN"
_OR_REPLACE_HOLDER: Final = """
ON CONFLICT (name) DO UPDATE SET job = excluded.job, epoch = excluded.epoch
WHERE (leases_lock.job, leases_lock.epoch) =
"""
SWAP_HOLDER: Final = RowUpdate(
    one=f"INSERT INTO leases_lock (name, job, epoch) VALUES (?, ?, ?) {_OR_REPLACE_HOLDER} (?, ?)",
    many=f"""
WITH new (name, job, epoch, old_job, old_epoch) AS ({{rows}})
INSERT INTO leases_lock (name, job, epoch) SELECT name, job, epoch FROM new {_OR_REPLACE_HOLDER}
(SELECT old_job, old_epoch FROM new WHERE new.name = leases_lock.name)
""",
)
RELEASE_LOCK: Final = "{frequent} DELETE FROM leases_lock WHERE name = {lock} AND job = {name}"
CHANGE_LOCK: Final = (  # of a job, unless a later attempt has begun
    "UPDATE leases_queue SET lock_name = {lock} WHERE name = {name} AND epoch = {epoch}",
    "DELETE FROM leases_lock WHERE name = {old_lock} AND job = {name} AND epoch = {epoch}",
)

_SET_WAITING: Final = f"UPDATE leases_queue SET lane = '{WAITING_LANE}' || lock_name"
SET_ASIDE: Final = RowUpdate(
    one=f"{_SET_WAITING} WHERE name = ?",
    many=f"{_SET_WAITING} FROM ({{rows}}) AS waiting (name) WHERE leases_queue.name = waiting.name",
)
# The recursion steps from one lane of the index to the next, so it reads one entry for each lock
# that has waiting jobs. The result is NULL for a lane without a job that this worker can run.
_FIRST_BEHIND_FREE_LOCKS: Final = f"""
WITH RECURSIVE lanes (found) AS (
    SELECT CAST('{TASK_LANE}' AS text) {{binary_collation}}
    UNION ALL
    SELECT (SELECT lane {FROM_OPEN_IN_QUEUE} AND lane > found ORDER BY lane LIMIT 1)
    FROM lanes WHERE found IS NOT NULL
)
SELECT (
    SELECT number {FROM_OPEN_IN_QUEUE} AND lane = found AND due <= {{now}} AND {IS_SERVED}
    AND {IS_FREE} ORDER BY due DESC, priority DESC, ready_at, number LIMIT 1
) AS first_number
FROM lanes WHERE found > '{TASK_LANE}' AND coalesce((
    SELECT (
        SELECT {LEASE_IS_FREE}
        FROM lease WHERE resource = job
    ) FROM leases_lock WHERE name = substr(found, {len(WAITING_LANE) + 1})
), TRUE)
"""
BRING_BACK: Final = f"""{{frequent}}
UPDATE leases_queue SET lane = '{TASK_LANE}' WHERE number IN (
    SELECT (SELECT number FROM leases_queue WHERE number = first_number {{skip_locked}})
    FROM ({_FIRST_BEHIND_FREE_LOCKS}) AS firsts
)
"""
HAS_JOB_BEHIND_FREE_LOCK: Final = f"""max((
    SELECT max(first_number) FROM ({_FIRST_BEHIND_FREE_LOCKS}) AS firsts
))""".replace("{queue}", "served.column1")  # a column for POLL

# ---- Schedules; see `leasekit.records.tasks.schedules`

LIST_SCHEDULES: Final = "SELECT task, last_time, job, versions FROM leases_schedule"
GET_SCHEDULE: Final = f"{LIST_SCHEDULES} WHERE task = {{task}}"
GET_PREVIOUS_RUN: Final = """
SELECT state, due FROM leases_queue
WHERE name = (SELECT job FROM leases_schedule WHERE task = {task})
"""
MOVE_RUN: Final = """
UPDATE leases_queue SET queue = {queue} WHERE name = {name} AND state = 'open' AND queue <> {queue}
"""
SWAP_SCHEDULE: Final = RowUpdate("""
INSERT INTO leases_schedule (task, last_time, job, versions) VALUES (?, ?, ?, ?)
ON CONFLICT (task) DO UPDATE
SET last_time = excluded.last_time, job = excluded.job, versions = excluded.versions
WHERE (leases_schedule.last_time, leases_schedule.versions) = (?, ?)
""")

# ---- Hooks for failures

GET_FAILED_JOB: Final = "SELECT state, epoch, payload FROM leases_queue WHERE name = {name}"

# ---- Removing jobs whole; see `leasekit.records.generated_names`

REMOVAL_PAGE_SIZE: Final = 200
_IS_REMOVABLE: Final = f"""origin IS NOT NULL
AND coalesce((SELECT lease.epoch FROM lease WHERE resource = job.name), 0) < {{now}}
AND coalesce((SELECT fence FROM sink WHERE resource = job.name), 0) < {{now}}
AND NOT EXISTS (SELECT 1 {INTENTS_OF} job.name)
"""
# A job is added before it is done, so its name bounds the search. `due` is when it was done.
LIST_EXPIRED: Final = f"""
SELECT name FROM leases_queue AS job WHERE name > {{low}} AND name <= {{high}}
AND state || '' = 'done' AND task = {{task}} AND due <= {{now}} - {{keep_ms}} AND {_IS_REMOVABLE}
ORDER BY name LIMIT {REMOVAL_PAGE_SIZE}
"""
# The caller appends a parenthesized list of names to the rest.
LOCK_REMOVABLE: Final = f"""
SELECT name FROM leases_queue AS job
WHERE state || '' IN ('done', 'given up', 'cancelled') AND {_IS_REMOVABLE} AND name IN
"""
LOCK_IN_ORDER: Final = "ORDER BY name {for_update}"  # follows that list
REMOVE_JOBS: Final = "DELETE FROM leases_queue WHERE name IN"
REMOVE_STEPS: Final = "DELETE FROM leases_effect WHERE name IN"
