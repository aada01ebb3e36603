"""Choose the jobs that a worker claims, from the rows that its transaction has locked."""

from collections.abc import Container, Mapping, Sequence
from enum import Enum, auto
from typing import Final, NamedTuple

from leasekit.backends.base import MAX_BATCH_BYTES, Row, Transaction, with_list
from leasekit.records import schema
from leasekit.records.events.model import NewEvent
from leasekit.records.jobs import sql
from leasekit.records.jobs.admission import Admission
from leasekit.records.jobs.events import claim_event, final_event
from leasekit.records.jobs.rows import Changes, parse_job
from leasekit.records.jobs.selection import PLAIN_JOBS, Selection
from leasekit.records.jobs.transitions import JobRecord, Transition
from leases import Lease, LeaseRow
lazy from leasekit.records.tasks.locks import Locks

ADMIT_ALL: Final = Admission()
MAX_LOOKAHEAD: Final = 256  # rows
_DUE_COLUMN: Final = 7  # of LOCK_NEXT_JOBS


class SearchAction(Enum):
    """What a transaction does with the jobs that it has found."""

    CLAIM = auto()
    PROMOTE = auto()  # make the delayed jobs that are due ready, so that they take their turn
    # Commit without a takeover. While the standbys are away, no holder can renew, but reads succeed
    # and a takeover would be stored. This commit fails in such an outage.
    CHECK_STANDBYS = auto()


class Search(NamedTuple):
    """The state of the search. It advances only when a transaction has been committed."""

    action: SearchAction = SearchAction.CLAIM  # of the latest transaction
    # From a promotion until the next claim, the search ignores jobs that become due after this
    # time. A steady stream of delayed jobs would otherwise prevent all claims.
    due_by: int | None = None
    expired: frozenset[LeaseRow] = frozenset()  # the leases that CHECK_STANDBYS has seen expired
    skipped_count: int = 0  # of the jobs that the latest claim found; the next reads as many more
    refused: frozenset[str] = frozenset()  # the jobs for which the worker last made room
    # By queue, those that it has seen of the lanes that `leasekit.records.tasks.unserved` explains.
    lanes: Mapping[str, Sequence[str]] = frozendict()

    def postpone(
        self, found: Sequence[JobRecord], locks: Locks | None, now: int, *, has_standbys: bool
    ) -> Search | None:
        """Return the state after a transaction that must not claim these jobs yet, or else None."""
        if any(job.due for job in found):
            return self._replace(action=SearchAction.PROMOTE, due_by=now, expired=frozenset())
        if has_standbys:
            expired = frozenset(job.lease for job in found if job.lease.deadline)
            expired = expired.union(locks.list_expired_leases() if locks else ())
            if not expired <= self.expired:
                # Keep `due_by`, or this action and PROMOTE could alternate without a claim.
                return self._replace(action=SearchAction.CHECK_STANDBYS, expired=expired)
        return None


class Claim(NamedTuple):
    """The right to make one attempt at a job."""

    job: JobRecord  # as the claim stored it
    lease: Lease  # with a deadline by this machine's clock
    payload: str | None
    event: NewEvent  # "started" or "taken_over"
    queue: str
    is_first: bool = False  # whether the job has had no attempt, not even an uncounted one


class Candidate(NamedTuple):
    """A row of LOCK_NEXT_JOBS."""

    job: JobRecord
    payload_bytes: int
    payload: str | None  # None also if it is too long for that query
    queue: str


class ClaimRequest(NamedTuple):
    """Which jobs to claim, and how."""

    transition: Transition
    slots: int = 1  # the most jobs to claim
    # In the order of their turns, each with the number of its jobs that the caller is running.
    queues: Sequence[tuple[str, int]] = ((schema.DEFAULT_QUEUE, 0),)
    grace_ms: int = 0  # leases that expired less than this long ago still count as held
    # The caller's own attempts. After a pause or an outage, their leases look free.
    excluded: Container[str] = ()
    admission: Admission = ADMIT_ALL
    selection: Selection = PLAIN_JOBS
    waited_ms: int = 0  # how long the caller's calls just before this one may have waited for locks

    def max_attempts(self, job: JobRecord) -> int:
        """Return the number of attempts that a job gets."""
        return self.selection.rules_for(job).max_attempts


