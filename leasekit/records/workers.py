"""The SQL for the rows in which workers show that they are alive. Only reports read those."""

from typing import Final

RENEWAL_SECONDS: Final = 10.0
LOST_AFTER_MS: Final = 30_000  # without a renewal
LISTED_FOR_MS: Final = 86_400_000  # likewise

_DESCRIPTION: Final = "owner, version, queues, tasks, slots, is_draining"
RENEW: Final = f"""
INSERT INTO leases_worker (token, {_DESCRIPTION}, started_at, seen_at) VALUES (
    {{token}}, {{owner}}, {{version}}, {{queues}}, {{tasks}}, {{slots}}, {{is_draining}},
    {{now}} - {{age_ms}}, {{now}}
)
ON CONFLICT (token) DO UPDATE SET queues = excluded.queues, tasks = excluded.tasks,
is_draining = excluded.is_draining, seen_at = excluded.seen_at
"""
HAS_OTHER_TABLE: Final = """
SELECT 1 FROM sqlite_master WHERE type = 'table' AND name NOT IN ('lease', 'sink')
AND substr(name, 1, 7) NOT IN ('leases_', 'sqlite_')
"""
REMOVE: Final = "DELETE FROM leases_worker WHERE token = {token}"
# A row can also be ahead of the time, if the clock was set back.
_IS_LISTED: Final = f"abs({{now}} - seen_at) <= {LISTED_FOR_MS}"
REMOVE_EXPIRED: Final = f"""
DELETE FROM leases_worker
WHERE token IN (SELECT token FROM leases_worker WHERE NOT {_IS_LISTED} {{skip_locked}})
"""
LIST: Final = f"""
SELECT {_DESCRIPTION}, started_at, seen_at FROM leases_worker WHERE {_IS_LISTED}
ORDER BY started_at, token
"""
