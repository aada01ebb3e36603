"""The SQL that reports on jobs and holds, and that finds or repairs damage."""

from typing import Final

from leasekit.backends.base import FILE_SCHEME
from leasekit.records.events.model import (
    BLOCKED_DETAIL,
    NOT_STARTED_DETAIL,
    OUTPUT_TAKEN_DETAIL,
    POSTPONED_DETAIL,
    REOPENED_DETAIL,
    STOPPED_DETAIL,
)
from leasekit.records.events.sql import has_name
from leasekit.records.jobs.sql import (
    DONE_LANE,
    FROM_JOB_AND_LEASE,
    HAS_NO_CALL,
    IN_QUEUE,
    IS_ABSORBED,
    IS_RECENT,
    PLAIN_LANE,
    RESULT_COLUMNS,
    WAITING_LANE,
)
from leasekit.records.leases.statements import FROM_OPEN_INTENTS
from leasekit.records.steps.sql import EFFECT_COLUMNS, LACKS_RESULT

# ---- `status`

# A summary has a queue, a task, a state, a count and the earliest `_DUE_SINCE`. For most done jobs,
# the lane in the index shows the task, so their rows need not be read.
_LANE_SHOWS_TASK: Final = (
    f"(lane = '{PLAIN_LANE}' OR substr(lane, 1, {len(DONE_LANE)}) = '{DONE_LANE}')"
)
_COUNT_DONE_BY_LANE: Final = f"""
SELECT queue, nullif(substr(lane, {len(DONE_LANE) + 1}), ''), 'done', count(*), NULL
FROM leases_queue AS job WHERE state = 'done' AND {IN_QUEUE} AND {_LANE_SHOWS_TASK}
GROUP BY queue, lane
"""
_COUNT_OTHER_DONE: Final = f"""
SELECT queue, task, 'done', count(*), NULL
FROM leases_queue AS job WHERE state = 'done' AND {IN_QUEUE} AND NOT {_LANE_SHOWS_TASK}
GROUP BY queue, task
"""
COUNT_DONE: Final = _COUNT_DONE_BY_LANE, _COUNT_OTHER_DONE
_SHOWN_STATE: Final = """CASE
    WHEN lease.result IS NOT NULL THEN 'done' WHEN state <> 'open' THEN state
    WHEN deadline > {now} THEN 'running' WHEN due > {now} OR attempts = 0 THEN 'waiting'
    ELSE 'free again'
END"""
_READY_SINCE: Final = "CASE WHEN due > 0 THEN due ELSE ready_at END"
# NULL unless a worker could take the job, and 0 if the time at which it was added is unknown.
_DUE_SINCE: Final = f"""CASE
    WHEN lease.result IS NOT NULL OR state <> 'open' THEN NULL
    WHEN deadline > {{now}} OR due > {{now}} THEN NULL
    WHEN {IS_ABSORBED} THEN NULL
    WHEN deadline > {_READY_SINCE} THEN deadline ELSE {_READY_SINCE}
END"""
_FROM_JOBS: Final = f"FROM leases_queue AS job LEFT JOIN lease ON resource = name WHERE {IN_QUEUE}"
_NOT_DONE: Final = "AND state IN ('open', 'given up', 'cancelled', 'unknown')"
SUMMARIZE_NOT_DONE: Final = f"""
SELECT queue, task, {_SHOWN_STATE}, count(*), min({_DUE_SINCE}) {_FROM_JOBS} {_NOT_DONE}
GROUP BY 1, 2, 3
"""
# The fields of a `StatusRow`.
_STATUS_COLUMNS: Final = f"""
name, {_SHOWN_STATE}, attempts, due,
CASE attempt_state WHEN 'uncounted' THEN lease.owner ELSE job.owner END,
reason, reason_kind, queue, priority, lease.owner, deadline, {_DUE_SINCE},
number, task, lock_name, parent, added_at, started_at, finished_at, error_type, job.epoch, progress,
lease.epoch
"""
_JOB_STATUS: Final = f"SELECT {_STATUS_COLUMNS} {_FROM_JOBS}"
_IN_ORDER: Final = f" ORDER BY priority DESC, {_READY_SINCE}, number"
STATUS_OF_JOB: Final = _JOB_STATUS + " AND name = {name}"
STATUS_OF_ALL_JOBS: Final = _JOB_STATUS + _IN_ORDER
STATUS_OF_JOBS_NOT_DONE: Final = f"{_JOB_STATUS} {_NOT_DONE} {_IN_ORDER}"
# A job is notable unless it only waits, has no open intent and is not among the first few.
_ONLY_WAITS: Final = f"(reason IS NULL AND {_SHOWN_STATE} = 'waiting')"
STATUS_OF_NOTABLE_JOBS: Final = f"""{_JOB_STATUS} AND number IN (
    SELECT number {_FROM_JOBS} {_NOT_DONE} AND NOT {_ONLY_WAITS}
    UNION ALL
    SELECT number FROM (
        SELECT number {_FROM_JOBS} AND state = 'open' AND {_ONLY_WAITS} {_IN_ORDER} LIMIT {{count}}
    ) AS earliest
    UNION ALL
    SELECT number FROM leases_queue
    WHERE state <> 'done' AND name IN (SELECT intent.name {FROM_OPEN_INTENTS})
) {_IN_ORDER}
"""
# The jobs that the previous query omits if its count is 0, with the few columns of a table.
LIST_OTHER_WAITING: Final = f"""
SELECT name, queue, attempts, due {_FROM_JOBS} AND state = 'open' AND {_ONLY_WAITS}
AND name NOT IN (SELECT intent.name {FROM_OPEN_INTENTS}) {_IN_ORDER}
"""
# The fields of a `StatusRow` for other leases. The caller appends IS_NOT_JOB if there is a queue.
_HOLD_STATUS: Final = """
SELECT resource,
    CASE WHEN result IS NOT NULL THEN 'done' WHEN deadline > {now} THEN 'held' ELSE 'unknown' END,
    0, 0, NULL, NULL, NULL, NULL, 0, owner, deadline, NULL,
    NULL, NULL, NULL, NULL, 0, 0, 0, NULL, 0, NULL, epoch
FROM lease
"""
_IS_HELD: Final = "(deadline > {now} AND result IS NULL)"
_IS_NAME: Final = f"substr(resource, 1, {len(FILE_SCHEME)}) <> '{FILE_SCHEME}'"
# The lease of an output file is listed only if no name of its owner stands for it.
STATUS_OF_HELD_LEASES: Final = f"""
{_HOLD_STATUS} WHERE {_IS_HELD}
AND ({_IS_NAME} OR owner NOT IN (SELECT owner FROM lease WHERE {_IS_HELD} AND {_IS_NAME}))
"""
STATUS_OF_ANY_LEASE: Final = _HOLD_STATUS + "WHERE resource = {name}"  # "unknown" if it has ended
STATUS_OF_LEASE: Final = STATUS_OF_ANY_LEASE + " AND (deadline > {now} OR result IS NOT NULL)"
STATUS_OF_UNKNOWN_HOLDS: Final = f"""
{_HOLD_STATUS} WHERE NOT {_IS_HELD} AND resource IN (SELECT intent.name {FROM_OPEN_INTENTS})
"""
STATUS_OF_UNKNOWN_HOLD: Final = STATUS_OF_UNKNOWN_HOLDS + "AND resource = {name} AND result IS NULL"
IS_NOT_JOB: Final = " AND NOT EXISTS (SELECT 1 FROM leases_queue AS job WHERE name = resource)"

