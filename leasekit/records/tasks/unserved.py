"""Keep the jobs of tasks that a worker does not serve out of its searches.

A search reads past such jobs. A worker that finds many at the front of TASK_LANE therefore moves
them to a lane whose name has the digest of its tasks, and which no worker with that digest
searches. Every other worker searches that lane too, and merges what it finds, so no job loses its
turn. If it does not serve those jobs either, it moves them to a lane whose name has both digests.
The number of lanes thus depends on the kinds of workers, and not on the number of tasks.

A claim learns of the lanes in its own transaction, and claims nothing if it may have missed one.
"""

from collections.abc import Sequence
from typing import Final

from leasekit.backends.base import Parameters, Query, Row, Session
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
    extended: list[Query] = []
    for template, parameters in queries:
        if search.lanes and (lanes := search.lanes.get(queue := str(parameters["queue"]))):
            searched = list_searched(lanes, request.selection)
            extended += [(template, {**parameters, "lane": lane}) for lane in searched]
            extended.append((sql.LIST_UNSERVED_LANES, {"queue": queue}))
        else:
            extended.append((sql.with_first_unserved_lane(template), parameters))
    return extended


def merge_results(
    results: list[list[Row]], request: ClaimRequest, search: Search
) -> tuple[list[list[Row]] | None, Search]:
    """Return each queue's rows from `extend_queries`, or None if those may have missed a lane.

    Also return the search with the lanes that they have seen.
    """
    if not search.lanes and not any(map(_find_first_lane, results)):
        return results, search  # the usual case
    found, is_complete = [], True
    seen: dict[str, list[str]] = {}
    remaining = iter(results)
    for queue, _ in request.queues:
        if lanes := search.lanes.get(queue):
            searched = list_searched(lanes, request.selection)
            count = request.slots + search.skipped_count
            rows = merge_lanes([next(remaining) for _ in searched], count)
            if listed := [lane for (lane,) in next(remaining)]:
                seen[queue] = listed
                is_complete &= set(searched).issuperset(list_searched(listed, request.selection))
        elif first_lane := _find_first_lane(rows := next(remaining)):
            seen[queue], is_complete = [first_lane], False
        found.append(rows)
    return found if is_complete else None, search._replace(lanes=seen)


def _find_first_lane(rows: list[Row]) -> str | None:
    return rows[0][-1] if rows else None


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
    return session.write_unsynced(sql.MOVE_UNSERVED, {**parameters, "new_lane": new_lane})


def _identify_first(queue: str, lane: str, selection: Selection, count: int) -> Parameters:
    return {"queue": queue, "lane": lane, "list": selection.task_list, "count": count}
