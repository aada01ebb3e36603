"""What a change of a task's job does to its lane, its lock, its schedule and its absorbed jobs.

`leasekit.records.jobs.rows.Changes` runs these statements after it has updated the job.
"""

from typing import Final

from leasekit.backends.base import Parameters, Query, Transaction
from leasekit.records.jobs.outcomes import JobResult
from leasekit.records.jobs.sql import ABSORBED_LANE, DONE_LANE, MAX_INLINE_BYTES, TASK_LANE
from leasekit.records.jobs.transitions import JobRecord
from leasekit.records.tasks import sql

MAX_COPIED_BYTES: Final = 64 * 1024 * 1024  # of a result, for all absorbed jobs together
NOT_COPIED: Final = JobResult(
    None, "too many jobs have shared its run for a result of that size; only the first has it"
)


def find_lane(old: JobRecord, new: JobRecord) -> str | None:
    """Return the job's new lane, if any. An absorbed job that is changed by name leaves its own."""
    if new.state == old.state:
        return None
    return f"{DONE_LANE}{new.task.name}" if new.state == "done" and new.task.origin else TASK_LANE


def release_lock(claimed: JobRecord) -> list[Query]:
    """Free an attempt's lock, or hand it over to the workers that have asked for it."""
    return [(statement, _identify_lock(claimed)) for statement in sql.RELEASE_LOCK]


def abandon(old: JobRecord, new: JobRecord, now: int) -> list[Query]:
    """Keep the lock of a handler that is still running. A dead worker's run skips no time."""
    if old.lease.deadline > now:
        return [(sql.KEEP_LOCK, _identify_lock(old))] if old.task.lock else []
    statements: list[Query] = [(sql.DISREGARD_RUN, {"name": old.name, "task": old.task.name})]
    if old.task.lock and (new.lease.deadline == 0 or new.is_done()):  # a takeover keeps the row
        statements.append((sql.DELETE_LOCK, _identify_lock(old)))
    return statements


def _identify_lock(job: JobRecord) -> Parameters:
    return {"lock": job.task.lock, "name": job.name, "epoch": job.epoch}


def absorb(claimed: JobRecord) -> Query:
    """Let the equal jobs that are due, and were never claimed, follow one that has begun."""
    return sql.ABSORB, {"key": claimed.task.unique_key, "lane": ABSORBED_LANE + claimed.name}


def share_outcome(
    transaction: Transaction, old: JobRecord, new: JobRecord, result: JobResult
) -> list[Query]:
    """Give the jobs that one has absorbed its new state."""
    lane, done_lane = ABSORBED_LANE + old.name, f"{DONE_LANE}{old.task.name}"
    absorbed: Parameters = {"queue": old.task.queue, "lane": lane, "old_state": old.state}
    if (size := len(result.json or "")) > MAX_INLINE_BYTES:
        ((count,),) = transaction.select((sql.COUNT_ABSORBED, absorbed), 0)
        result = result if size * count <= MAX_COPIED_BYTES else NOT_COPIED
    outcome: Parameters = {
        **absorbed,
        "name": old.name,
        "state": new.state,
        "due": 0 if new.state == "open" else transaction.now,
        "result": result.json,
        "result_error": result.error,
        "new_lane": done_lane if new.state == "done" else lane,
        "key": old.task.unique_key,
    }
    statements = [sql.SHARE_OUTCOME, *([sql.COMPLETE_ABSORBED] if new.state == "done" else [])]
    return [(statement, outcome) for statement in statements]