# The stored values of one job, and then the fields of a `StatusRow`.
GET_JOB: Final = f"""
{{frequent}} SELECT payload, job.result, {_STATUS_COLUMNS} {FROM_JOB_AND_LEASE}
WHERE name = {{name}}
"""
GET_PROGRESS: Final = "SELECT progress, epoch FROM leases_queue WHERE name = {name}"

# The caller appends a parenthesized list of names to these two.
LIST_VALUES: Final = f"SELECT name, payload, {RESULT_COLUMNS} {FROM_JOB_AND_LEASE} WHERE name IN"
LIST_STEPS: Final = f"""
SELECT name, step, (SELECT fence FROM sink WHERE resource = name), {EFFECT_COLUMNS}
FROM leases_effect AS effect WHERE state <> 'forgotten' AND name IN
"""
GET_STEP_STATUS: Final = LIST_STEPS + "({name}) AND step = {step}"
STEP_ORDER: Final = "ORDER BY epoch, step"
LIST_BINDINGS: Final = f"""
SELECT step, CASE WHEN state = 'open' AND {HAS_NO_CALL} THEN 'cleared' ELSE state END,
    epoch, may_repeat, was_resolved, binding
FROM leases_effect WHERE name = {{name}} AND state <> 'forgotten' ORDER BY epoch, step
"""
# `retry` does not help these jobs. With CROSS JOIN, SQLite reads only their steps.
LIST_MISSING_RESULTS: Final = f"""
SELECT job.name, step, attempt, effect.result_error
FROM leases_queue AS job CROSS JOIN leases_effect AS effect
WHERE job.state = 'given up' AND effect.name = job.name AND {LACKS_RESULT} AND may_repeat = 0
"""

