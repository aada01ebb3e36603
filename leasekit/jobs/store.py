"""The queue's transactions: read jobs, apply pure transitions, and save the results."""

from __future__ import annotations

from collections.abc import Container, Iterable, Sequence
from functools import partial
from typing import Final, NamedTuple
from weakref import WeakSet

from leasekit.backends.base import (
    MAX_BATCH_BYTES,
    BulkChange,
    Parameters,
    Query,
    Row,
    Session,
    Transaction,
    clock,
    with_list,
    worker_id,
)
from leasekit.errors import TransactionConflict
from leasekit.events.logger import log_event
from leasekit.events.model import NO_EPOCH, NOT_STARTED_DETAIL, NewEvent
from leasekit.events.recorder import recorder_for
from leasekit.jobs import schema, sql, transitions
from leasekit.jobs.admission import Admission
from leasekit.jobs.events import Describe, Ending, cancel_event, claim_event, final_event
from leasekit.jobs.new_jobs import JobOptions, refuse_conflicts
from leasekit.jobs.outcomes import NO_RESULT, JobResult
from leasekit.jobs.rows import Changes, job_queries, join_jobs, parse_job, transact
from leasekit.jobs.transitions import JobRecord, Transition
from leases import Lease, LeaseRow, SinkRow

ADMIT_ALL: Final = Admission()
_migrated_sessions: Final[WeakSet[Session]] = WeakSet()


class Claim(NamedTuple):
    """The right to make one attempt at a job."""

    job: JobRecord  # as the claim stored it
    lease: Lease  # with a deadline by this machine's clock
    payload: str | None
    event: NewEvent  # "started" or "taken_over"
    queue: str


class _Candidate(NamedTuple):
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


class Success(NamedTuple):
    """An attempt whose completion is to be recorded."""

    job: JobRecord  # as its claim stored it
    lease: Lease  # its last lease, whose epoch may have risen since
    result: JobResult
    max_attempts: int  # applies if an obstacle turns the success into a failure
    detail: str = ""  # of its event
    published: str = ""  # the name of its output file, if it has one
    full_count: int | None = None  # the job's attempts, if this one was uncounted in advance


class Completion(NamedTuple):
    """The result of trying to record a successful attempt."""

    job: JobRecord | None  # as it is stored now
    is_recorded: bool  # False if the attempt was superseded, or met an obstacle
    was_given_up: bool  # while the attempt was stalled
    events: Sequence[NewEvent]  # the end of the attempt, followed by any that ends the job


class JobUpdate(NamedTuple):
    """The result of `JobStore.update`."""

    job: JobRecord | None  # as it is stored now; None if the name is not a job
    events: Sequence[NewEvent]


class QueueStep(NamedTuple):
    """The result of `JobStore.complete_and_claim`."""

    completions: Sequence[Completion]  # one for each success
    claims: Sequence[Claim] = ()
    given_up: Sequence[JobRecord] = ()  # had no attempts left; some may be in the state unknown
    has_more: bool = False  # whether the next call may find jobs that this one did not reach
    is_recovered: bool = False  # whether the claims are those of an earlier call that failed


