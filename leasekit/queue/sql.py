"""All SQL for the queue table. `leasekit.backends.base.Dialect` explains the placeholders.

A job's lease records which worker runs it, and the lease's result records its completion. The
`leases_job` table stores the rest: which names are jobs, when each is due, and its attempt count.
"""

from typing import Final

# ---- Schema

HAS_QUEUE: Final = "SELECT 1 FROM {tables} WHERE name = 'leases_job'"
HAS_LEASES: Final = "SELECT 1 FROM {tables} WHERE name = 'lease'"
CREATE_TABLE: Final = """
CREATE TABLE IF NOT EXISTS leases_job (
    number {serial} PRIMARY KEY,
    name {text} NOT NULL UNIQUE,
    state {text} NOT NULL CHECK (state IN ('open', 'done', 'given up', 'cancelled')),
    due {integer} NOT NULL,
    attempts {integer} NOT NULL DEFAULT 0 CHECK (attempts >= 0),
    epoch {integer} NOT NULL DEFAULT 0,
    owner {text},
    place {text},
    reason {text}
)
"""
# With this index, the search for the next job reads no finished ones.
CREATE_INDEX: Final = "CREATE INDEX IF NOT EXISTS leases_job_due ON leases_job (state, due, number)"

# ---- Reading and updating one job

_JOB_COLUMNS: Final = "name, state, due, attempts, epoch, owner, place, reason"
LOCK_JOB: Final = f"SELECT {_JOB_COLUMNS} FROM leases_job WHERE name = {{name}} {{for_update}}"
GET_LEASE: Final = "SELECT owner, epoch, deadline, result FROM lease WHERE resource = {name}"
GET_SINK: Final = "SELECT fence, epoch, seq, value FROM sink WHERE resource = {name}"
GET_CLOSED_STATE: Final = """
SELECT state FROM leases_job WHERE name = {name} AND state IN ('given up', 'cancelled')
"""

_SET_ATTEMPT_IF_UNCHANGED: Final = """
attempts = {attempts}, epoch = {epoch}, owner = {worker}, place = {staging_dir}, reason = {reason}
WHERE name = {name} AND state = {old_state} AND epoch = {old_epoch} AND attempts = {old_attempts}
"""
# Assigning to `state` or `due` rewrites the index entry, even if the value is the same.
UPDATE_ATTEMPT: Final = "UPDATE leases_job SET" + _SET_ATTEMPT_IF_UNCHANGED
UPDATE_JOB: Final = (
    "UPDATE leases_job SET state = {state}, due = {due}," + _SET_ATTEMPT_IF_UNCHANGED
)

# ---- Finding work

# The subquery keeps the planner from joining all jobs to all leases. `grace_ms` extends every lease
# by the length of a recent outage, during which no worker could renew.
_FROM_CLAIMABLE: Final = """
FROM leases_job INDEXED BY leases_job_due
WHERE state = 'open' AND due <= {now} AND coalesce(
    (SELECT deadline <= {now} - {grace_ms} OR result IS NOT NULL FROM lease WHERE resource = name),
    TRUE)
"""
HAS_CLAIMABLE_JOB: Final = f"SELECT 1 {_FROM_CLAIMABLE} LIMIT 1"
# New jobs come first, in the order in which they were added. The job that the same transaction
# completes is excluded, because its lease may have expired.
LOCK_NEXT_JOB: Final = f"""
SELECT job.*, lease.owner, lease.epoch, deadline, result, fence, sink.epoch, seq, value
FROM (
    SELECT {_JOB_COLUMNS} {_FROM_CLAIMABLE} AND name <> {{excluded_name}}
    ORDER BY due, number LIMIT 1 {{skip_locked}}
) AS job
LEFT JOIN lease ON lease.resource = name
LEFT JOIN sink ON sink.resource = name
"""
HAS_OPEN_JOB: Final = """
SELECT 1 FROM leases_job LEFT JOIN lease ON resource = name
WHERE state = 'open' AND result IS NULL LIMIT 1
"""
HAS_NAME_BETWEEN: Final = "SELECT 1 FROM leases_job WHERE name > {low} AND name < {high} LIMIT 1"

# ---- `add`, `retry` and `forget`

ADD: Final = """
INSERT INTO leases_job (name, state, due) SELECT {each_name}, 'open', 0 {from_names} WHERE TRUE
ON CONFLICT (name) DO NOTHING
"""
LIST_GIVEN_UP: Final = "SELECT name FROM leases_job WHERE state = 'given up' ORDER BY number"
LIST_COMPLETED_PAGE: Final = """
SELECT resource FROM lease WHERE resource > {after} AND result IS NOT NULL
AND deadline BETWEEN {earliest} AND {latest} ORDER BY resource LIMIT 10000
"""
# The epoch and the fence remain, so that no epoch is granted twice.
FORGET: Final = (
    """
UPDATE sink SET epoch = 0, seq = 0, value = NULL WHERE resource {in_names}
AND EXISTS (SELECT 1 FROM lease WHERE lease.resource = sink.resource AND result IS NOT NULL)
""",
    """
DELETE FROM leases_job WHERE name {in_names} AND (state <> 'open' OR EXISTS (
    SELECT 1 FROM lease WHERE resource = name AND result IS NOT NULL))
""",
    """
UPDATE lease SET owner = '', deadline = 0, result = NULL
WHERE resource {in_names} AND result IS NOT NULL
""",
)

# ---- `status`

COUNT_DONE: Final = "SELECT count(*) FROM leases_job WHERE state = 'done'"
_JOB_STATUS: Final = """
SELECT name, state, attempts, due, job.owner, reason, lease.owner, deadline, result IS NOT NULL
FROM leases_job AS job LEFT JOIN lease ON resource = name
"""
STATUS_OF_JOB: Final = _JOB_STATUS + "WHERE name = {name}"
STATUS_OF_ALL_JOBS: Final = _JOB_STATUS + "ORDER BY due, number"
STATUS_OF_JOBS_NOT_DONE: Final = (
    _JOB_STATUS + "WHERE state IN ('open', 'given up', 'cancelled') ORDER BY due, number"
)
# The same columns for any lease, whether or not its name is a job.
_LEASE_STATUS: Final = """
SELECT resource, 'held', 0, 0, NULL, NULL, owner, deadline, result IS NOT NULL FROM lease
"""
STATUS_OF_LEASE: Final = (
    _LEASE_STATUS + "WHERE resource = {name} AND (deadline > {now} OR result IS NOT NULL)"
)
STATUS_OF_HELD_LEASES: Final = (
    _LEASE_STATUS + "WHERE deadline > {now} AND result IS NULL ORDER BY resource"
)

# ---- `leases check`, `leases reconcile` and `leases salvage`

# Starting an attempt stores its epoch in all three tables in one transaction.
LIST_LOST_ATTEMPTS: Final = """
SELECT name, job.epoch, coalesce(lease.epoch, 0) AS lease_epoch, coalesce(fence, 0) AS fence
FROM leases_job AS job
LEFT JOIN lease ON lease.resource = name LEFT JOIN sink ON sink.resource = name
WHERE state <> 'done' AND result IS NULL
AND (job.epoch > coalesce(lease.epoch, 0) OR job.epoch > coalesce(fence, 0))
"""
ROW_IS_VALID: Final = "state IN ('open', 'done', 'given up', 'cancelled') AND attempts >= 0"
ROW_VERSION: Final = "({0}.epoch, {0}.state <> 'open')"  # orders copies of a row; {0} is the table
