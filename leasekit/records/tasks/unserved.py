"""Keep the jobs of tasks that a worker does not serve out of its searches.

A search reads past such jobs. A worker that finds many at the front of TASK_LANE therefore moves
them to a lane whose name has the digest of its tasks, and which no worker with that digest
searches. Every other worker searches that lane too, and merges what it finds, so no job loses its
turn. If it does not serve those jobs either, it moves them to a lane whose name has both digests.
The number of lanes thus depends on the kinds of workers, and not on the number of tasks.

A claim learns of the lanes in its own transaction, and claims nothing if it may have missed one.
Jobs that are not yet due, wait for a lock or have `left_by` for a served task are not moved. On
PostgreSQL, a search still passes the old index entries of moved jobs until the next vacuum.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Final

from leasekit.backends.base import Parameters, Query, Row, Session
from leasekit.errors import ServerBusy
from leasekit.records.jobs.claims import ClaimRequest, Search, merge_lanes
from leasekit.records.jobs.selection import Selection
from leasekit.records.jobs.sql import TASK_LANE, UNSERVED_LANE
from leasekit.records.tasks import sql

MIN_MOVED: Final = 100  # from TASK_LANE; passing fewer costs less than searching another lane
MAX_DIGESTS: Final = 32  # in the name of a lane; each release of an application can add one


# ---- Searching the lanes


def list_searched(lanes: Sequence[str], selection: Selection) -> list[str]:
    """Return the lanes that a worker searches, given those of a queue's unserved jobs."""
    return [TASK_LANE, *(lane for lane in lanes if selection.digest not in lane)]


def extend_queries(queries: list[Query], request: ClaimRequest, search: Search) -> list[Query]:
    """Extend each queue's form of LOCK_NEXT_JOBS to the known lanes, and look for others.

    Most queues have none, and a column confirms that in less time than another statement.
    """
    if _can_use_column(request, search):
        return [(sql.with_first_unserved_lane(template), values) for template, values in queries]
    extended: list[Query] = []
    for (template, parameters), (queue, _) in zip(queries, request.queues, strict=True):
        searched = list_searched(search.lanes.get(queue, ()), request.selection)
        extended += [(template, {**parameters, "lane": lane}) for lane in searched]
        extended.append((sql.LIST_UNSERVED_LANES, {"queue": queue}))
    return extended


def _can_use_column(request: ClaimRequest, search: Search) -> bool:
    """A search without rows has no column, and only a worker that finds no job at all polls."""
    return len(request.queues) == 1 and not search.lanes


def merge_results(
    results: list[list[Row]], request: ClaimRequest, search: Search
) -> tuple[list[list[Row]] | None, Search]:
    """Return each queue's rows from `extend_queries`, or None if those may have missed a lane.

    Also return the search with the lanes that they have seen.
    """
    if _can_use_column(request, search):
        ((queue, _),), (rows,) = request.queues, results
        if rows and (first_lane := rows[0][-1]):
            return None, search._replace(lanes={queue: [first_lane]})
        return results, search
    found, is_complete = [], True
    seen: dict[str, list[str]] = {}
    remaining = iter(results)
    for queue, _ in request.queues:
        searched = list_searched(search.lanes.get(queue, ()), request.selection)
        count = request.slots + search.skipped_count
        found.append(merge_lanes([next(remaining) for _ in searched], count))
        if listed := [lane for (lane,) in next(remaining)]:
            seen[queue] = listed
            is_complete &= set(searched).issuperset(list_searched(listed, request.selection))
    return found if is_complete else None, search._replace(lanes=seen)


# ---- Moving jobs


def list_lanes(session: Session, queue: str) -> list[str]:
    """Return the lanes of a queue that any worker of tasks searches."""
    rows = session.poll((sql.LIST_UNSERVED_LANES, {"queue": queue}))
    return [TASK_LANE, *(lane for (lane,) in rows)]


def count_unserved(
    session: Session, queue: str, lane: str, selection: Selection, count: int
) -> dict[str, int]:
    """Return how many of the first `count` due jobs of a lane belong to each unserved task."""
    rows = session.poll((sql.COUNT_FIRST_JOBS, _identify_first(queue, lane, selection, count)))
    return {task: jobs for task, jobs in rows if task not in selection.rules}


def move_unserved(
    session: Session, queue: str, lane: str, selection: Selection, count: int
) -> bool:
    """Move the jobs that `count_unserved` has found, if worthwhile. Return whether any moved."""
    if selection.digest in lane or count < (MIN_MOVED if lane == TASK_LANE else 1):
        return False
    others = [] if lane == TASK_LANE else lane.removeprefix(UNSERVED_LANE).split()
    digests = [selection.digest, *(others if len(others) < MAX_DIGESTS else ())]
    parameters = _identify_first(queue, lane, selection, count)
    new_lane = UNSERVED_LANE + " ".join(sorted(digests))
    move = sql.MOVE_BETWEEN_CLAIMS if session.backend.is_server else sql.MOVE_UNSERVED
    with suppress(ServerBusy):  # a claim is slow, or the worker will notice an outage elsewhere
        return session.write_unsynced(move, {**parameters, "new_lane": new_lane})
    return False


def _identify_first(queue: str, lane: str, selection: Selection, count: int) -> Parameters:
    return {"queue": queue, "lane": lane, "list": selection.task_list, "count": count}