class JobStore:
    """One thread's access to the queue. The store creates or migrates it.

    Methods repeat a transaction after a conflict with another worker. They leave outages to the
    caller's retry policy.

    Attributes:
        pending: The latest step, from just before its commit until the caller takes over its claims
            by clearing this attribute. It survives a lost reply or an interrupt.
    """

    def __init__(self, session: Session) -> None:
        self.session = session
        self.pending: QueueStep | None = None
        self._due_by: int | None = None  # set while delayed jobs are being promoted
        self._excluded_count = 0  # of the jobs that the previous step found
        if session not in _migrated_sessions:
            schema.migrate(session)
            _migrated_sessions.add(session)
        self._recorder = recorder_for(session)

    def close(self) -> None:
        """Close the session."""
        self.session.close()

    def complete_and_claim(self, successes: Sequence[Success], request: ClaimRequest) -> QueueStep:
        """Record successful attempts with their results, and claim the next free jobs.

        Both happen in one transaction, so that a whole batch costs one commit. A success that was
        superseded is left out, and does not affect the others. The call can be repeated after an
        error.
        """
        if recovered := self._recover_pending():
            completions = self.complete(successes)
            return recovered._replace(completions=completions, has_more=True, is_recovered=True)

        parameters: Parameters = {
            "grace_ms": request.grace_ms,
            "due_by": self._due_by,
            **request.admission._asdict(),
        }
        # With the limit as a parameter, a server could not reuse its plan.
        template = sql.LOCK_NEXT_JOBS.replace("{count}", str(request.slots + self._excluded_count))
        lock_next: list[Query] = [
            (template, {**parameters, "queue": queue}) for queue, _ in request.queues
        ]
        started_ms = clock()

        # Usually the jobs' rows are as the claims left them, so try without reading them again.
        if all(each.job.is_held_by(each.lease) and not each.job.open_intent for each in successes):
            try:
                with self.session.transaction(*lock_next) as transaction:
                    jobs = [success.job for success in successes]
                    return self._step(transaction, successes, jobs, request, started_ms)
            except TransactionConflict:
                pass

        def apply(transaction: Transaction) -> QueueStep:
            jobs = join_jobs(transaction.results[len(lock_next) :])
            return self._step(transaction, successes, jobs, request, started_ms)

        return transact(self.session, [*lock_next, *_queries_for(successes)], apply)

    def _step(
        self,
        transaction: Transaction,
        successes: Sequence[Success],
        jobs: Sequence[JobRecord | None],
        request: ClaimRequest,
        started_ms: int,
    ) -> QueueStep:
        """Complete `jobs`, and claim from those that the first queries have locked."""
        self.pending = None  # from a transaction that ended in a conflict
        found = transaction.results[: len(request.queues)]
        candidates = _take_turns(request, found)
        changes = Changes(transaction, self._recorder)
        completions = _complete(changes, successes, jobs)

        if any(candidate.job.due for candidate in candidates):
            # The next step ignores jobs that become due later, or a steady stream of delayed jobs
            # would prevent all claims.
            self._due_by = transaction.now
            changes.save()
            for queue, _ in request.queues:
                transaction.execute(sql.PROMOTE, {"queue": queue, "due_by": self._due_by})
            return QueueStep(completions, has_more=True)
        self._due_by = None

        claims, given_up, excluded_count = _claim(changes, candidates, request, started_ms)
        claims = _with_long_payloads(transaction, claims, candidates)
        changes.save()
        has_more = max(map(len, found)) == request.slots + self._excluded_count
        has_more |= len(candidates) > len(claims) + len(given_up) + excluded_count
        self._excluded_count = excluded_count
        self.pending = QueueStep(completions, claims, given_up, has_more)
        return self.pending

    def _recover_pending(self) -> QueueStep | None:
        """Return what the pending step committed although its call failed, by reading each job."""
        if step := self.pending:
            claims = [claim for claim in step.claims if self._is_stored(claim)]
            given_up = [job for job in step.given_up if self.find(job.name) == job]
            self.pending = QueueStep((), claims, given_up) if claims or given_up else None
        return self.pending

    def _is_stored(self, claim: Claim) -> bool:
        # Compare the deadline too. After a rollback, another worker in this process can claim the
        # job with the same owner name and epoch.
        job = self.find(claim.job.name)
        return job is not None and job.lease == claim.job.lease

    def requeue_pending_claims(self) -> Sequence[JobRecord]:
        """Undo the pending step's claims if it was committed, and return the jobs it gave up."""
        step = self._recover_pending() or QueueStep(())
        for claim in step.claims:
            ending = Ending(claim.job, claim.lease, "requeued", NOT_STARTED_DETAIL)
            requeue = transitions.end_attempt(claim.lease, transitions.requeue)
            self.update(claim.job.name, requeue, ending.describe)
        self.pending = None
        return step.given_up

    def complete(self, successes: Sequence[Success]) -> list[Completion]:
        """Record successful attempts without claiming other jobs. The call is idempotent."""

        def apply(transaction: Transaction) -> list[Completion]:
            changes = Changes(transaction, self._recorder)
            jobs = join_jobs(transaction.results)
            completions = _complete(changes, successes, jobs)
            changes.save()
            return completions

        return transact(self.session, _queries_for(successes), apply) if successes else []

    def update(
        self,
        name: str,
        transition: Transition,
        describe: Describe | None = None,
        session: Session | None = None,
        *,
        if_open: str = "",
    ) -> JobUpdate:
        """Apply a transition, and record the events that `describe` returns for it.

        Another thread can call this method with a `session` of its own. The statement `if_open`
        runs in the same transaction, if the job is open afterwards.
        """
        recorder = recorder_for(session) if session else self._recorder

        def apply(transaction: Transaction) -> JobUpdate:
            (old,) = join_jobs(transaction.results)
            new = old and transition(old, transaction.now)
            events = describe(old, new) if describe else []
            changes = Changes(transaction, recorder)
            if old and new:
                changes.replace_job(old, new)
            changes.add_events(events, may_repeat=True)
            changes.save()
            if if_open and new and new.is_open():
                transaction.execute(if_open, {"name": name})
            return JobUpdate(new, events)

        return transact(session or self.session, job_queries(name), apply)

    def find(self, name: str) -> JobRecord | None:
        """Return a job, after waiting for any transaction that is changing it."""
        return self.update(name, lambda job, now: job).job

    def revoke_lease(self, name: str) -> LeaseRow | None:
        """Fence off the holder of a name that is not a job. Return the stored lease row, if any."""

        def apply(transaction: Transaction) -> tuple[LeaseRow | None, NewEvent | None]:
            _, lease_rows, sink_rows, _ = transaction.results
            if not lease_rows:
                return None, None
            lease = LeaseRow(name, *lease_rows[0])
            # An expired lease is revoked too, because its holder may only be paused.
            if lease.result is not None or lease.deadline == 0:
                return lease, None
            sink = SinkRow(name, *sink_rows[0]) if sink_rows else SinkRow(name, 0, 0, 0, None)
            new_lease, new_sink = transitions.revoke(lease, sink)
            changes = Changes(transaction, self._recorder)
            changes.replace_sink(sink, new_sink)
            changes.replace_lease(lease, new_lease)
            event = cancel_event(lease)
            changes.add_events([event])
            changes.save()
            return new_lease, event

        stored, event = transact(self.session, job_queries(name), apply)
        if event:
            log_event(event)
        return stored

    def add(
        self, names: Sequence[str], options: JobOptions, payloads: Sequence[str | None] = ()
    ) -> int:
        """Add jobs, and return how many are new. Raise JobConflict if an existing one differs.

        `payloads` has one for each name, unless they share that of `options`.
        """
        check = sql.LIST_DIFFERING_JOBS, partial(refuse_conflicts, options)
        change = BulkChange(
            names, [sql.ADD], options._asdict(), check, is_insert=True, values=payloads
        )
        try:
            (count,) = self.session.execute_for_names(change)
        except TransactionConflict:
            schema.read_version(self.session)  # a later release may have migrated the queue
            raise
        return count

    def forget(self, names: Sequence[str]) -> bool:
        """Remove the records of the finished names, and return whether there were any."""
        schema.read_version(self.session)  # these statements do not check it
        forgotten = list(names)

        def select_forgotten(rows: Iterable[Row]) -> None:
            forgotten[:] = (name for (name,) in rows)

        worker = worker_id()
        statements = (
            [*sql.FORGET, sql.RECORD_FORGOTTEN] if self._recorder.is_enabled else sql.FORGET
        )
        parameters = {"generation": schema.random_id(), "worker": worker}
        check = sql.LIST_FORGOTTEN, select_forgotten
        self.session.execute_for_names(BulkChange(names, statements, parameters, check))
        for name in forgotten:
            log_event(NewEvent(name, NO_EPOCH, worker, "forgotten"))
        return bool(forgotten)

    def has_claimable_job(
        self, queue: str, *, grace_ms: int = 0, admission: Admission = ADMIT_ALL
    ) -> bool:
        """Return whether a job is due, admitted and not held. This takes no write lock."""
        parameters = {"queue": queue, "grace_ms": grace_ms, **admission._asdict()}
        return self.session.has_rows(sql.HAS_CLAIMABLE_JOB, parameters)

    def has_open_job(self, queue: str) -> bool:
        """Return whether any job is waiting or running."""
        return self.session.has_rows(sql.HAS_OPEN_JOB, {"queue": queue})

    def count_open_jobs(self, queue: str) -> int:
        """Return the number of jobs that are waiting or running."""
        return int(self._select(sql.COUNT_OPEN_JOBS, queue=queue)[0][0])

    def has_jobs_under(self, directory: str) -> bool:
        """Return whether any job's name is a path inside `directory`."""
        prefix = directory.rstrip("/")
        # "0" is the character after "/".
        return bool(self._select(sql.HAS_NAME_BETWEEN, low=f"{prefix}/", high=f"{prefix}0"))

    def list_given_up(self, queue: str | None) -> list[str]:
        """Return the names of the jobs that were given up, in one queue or in all."""
        return [name for (name,) in self._select(sql.LIST_GIVEN_UP, queue=queue)]

    def list_completed(self, earliest_ms: int, latest_ms: int, *, after: str) -> list[str]:
        """Return the next page of completed names whose lease deadline is in a range."""
        rows = self._select(
            sql.LIST_COMPLETED_PAGE, earliest=earliest_ms, latest=latest_ms, after=after
        )
        return [name for (name,) in rows]

    def _select(self, template: str, **parameters: str | int | None) -> list[Row]:
        (rows,) = self.session.read((template, parameters)).results
        return rows


