"""The SQL of the history. `leasekit.backends.base.Dialect` describes the placeholders.

The tables are independent of the queue's version. Earlier releases ignore them, and can therefore
keep running, although their work is not recorded.
"""

from typing import Final

from leasekit.backends.base import RowUpdate, copy_grants
from leasekit.records.events.model import ENDING_KINDS, ERROR_KINDS, REJECTION_KINDS, STARTING_KINDS

EVENT_TABLE: Final = "leases_event"
RETENTION_TABLE: Final = "leases_retention"
TABLES: Final = EVENT_TABLE, RETENTION_TABLE
DEFAULT_MAX_AGE_MS: Final = 30 * 86_400_000
DEFAULT_MAX_EVENTS: Final = 1_000_000
PAGE_SIZE: Final = 1000  # events that one statement reads or prunes
RECENT_EVENTS: Final = 100  # of one name; how far to look back for the end of an attempt

# ---- Creating the tables

LIST_TABLES: Final = f"SELECT name, {{can_write}} FROM {{tables}} WHERE name IN {TABLES}"
CAN_CREATE: Final = "SELECT {can_create}"
# On PostgreSQL, the longest names leave no room for the number in an index entry.
_PREFIX_LENGTH: Final = 500  # characters
_NAME_KEY: Final = f"substr(name, 1, {_PREFIX_LENGTH})"
# This does not match the primary key, which the planner would scan for a frequent name.
_ORDER_KEY: Final = "(number + 0)"
CREATE_TABLES: Final = (
    """
CREATE TABLE IF NOT EXISTS leases_event (
    number {serial} PRIMARY KEY,
    recorded_at {integer} NOT NULL,
    name {text} NOT NULL,
    epoch {integer} NOT NULL,
    worker {text} NOT NULL,
    kind {text} NOT NULL,
    detail {text} NOT NULL
)
""",
    f"CREATE INDEX IF NOT EXISTS leases_event_name ON leases_event ({_NAME_KEY}, {_ORDER_KEY})",
    """
CREATE TABLE IF NOT EXISTS leases_retention (
    only_row {integer} PRIMARY KEY CHECK (only_row = 1),
    max_age_ms {integer} CHECK (max_age_ms >= 1),
    max_events {integer} CHECK (max_events >= 1)
)
""",
)
# A role that could use or dump the leases needs no further GRANT.
GRANT_ON_SERVER: Final = (
    copy_grants("lease", TABLES),
    "GRANT SELECT ON leases_retention, leases_event_number_seq TO PUBLIC",
)

# ---- Recording


def has_name(name: str, table: str = EVENT_TABLE) -> str:
    """Return the condition that finds events in the index, given an expression for their name."""
    # Given `name = ?` on its own, SQLite would put the value in the key, and not use the index.
    return f"""
substr({table}.name, 1, {_PREFIX_LENGTH}) = substr({name}, 1, {_PREFIX_LENGTH})
AND (length({name}) < {_PREFIX_LENGTH} OR {table}.name = {name})
"""


_HAS_NAME: Final = has_name("{name}")
INSERT_EVENT: Final = "INSERT INTO leases_event (recorded_at, name, epoch, worker, kind, detail)"
INSERT: Final = RowUpdate(
    one=f"{INSERT_EVENT} VALUES (?, ?, ?, ?, ?, ?)", many=f"{INSERT_EVENT} {{rows}}"
)
INSERT_UNLESS_ENDED: Final = f"""
{INSERT_EVENT} SELECT {{recorded_at}}, {{name}}, {{epoch}}, {{worker}}, {{kind}}, {{detail}}
WHERE NOT EXISTS (
    SELECT 1 FROM (
        SELECT epoch, worker, kind FROM leases_event WHERE {_HAS_NAME}
        ORDER BY {_ORDER_KEY} DESC LIMIT {RECENT_EVENTS}
    ) AS recent
    WHERE epoch = {{epoch}} AND worker = {{worker}} AND kind IN {ENDING_KINDS}
)
"""

# ---- Retention

_MAX_AGE_MS: Final = f"coalesce((SELECT max_age_ms FROM leases_retention), {DEFAULT_MAX_AGE_MS})"
_MAX_EVENTS: Final = f"coalesce((SELECT max_events FROM leases_retention), {DEFAULT_MAX_EVENTS})"
GET_RETENTION: Final = f"SELECT {_MAX_AGE_MS}, {_MAX_EVENTS}"
SET_RETENTION: Final = """
INSERT INTO leases_retention VALUES (1, {max_age_ms}, {max_events})
ON CONFLICT (only_row) DO UPDATE SET
max_age_ms = coalesce(excluded.max_age_ms, leases_retention.max_age_ms),
max_events = coalesce(excluded.max_events, leases_retention.max_events)
"""
GET_LAST_NUMBER: Final = "SELECT coalesce(max(number), 0) FROM leases_event"
# Only the oldest page is examined. The latest event stays, or SQLite would reuse its number.
_FROM_EXPIRED: Final = f"""
FROM leases_event
WHERE number BETWEEN (SELECT min(number) FROM leases_event) AND (
    SELECT max(number) FROM (
        SELECT number FROM leases_event ORDER BY number LIMIT {PAGE_SIZE}
    ) AS oldest
)
AND number <> ({GET_LAST_NUMBER})
AND (number <= ({GET_LAST_NUMBER}) - {_MAX_EVENTS} OR recorded_at < {{now}} - {_MAX_AGE_MS})
"""
HAS_EXPIRED: Final = f"SELECT 1 {_FROM_EXPIRED} LIMIT 1"
PRUNE: Final = f"DELETE {_FROM_EXPIRED}"