MAX_REQUEUES: Final = 2  # in a row, before `leases status --check` fails
_EVENTS_OF_JOB: Final = f"FROM leases_event AS event WHERE {has_name('job.name', 'event')}"
# An attempt that another worker took over during an outage ends as "rejected". Each attempt has an
# epoch, so only a job with more epochs than counted attempts needs a look at its history.
LIST_REQUEUED: Final = f"""
SELECT name FROM leases_queue AS job
WHERE state = 'open' AND {IN_QUEUE}
AND CASE WHEN epoch > attempts + {MAX_REQUEUES} THEN (
    SELECT count(*) {_EVENTS_OF_JOB} AND kind IN ('requeued', 'rejected')
    AND detail NOT IN ('{STOPPED_DETAIL}', '{NOT_STARTED_DETAIL}')
    AND substr(detail, 1, {len(OUTPUT_TAKEN_DETAIL)}) <> '{OUTPUT_TAKEN_DETAIL}'
    AND substr(detail, 1, {len(POSTPONED_DETAIL)}) <> '{POSTPONED_DETAIL}'
    AND substr(detail, 1, {len(BLOCKED_DETAIL)}) <> '{BLOCKED_DETAIL}'
    AND event.number > (
        SELECT coalesce(max(event.number + 0), 0) {_EVENTS_OF_JOB}
        AND kind IN ('failed', 'timed_out', 'retried', 'resolved', 'forgotten')
        AND detail <> '{REOPENED_DETAIL}'
    )
) END > {MAX_REQUEUES}
AND NOT EXISTS (SELECT 1 FROM lease WHERE resource = job.name AND lease.result IS NOT NULL)
ORDER BY number
"""

# ---- The causes of a delay

STATUS_OF_RUNNING_JOBS: Final = f"""
SELECT {_STATUS_COLUMNS} {FROM_JOB_AND_LEASE}
WHERE state = 'open' AND attempt_state <> 'ended' AND deadline > {{now}} AND lease.result IS NULL
ORDER BY started_at, number
"""
# The lock, and then the job that holds it; see `leasekit.records.tasks.locks`. The subquery keeps
# the planner from reading all jobs.
STATUS_OF_LOCK_HOLDERS: Final = f"""
SELECT held_lock, {_STATUS_COLUMNS}
FROM (SELECT name AS held_lock, job AS holder, kept_until FROM leases_lock) AS held
JOIN leases_queue AS job ON number = (SELECT number FROM leases_queue WHERE name = holder)
LEFT JOIN lease ON resource = name
WHERE kept_until > {{now}} OR (deadline > {{now}} AND lease.result IS NULL)
"""
# For the jobs that are alike: what they have in common, their count, and the first of them.
SUMMARIZE_OVERDUE: Final = f"""
SELECT queue, task, lock_name, was_left, was_set_aside, job_count,
    (SELECT name FROM leases_queue WHERE number = first_number)
FROM (
    SELECT queue, task, lock_name, left_by IS NOT NULL AND {IS_RECENT} AS was_left,
        max(CASE WHEN lane = '{WAITING_LANE}' || lock_name THEN 1 ELSE 0 END) AS was_set_aside,
        count(*) AS job_count, min(number) AS first_number
    {_FROM_JOBS} AND state = 'open' AND {_DUE_SINCE} < {{now}} - {{max_age_ms}}
    GROUP BY 1, 2, 3, 4
) AS alike ORDER BY first_number
"""