def _queries_for(successes: Sequence[Success]) -> list[Query]:
    return [query for success in successes for query in job_queries(success.job.name)]


def _complete(
    changes: Changes, successes: Sequence[Success], jobs: Sequence[JobRecord | None]
) -> list[Completion]:
    """Complete each job whose attempt is still current. A job is None if it was forgotten."""
    return [
        _complete_one(changes, success, job) for success, job in zip(successes, jobs, strict=True)
    ]


def _complete_one(changes: Changes, success: Success, old: JobRecord | None) -> Completion:
    new = old
    if old and old.can_be_completed_by(success.lease):
        counted = transitions.recount(old, success.full_count)
        new = transitions.succeed(counted, changes.now, max_attempts=success.max_attempts)
        changes.replace_job(old, new, success.result if new.state == "done" else NO_RESULT)
    elif old and old.has_orphaned_lease(success.lease):
        new = transitions.requeue(transitions.recount(old, success.full_count), changes.now)
        changes.replace_job(old, new)
    was_given_up = old is not None and old.state == "given up"

    # Judge by the stored job, because an earlier call may have committed and lost its reply.
    claimed, owner = success.job, success.lease.owner
    if new and new.state == "done" and new.epoch == claimed.epoch and new.lease.owner == owner:
        events = [NewEvent(claimed.name, claimed.epoch, owner, "succeeded", success.detail)]
        changes.add_events(events, may_repeat=new is old)
        return Completion(new, is_recorded=True, was_given_up=was_given_up, events=events)

    reason, published = (new and new.reason) or "", success.published
    ending = Ending(claimed, success.lease, "failed", reason, bool(published), published)
    events = ending.describe(old, new)
    changes.add_events(events, may_repeat=True)
    return Completion(new, is_recorded=False, was_given_up=was_given_up, events=events)