def merge_lanes(found: Sequence[list[Row]], count: int) -> list[Row]:
    """Return the rows that a search for `count` jobs would find if the lanes were one."""
    rows = (*each for each in found)
    return sorted(rows, key=lambda row: (-row[_DUE_COLUMN], row))[:count]


def find_refused(request: ClaimRequest, rows: list[Row], now: int) -> JobRecord | None:
    """Return the first job of a queue if it has to wait, as its claim would store it."""
    jobs = (_parse_candidate(row, "").job for row in sorted(rows))
    first = next((job for job in jobs if job.name not in request.excluded), None)
    if first is None or first.due:  # a delayed job has no rank until it is promoted
        return None
    claimed = request.transition(first, now)
    is_admitted = request.admission.admits(claimed, request.max_attempts(claimed))
    return claimed if claimed.is_open() and not is_admitted else None


def take_turns(
    request: ClaimRequest, found: Sequence[list[Row]], refused: Container[str]
) -> list[Candidate]:
    """Merge the rows of the queues, so that each slot goes to the queue that then has the fewest.

    If the queues merely alternated, one with slow jobs would end up with all the slots. A queue's
    first job precedes all others if it was `refused`, because they have made room for it.
    """
    ranked = []
    for turn, (queue, running_count) in enumerate(request.queues):
        for position, row in enumerate(sorted(found[turn])):
            candidate = _parse_candidate(row, queue)
            is_first = position == 0 and candidate.job.name in refused
            ranked.append((-1 if is_first else running_count + position, turn, candidate))
    return [candidate for _, _, candidate in sorted(ranked)]


def _parse_candidate(row: Row, queue: str) -> Candidate:
    _rank, _since, _number, payload_bytes, payload = row[:5]
    job, others = parse_job(row[5:])
    floor = others[0]
    return Candidate(job._replace(floor=floor) if floor else job, payload_bytes, payload, queue)


def claim_batch(
    changes: Changes,
    candidates: list[Candidate],
    locks: Locks | None,
    request: ClaimRequest,
    started_ms: int,
) -> tuple[list[Claim], list[JobRecord], int]:
    """Claim a batch of jobs. Also return those given up, and the number skipped."""
    now = changes.now
    claims: list[Claim] = []
    given_up = []
    skipped_count = 0
    admission = request.admission
    batch_bytes = 0
    for old, payload_bytes, payload, queue in candidates:
        if len(claims) == request.slots or batch_bytes >= MAX_BATCH_BYTES:
            break
        new = request.transition(old, now)
        is_skipped = new is old or old.name in request.excluded
        is_skipped |= locks is not None and old.name in locks.revoked
        if new.is_open() and not is_skipped:
            if locks and locks.is_held(old):
                locks.waiting.append(old)
                continue
            max_attempts = request.max_attempts(new)
            is_skipped = not admission.admits(new, max_attempts)
            admission = admission.beside(new, max_attempts)  # even if it has to wait
        if is_skipped:
            skipped_count += 1
            continue
        changes.replace_job(old, new)
        if locks and new.task.lock:
            locks.note_claim(changes, new)
        if new.is_open():
            batch_bytes += payload_bytes
            # Count from before the call, so that a slow one makes the lease seem to end sooner.
            deadline = started_ms + new.lease.deadline - now
            lease = Lease(new.name, new.lease.owner, new.epoch, deadline)
            event = claim_event(old, new, now)
            changes.add_events([event])
            claims.append(Claim(new, lease, payload, event, queue, old.epoch == 0))
        elif new.state != "done":
            changes.add_events([final_event(new)])
            given_up.append(new)
    return claims, given_up, skipped_count


def look_ahead(waiting_count: int) -> int:
    """Return how many more jobs to read, so that few commits pass a long run of waiting ones."""
    return min(1 << waiting_count.bit_length(), MAX_LOOKAHEAD) if waiting_count else 0


def with_long_payloads(
    transaction: Transaction, claims: list[Claim], candidates: list[Candidate]
) -> list[Claim]:
    """Add the payloads that LOCK_NEXT_JOBS left out."""
    unread = {claim.job.name for claim in claims if claim.payload is None}
    sizes = {job.name: size for job, size, *_ in candidates if size and job.name in unread}
    if not sizes:
        return claims
    payloads: dict[str, str] = dict(
        transaction.select(with_list(sql.LIST_PAYLOADS, sizes), sum(sizes.values()))
    )
    return [claim._replace(payload=payloads.get(claim.job.name, claim.payload)) for claim in claims]