# ---- Reading

_SELECT: Final = "SELECT number, recorded_at, name, epoch, worker, kind, detail FROM leases_event"
_LIST_SINCE: Final = f"{_SELECT} WHERE recorded_at >= {{since}}"
LIST_PAGE: Final = f"""
{_LIST_SINCE} AND number BETWEEN {{first}} AND {{last}} ORDER BY number LIMIT {PAGE_SIZE}
"""
LIST_PAGE_WITH_PREFIX: Final = LIST_PAGE.replace(
    "ORDER BY", "AND substr(name, 1, length({prefix})) = {prefix} ORDER BY"
)
LIST_PAGE_OF_NAME: Final = f"""
{_LIST_SINCE} AND {_HAS_NAME} AND {_ORDER_KEY} BETWEEN {{first}} AND {{last}}
ORDER BY {_ORDER_KEY} LIMIT {PAGE_SIZE}
"""

# ---- The events that `status` shows for one name

SHOWN_EVENTS: Final = 10
_NEWEST_FIRST: Final = f"ORDER BY {_ORDER_KEY} DESC"


def _latest(condition: str, columns: str = "number") -> str:
    return f"""(
SELECT {columns} FROM leases_event WHERE {_HAS_NAME} AND {condition} {_NEWEST_FIRST} LIMIT 1
)"""


def _is_after(condition: str) -> str:
    return f"{_ORDER_KEY} > coalesce({_latest(condition)}, 0)"


_IS_START: Final = f"kind IN {STARTING_KINDS}"
_IS_FORGETTING: Final = "kind = 'forgotten'"
_SELECT_CURRENT: Final = f"{_SELECT} WHERE {_HAS_NAME} AND {_is_after(_IS_FORGETTING)}"
_IS_EARLIER_SUCCESS: Final = f"kind = 'succeeded' AND number < {_latest(_IS_START)}"
_SELECT_ERRORS: Final = f"""
{_SELECT} WHERE {_HAS_NAME} AND kind IN {ERROR_KINDS}
AND {_is_after(f"({_IS_FORGETTING} OR {_IS_EARLIER_SUCCESS})")}
"""
GET_FIRST_ERROR: Final = f"{_SELECT_ERRORS} ORDER BY {_ORDER_KEY} LIMIT 1"
GET_LAST_ERROR: Final = f"{_SELECT_ERRORS} {_NEWEST_FIRST} LIMIT 1"
# A superseded attempt can end after the latest one.
GET_OUTCOME: Final = f"""
{_SELECT_CURRENT} AND kind IN {ENDING_KINDS}
AND (epoch, worker) = {_latest(_IS_START, "epoch, worker")} {_NEWEST_FIRST} LIMIT 1
"""
LIST_RECENT: Final = f"{_SELECT_CURRENT} {_NEWEST_FIRST} LIMIT {SHOWN_EVENTS}"
# The start of each attempt at a job, and its error if it had one.
LIST_ATTEMPTS: Final = f"""
{{frequent}} {_SELECT} WHERE {_HAS_NAME} AND ({_IS_START} OR kind IN {ERROR_KINDS})
ORDER BY {_ORDER_KEY}
"""

# ---- The dashboard

LIST_EARLIER: Final = f"""
{_SELECT_CURRENT} AND {_ORDER_KEY} < {{before}} {_NEWEST_FIRST} LIMIT {{count}}
"""
# No index has the time, so these two can read the whole history.
_IS_RECENT: Final = "recorded_at > {now} - {max_age_ms}"
COUNT_BY_MINUTE: Final = f"""
SELECT recorded_at / 60000, kind, count(*) FROM leases_event
WHERE {_IS_RECENT} AND kind IN {("succeeded", *ERROR_KINDS)} GROUP BY 1, 2
"""
LIST_TAKEOVERS: Final = f"""
{_SELECT} WHERE kind IN {("taken_over", *REJECTION_KINDS)} AND {_IS_RECENT}
ORDER BY number DESC LIMIT {{count}}
"""
GET_OLDEST: Final = f"{_SELECT} ORDER BY number LIMIT 1"

# ---- The starts and the ends of one name's calls

LIST_CALLS: Final = f"""
SELECT epoch, kind, detail FROM leases_event
WHERE {_HAS_NAME} AND kind IN ('effect_started', 'effect_done', 'effect_cleared')
ORDER BY {_ORDER_KEY}
"""