def _take_turns(request: ClaimRequest, found: Sequence[list[Row]]) -> list[_Candidate]:
    """Merge the rows of the queues, so that each slot goes to the queue that then has the fewest.

    If the queues merely alternated, one with slow jobs would end up with all the slots.
    """
    ranked = [
        (slot, turn, _Candidate(parse_job(row[5:]), row[3], row[4], queue))
        for turn, (queue, running_count) in enumerate(request.queues)
        for slot, row in enumerate(sorted(found[turn]), running_count)
    ]
    return [candidate for _, _, candidate in sorted(ranked)]


def _claim(
    changes: Changes,
    candidates: list[_Candidate],
    request: ClaimRequest,
    started_ms: int,
) -> tuple[list[Claim], list[JobRecord], int]:
    """Claim a batch of jobs. Also return those given up, and the number excluded."""
    now = changes.now
    claims: list[Claim] = []
    given_up = []
    excluded_count = 0
    admission = request.admission
    batch_bytes = 0
    for old, payload_bytes, payload, queue in candidates:
        if len(claims) == request.slots or batch_bytes >= MAX_BATCH_BYTES:
            break
        new = request.transition(old, now)
        if old.name in request.excluded or (new.is_open() and not admission.admits(new)):
            excluded_count += 1
            continue
        changes.replace_job(old, new)
        if new.is_open():
            admission = admission.beside(new)
            batch_bytes += payload_bytes
            # Count from before the call, so that a slow one makes the lease seem to end sooner.
            deadline = started_ms + new.lease.deadline - now
            lease = Lease(new.name, new.lease.owner, new.epoch, deadline)
            event = claim_event(old, new, now)
            changes.add_events([event])
            claims.append(Claim(new, lease, payload, event, queue))
        elif new.state != "done":
            changes.add_events([final_event(new)])
            given_up.append(new)
    return claims, given_up, excluded_count


def _with_long_payloads(
    transaction: Transaction, claims: list[Claim], candidates: list[_Candidate]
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