# ---- `list_jobs`

# No index matches these, so a search follows the primary key, and ends with the page.
PAGE_FILTERS: Final = {
    "task": "task = {task}",
    "queue": "queue || '' = {queue}",
    # With a join instead of the subquery, the planner would read all leases.
    "state": f"""{{state}} = (
        SELECT {_SHOWN_STATE} FROM (SELECT 1) AS one LEFT JOIN lease ON resource = name
    )""",
    "prefix": "substr(name, 1, length({prefix})) = {prefix}",
}
RECENT_NUMBERS: Final = 5000
IS_AMONG_RECENT: Final = f"""
number > (SELECT max(number) FROM leases_queue WHERE number < {{before}}) - {RECENT_NUMBERS}
"""
# Each of these finds the candidates of a filter in an index, though not in their order.
IS_IN_STORED_STATE: Final = "state = {stored_state}"
IS_IN_INDEXED_QUEUE: Final = """
state IN ('open', 'done', 'given up', 'cancelled', 'unknown') AND queue = {queue}
"""
IS_IN_NAME_RANGE: Final = "name >= {prefix} AND name < {after_prefix}"
LIST_PAGE: Final = f"""
SELECT payload, {_STATUS_COLUMNS} {FROM_JOB_AND_LEASE} WHERE number IN (
    SELECT number FROM leases_queue WHERE {{order}} < {{before}} AND {{conditions}}
    ORDER BY {{order}} DESC LIMIT {{limit}}
) ORDER BY number DESC
"""

# ---- `leases check`, `leases reconcile` and `leases salvage`

# Starting an attempt stores its epoch in all three tables in one transaction.
LIST_LOST_ATTEMPTS: Final = """
SELECT name, job.epoch, coalesce(lease.epoch, 0) AS lease_epoch, coalesce(fence, 0) AS fence
FROM leases_queue AS job
LEFT JOIN lease ON lease.resource = name LEFT JOIN sink ON sink.resource = name
WHERE state <> 'done' AND lease.result IS NULL
AND (job.epoch > coalesce(lease.epoch, 0) OR job.epoch > coalesce(fence, 0))
"""
LIST_UNFINISHED_JOBS: Final = """
SELECT name FROM leases_queue AS job LEFT JOIN lease ON resource = name
WHERE state <> 'done' AND lease.result IS NULL
"""
LIST_UNFINISHED_WITH_EFFECTS: Final = """
SELECT DISTINCT name FROM leases_effect LEFT JOIN lease ON resource = name
WHERE state <> 'forgotten' AND lease.result IS NULL
"""
# A name that is done but has no job may have lost its row. If the job is added again, it does not
# run, so its result is unknown. Only a salvaged database has this table.
LIST_DONE_WITHOUT_JOB: Final = """
SELECT resource, epoch FROM lease
WHERE result IS NOT NULL AND resource NOT IN (SELECT name FROM leases_queue)
"""
MARK_LOST_RESULTS: Final = (
    "CREATE TABLE IF NOT EXISTS leases_salvaged (name TEXT NOT NULL PRIMARY KEY, epoch INTEGER)",
    f"INSERT OR REPLACE INTO leases_salvaged {LIST_DONE_WITHOUT_JOB}",
)
WAS_SALVAGED: Final = "SELECT 1 FROM {tables} WHERE name = 'leases_salvaged'"
HAS_LOST_RESULT: Final = """
SELECT 1 FROM leases_salvaged AS lost JOIN lease ON resource = name AND lease.epoch = lost.epoch
WHERE name = {name}
"""
ROW_IS_VALID: Final = """
state IN ('open', 'done', 'given up', 'cancelled', 'unknown') AND attempts >= 0
"""
ROW_VERSION: Final = "({0}.epoch, {0}.state <> 'open')"  # orders copies of a row; {0} is the table
EFFECT_VERSION: Final = "({0}.attempt, {0}.state = 'forgotten', {0}.state = 'done')"  # likewise
