"""One attempt at a job. Its lease and attempt count are committed before it starts."""

from __future__ import annotations

import errno
import math
import os
import threading
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from enum import Enum, auto
from functools import partial
from typing import Final

from leasekit.backends.base import clock
from leasekit.backends.retry import DATABASE_ERRORS, RetryPolicy, is_transient
from leasekit.blocks.held import Held
from leasekit.blocks.run import UserCodeRun, open_output
from leasekit.effects.intents import list_open_intents, raise_if_intent_is_open
from leasekit.effects.store import find_missing_result
from leasekit.errors import EffectResultUnavailable, GiveUp, Retry, Taken
from leasekit.events.exceptions import describe_exception, format_traceback
from leasekit.events.model import (
    NO_RESULT_DETAIL,
    OUTPUT_TAKEN_DETAIL,
    POSTPONED_DETAIL,
    STOPPED_DETAIL,
    EndingKind,
    NewEvent,
    format_seconds,
)
from leasekit.jobs import transitions, values
from leasekit.jobs.events import Describe, Ending, describe_revival
from leasekit.jobs.names import quoted
from leasekit.jobs.outcomes import (
    NO_RESULT,
    AttemptOutcome,
    Failure,
    HandlerOutcome,
    JobResult,
    OutcomeKind,
    Unfinished,
)
from leasekit.jobs.store import Claim, JobStore, JobUpdate, Success
from leasekit.jobs.transitions import JobRecord, Transition
from leasekit.lease.cancellation import Cancellation
from leasekit.lease.client import CANCEL_OWNER, LeaseClient, acquire, loss_error
from leasekit.lease.renewal import RenewalScheduler
from leasekit.lease.shared_session import SharedSession
from leasekit.lease.write_gate import WriteGate
from leasekit.worker.discount import Discount
from leasekit.worker.settings import WorkerSettings
from leases import LeaseLost

# The job's name cannot be the path of a file, on any worker.
INVALID_PATH_ERRNOS: Final = errno.ENAMETOOLONG, errno.ENOTDIR, errno.EEXIST, errno.EISDIR
REQUEUE_DELAY_MS: Final = 1000  # for a job that cannot start yet
OUTAGE_DETAIL: Final = "stopped by a database outage"
SUCCEEDED: Final = AttemptOutcome(OutcomeKind.SUCCEEDED)


class AttemptState(Enum):
    """Determines what a worker that is stopping does with the attempt."""

    RUNNING = auto()  # it requeues the job
    SUCCEEDED = auto()  # it records the completion
    ENDED = auto()  # nothing; if the outcome could not be recorded, the lease expires


class Attempt:
    """The worker calls `start_renewal` and `start`, and `finish` once there is an `outcome`.

    Until there is an outcome, it can also call `uncount` and `record_timeout`, from any one thread.
    Other threads may call only `set_outcome`, `interrupt` and `expire`.

    Attributes:
        claimed: The job, as the claim stored it.
        held: What the handler receives.
        outcome: How the handler ended, or None until then.
        is_pending: Whether the executor has accepted the handler, but could not start it yet.
        failure_note: Text to append to the reason if the attempt fails.
        events: What the history has recorded about its end, unless it succeeded.
    """

    held: Held

    def __init__(
        self,
        claim: Claim,
        settings: WorkerSettings,
        store: JobStore,
        scheduler: RenewalScheduler,
        session: SharedSession,
        retry: RetryPolicy,
    ) -> None:
        self.name = claim.job.name
        self.queue = claim.queue
        self.claimed = claim.job
        self.state = AttemptState.RUNNING
        self.outcome: HandlerOutcome | None = None
        self.is_pending = False
        self.failure_note = ""
        self.events: Sequence[NewEvent] = ()
        self._is_interrupted = False
        self._claim = claim
        self._settings = settings
        self._store = store
        self._scheduler = scheduler
        self._session = session
        self._thread_id = threading.get_ident()  # of the worker
        self._retry = retry
        self._discount = Discount(claim.job)
        self._cancellation = Cancellation()
        self._client = LeaseClient(store.session, claim.lease, settings.ttl_ms, self._cancellation)
        self._gate = WriteGate(self._client, session, "job")
        self._user_code = UserCodeRun(
            self.name, self._gate, self._cancellation, settings.limit_seconds
        )
        self._cleanup = ExitStack()  # of the output file and the time limit

    def start_renewal(self) -> None:
        """Keep the lease until the outcome is about to be recorded, or the worker closes."""
        self._scheduler.add(self._client)

    def start(self) -> AttemptOutcome | None:
        """Set up the payload and the output. Return an outcome if the handler must not run."""
        try:
            must_skip = self._is_directory_of_jobs()
            if not must_skip:
                payload = values.decode("the payload", self._claim.payload)
                self._set_up_output()
                self.held = self._user_code.start(self._cleanup)
                self.held.payload = payload
                self.held.queue = self.queue
                self.held.attempt = self.claimed.attempts
        except Exception as error:
            self.state = AttemptState.ENDED
            with self._cleanup:
                if self._user_code.output:
                    # Recording can take long. If the job was completed during a pause and this
                    # worker then crashed, no later attempt would remove the directory.
                    self._user_code.output.clean_up()
                return self._record_setup_error(error)
        if must_skip:
            self.state = AttemptState.ENDED
            return self._record_skip()
        return None

    def seconds_past_limit(self) -> float:
        """Return the time since `limit` passed. It is negative until then."""
        return self._user_code.seconds_past_limit()

    def expire(self) -> None:
        """Set `held.lost` because `limit` has passed, without waiting for the timer."""
        self._user_code.expire()

    def was_stopped_by_outage(self) -> bool:
        """Return whether the lease could not be renewed, or was then lost, because of an outage."""
        reason = self._cancellation.reason
        if isinstance(reason, LeaseLost):
            return self._cancellation.has_met_outage
        return reason is not None and is_transient(reason)

    def interrupt(self) -> None:
        """Ask the handler to stop. The lease is renewed until it does."""
        self._is_interrupted = True
        self._cancellation.lost.set()

    def set_outcome(self, outcome: HandlerOutcome) -> HandlerOutcome:
        """Record how the handler ended, and return the outcome that stands.

        A handler that saw `held.lost` may have returned early, so its return is not a success. If
        the event is set later, while the worker is busy, the lease alone decides.
        """
        unfinished = self._user_code.end()
        if reason := self._cancellation.reason:
            if isinstance(outcome, JobResult):
                outcome = Failure.from_exception(reason)
        elif self._is_interrupted:
            outcome = outcome if isinstance(outcome, Unfinished) else Unfinished()
        elif unfinished and isinstance(outcome, JobResult):
            outcome = Failure.from_exception(unfinished)
        self.outcome = outcome
        return outcome

    def uncount(self, retry: RetryPolicy) -> None:
        """Lower the job's attempt count in advance, unless that is done. See `Discount`."""
        if not self._discount.is_stored:
            lease, after_outage = self._client.lease, self._cancellation.has_met_outage
            transition = partial(self._discount.apply, lease=lease, after_outage=after_outage)
            retry.call(partial(self._update, transition, describe_revival))
            self._discount.is_stored = True

    def note_outage(self) -> None:
        """Remember that the database, and not the job, may be to blame for a takeover."""
        self._cancellation.has_met_outage = True

    def record_timeout(self) -> AttemptOutcome:
        """End an attempt whose handler is still running after its limit. Ignore its outcome."""
        self.expire()
        self.state = AttemptState.ENDED
        with self._cleanup:
            reason = f"{self._cancellation.reason}, and its handler has not returned"
            return self._record_failure(Failure(reason))

    def drop_errors(self) -> None:
        """Free the handler's local variables, which its exceptions keep in reference cycles."""
        if not isinstance(self.outcome, JobResult):
            self.outcome = Unfinished()
        self._gate.outage = None
        if reason := self._cancellation.reason:  # the handler's calls may have raised it
            reason.__traceback__ = reason.__context__ = None

    def finish(self) -> AttemptOutcome:
        """Publish the output if the handler succeeded. Otherwise, record how it ended."""
        outcome = self.outcome
        if self.state is AttemptState.ENDED:  # by `record_timeout`, whose events are reported
            self.events = ()
            return AttemptOutcome(OutcomeKind.LOST)
        if isinstance(outcome, JobResult):
            try:
                self._publish()
            except Exception as error:
                outcome = Failure.from_exception(error)
            else:
                self.state = AttemptState.SUCCEEDED
                self._cleanup.close()
                return SUCCEEDED
        if isinstance(outcome, Failure):
            self.state = AttemptState.ENDED
            with self._cleanup:
                return self._record_failure(outcome)
        self.abort(outcome.error if outcome else None)
        return AttemptOutcome(OutcomeKind.REQUEUED)

    def abort(self, cause: BaseException | None = None) -> None:
        """Clean up because the worker is stopping, and requeue the job if it is still running."""
        with self._cleanup:
            if self.state is AttemptState.RUNNING:
                self.state = AttemptState.ENDED
                self._cancellation.lost.set()  # for any thread that the handler has left running
                if cause:
                    self._user_code.warn_if_discarded(cause)
                briefly = RetryPolicy(0, busy_timeout_seconds=self._settings.busy_timeout_seconds)
                detail = STOPPED_DETAIL
                if isinstance(cause, Exception):
                    detail += f": {cause}"
                with suppress(*DATABASE_ERRORS):  # the lease expires instead
                    self._end(transitions.requeue, "requeued", detail, briefly)

    def abandon(self) -> None:
        """Clean up without releasing the job, whose handler may be running. Its lease expires."""
        self.state = AttemptState.ENDED
        self._client.stop_renewal()
        self._cleanup.close()

    def success(self) -> Success:
        """Stop renewal, and return what the store needs to record the completion."""
        result = self.outcome if isinstance(self.outcome, JobResult) else NO_RESULT
        lease = self._client.stop_renewal()
        detail, published = self._user_code.describe_success(), self._user_code.published_name()
        if result.error:
            detail += f"; {NO_RESULT_DETAIL}: {result.error}"
        max_attempts, full_count = self._settings.max_attempts, self._discount.full_count
        return Success(self.claimed, lease, result, max_attempts, detail, published, full_count)

    def finish_refused(self, job: JobRecord | None, retry: RetryPolicy) -> AttemptOutcome:
        """Return the outcome of a success that did not complete the job, as it is stored now."""
        with suppress(*DATABASE_ERRORS):  # the other completions must still be reported
            self._uncount_if_lost_in_outage(job, retry)
        return self._describe_failure(job, (job and job.reason) or "")

    def _is_directory_of_jobs(self) -> bool:
        """Return whether the output file would take the place of other jobs' directory.

        `find` lists each directory before its contents.
        """
        pattern = self._settings.output_pattern
        return (
            pattern is not None
            and pattern.ends_with_name
            and os.path.isdir(self.name)
            and self._store.has_jobs_under(self.name)
        )

    def _set_up_output(self) -> None:
        """Lease the output file, if there is one, and create its staging directory."""
        pattern = self._settings.output_pattern
        stored_dir = self.claimed.staging_dir
        if pattern is None or stored_dir is None:
            return
        session = self._store.session
        _, _, token = stored_dir.rpartition("-")  # so that the real directory gets the stored name
        output = open_output(pattern.prepare_path(self.name), session.backend, token=token)
        output.index = pattern.index

        file_client = acquire(session, output.resource, self._settings.ttl_ms, self._cancellation)
        self._cleanup.callback(file_client.release)
        if self._client.lease.deadline <= clock():
            # Another worker may have completed the job during a pause. If this one then crashed, no
            # later holder would remove its staging directory.
            self._client.confirm()
        self._scheduler.add(file_client)
        self._user_code.stage_output(output, file_client, self._cleanup)

        # `cancel` removes the stored directory, which is the wrong one if the file is a symlink.
        if output.staging_dir != os.path.realpath(stored_dir):
            lease = self._client.lease

            def set_staging_dir(job: JobRecord, now: int) -> JobRecord:
                is_current = job.is_running_under(lease)
                return job._replace(staging_dir=output.staging_dir) if is_current else job

            job, _ = self._retry.call(partial(self._update, set_staging_dir))
            if job is None or not job.is_held_by(lease):
                raise loss_error(lease, job.lease if job else None)

    def _publish(self) -> None:
        if self._user_code.output is None:
            return  # recording the completion verifies the lease
        self._retry.call(self._client.confirm)
        if self._client.lease.epoch != self._client.initial_epoch:
            # The lease expired during the attempt, so the job may have been forgotten.
            job = self._retry.call(partial(self._store.find, self.name))
            if job is None or not job.can_be_completed_by(self._client.lease):
                raise loss_error(self._client.lease, job.lease if job else None)
        self._retry.call(partial(raise_if_intent_is_open, self._store.session, self.name))
        self._retry.call(self._user_code.output.publish)

    def _record_skip(self) -> AttemptOutcome:
        reason = "it is a directory that contains other jobs"
        outcome = AttemptOutcome(OutcomeKind.SKIPPED, f"{quoted(self.name)} was skipped: {reason}")
        job = self._end(partial(transitions.skip, reason=reason), "skipped", reason)
        return self._unless_lost(job, outcome)

    def _record_setup_error(self, error: Exception) -> AttemptOutcome:
        """Record an attempt whose handler never ran. Raise `error` if it is unexpected."""
        # In an outage, recording this waits for its end. If only the file's row is locked, the
        # delay lets the jobs behind this one run.
        if is_transient(error):
            self.note_outage()
        if isinstance(error, (Taken, LeaseLost)) or is_transient(error):
            cause = OUTAGE_DETAIL if is_transient(error) else OUTPUT_TAKEN_DETAIL
            return self._requeue(f"{cause}: {error}", delay_ms=REQUEUE_DELAY_MS)
        if isinstance(error, OSError) and error.errno not in INVALID_PATH_ERRNOS:
            reason = Failure.from_exception(error).storable_reason()
            self._requeue(f"cannot set up the output: {reason}", delay_ms=REQUEUE_DELAY_MS)
            message = f"cannot set up the output of {quoted(self.name)}: {reason}"
            return AttemptOutcome(OutcomeKind.SETUP_FAILED, message, error)
        if isinstance(error, (OSError, ValueError, OverflowError)):
            reason = Failure(str(error)).storable_reason()
            job = self._end(partial(transitions.reject, reason=reason), "failed", reason)
            return self._describe_failure(job, reason, error)
        self._client.stop_renewal()
        raise error

    def _record_failure(self, failure: Failure) -> AttemptOutcome:
        """Count a failed attempt, unless the job is not to blame or has raised `Retry`."""
        cause = self._cancellation.reason or failure.error
        if self.was_stopped_by_outage() or (cause is not None and cause is self._gate.outage):
            self.note_outage()
            message = f"was stopped by a database outage and will be retried: {cause}"
            return self._requeue(f"{OUTAGE_DETAIL}: {cause}", f"{quoted(self.name)} {message}")
        if self.is_pending:
            message = f"{quoted(self.name)} could not start because the event loop is blocked"
            return self._requeue("the event loop is blocked", f"{message}; job requeued")
        if self._has_lost_output(cause):
            message = f"lost the lease on the output file of {quoted(self.name)}; job requeued"
            return self._requeue("lost the lease on the output file", message)

        delay_ms = 0
        if isinstance(cause, Retry):
            delay_ms = max(1, math.ceil(cause.after * 1000))  # with 0, it would keep its turn
            if not self._retry.call(partial(list_open_intents, self._store.session, self.name)):
                detail = f"{POSTPONED_DETAIL} {format_seconds(cause.after)}"
                detail += f": {cause.reason}" if cause.reason else ""
                return self._requeue(describe_exception(cause, detail), delay_ms=delay_ms)
            self.failure_note = "; it counts as a failure because an effect's outcome is unknown"

        is_final = isinstance(cause, GiveUp)
        if failure.lacks_result and (missing := self._find_missing_result()):
            is_final = True  # every replay of the step would fail in the same way
            if failure.error is None:  # a command, whose exit status does not name the step
                self.failure_note = f": {missing}"

        reason = Failure(failure.reason + self.failure_note).storable_reason()
        max_attempts = 0 if is_final else self._settings.max_attempts
        fail = partial(
            transitions.fail, reason=reason, max_attempts=max_attempts, min_delay_ms=delay_ms
        )
        has_timed_out = isinstance(self._cancellation.reason, TimeoutError)
        # A traceback says nothing about `limit`, or about a decision that no exception led to.
        is_plain = isinstance(cause, GiveUp) and not (cause.__cause__ or cause.__context__)
        error = None if is_plain or (has_timed_out and failure.error is cause) else failure.error
        kind: EndingKind = "timed_out" if has_timed_out else "failed"
        job = self._end(fail, kind, reason, traceback=format_traceback(error))
        return self._describe_failure(job, reason, error, delay_ms)

    def _find_missing_result(self) -> EffectResultUnavailable | None:
        return self._retry.call(partial(find_missing_result, self._store.session, self.name))

    def _requeue(self, detail: str, message: str = "", *, delay_ms: int = 0) -> AttemptOutcome:
        """End the attempt without counting it."""
        job = self._end(partial(transitions.requeue, delay_ms=delay_ms), "requeued", detail)
        return self._unless_lost(job, AttemptOutcome(OutcomeKind.REQUEUED, message))

    def _describe_failure(
        self,
        job: JobRecord | None,
        reason: str,
        error: BaseException | None = None,
        min_delay_ms: int = 0,
    ) -> AttemptOutcome:
        """Return the outcome of a failed attempt, given the job as it is stored now."""
        if job is None or not job.was_released_by(self._client.lease):
            return lost_outcome(self.name, job)
        if job.state != "open":
            return final_outcome(job, reason, error)
        attempt = job.attempts or self.claimed.attempts  # `resume` can have reset the count
        delay_ms = max(transitions.backoff_ms(job.attempts), min_delay_ms)
        message = (
            f"{quoted(self.name)} failed (attempt {attempt} of {self._settings.max_attempts}): "
            f"{reason}; retrying in {delay_ms / 1000:g} s"
        )
        return AttemptOutcome(OutcomeKind.FAILED, message, error)

    def _has_lost_output(self, cause: BaseException | None) -> bool:
        output = self._user_code.output
        if output is None:
            return False
        # A newer holder may not have removed the staging directory yet, and a stale one never does.
        if isinstance(cause, LeaseLost) and cause.resource == output.resource:
            return True
        try:
            return output.is_fenced()
        except OSError:  # the output's directory was removed, which fails only this attempt
            return False

    def _unless_lost(self, job: JobRecord | None, outcome: AttemptOutcome) -> AttemptOutcome:
        """Return `outcome`, or LOST if the stored job shows that the attempt was superseded."""
        if job is None or not job.was_released_by(self._client.lease):
            return lost_outcome(self.name, job)
        return outcome

    def _end(
        self,
        transition: Transition,
        kind: EndingKind,
        detail: str,
        retry: RetryPolicy | None = None,
        *,
        traceback: str = "",
    ) -> JobRecord | None:
        """Apply a final transition with its event, and return the job as it is stored now."""
        lease = self._client.stop_renewal()  # which could claim a released lease again
        has_output = self._settings.output_pattern is not None
        ending = Ending(self.claimed, lease, kind, detail, has_output, traceback=traceback)
        end = transitions.end_attempt(lease, transition, self._discount.full_count)
        job, self.events = (retry or self._retry).call(partial(self._update, end, ending.describe))
        self._uncount_if_lost_in_outage(job, retry or self._retry)
        return job

    def _uncount_if_lost_in_outage(self, job: JobRecord | None, retry: RetryPolicy) -> None:
        if job and job.epoch > self.claimed.epoch and self._cancellation.has_met_outage:
            self.uncount(retry)

    def _update(self, transition: Transition, describe: Describe | None = None) -> JobUpdate:
        update = partial(self._store.update, self.name, transition, describe)
        is_worker_thread = threading.get_ident() == self._thread_id
        return update() if is_worker_thread else self._session.submit(update).result()


def lost_outcome(name: str, job: JobRecord | None) -> AttemptOutcome:
    """Return the outcome of a superseded attempt, given the job as it is stored now."""
    if job and job.lease.owner == CANCEL_OWNER:
        return AttemptOutcome(OutcomeKind.LOST, f"{quoted(name)} was cancelled")
    return AttemptOutcome(OutcomeKind.LOST, f"lost the lease on {quoted(name)}")


def final_outcome(
    job: JobRecord, reason: str | None, error: BaseException | None = None
) -> AttemptOutcome:
    """Return the outcome for a job that was given up or is unknown."""
    name = quoted(job.name)
    if job.state == "unknown":
        message = f"{name} is now unknown: {reason}; `leases status` shows how to resolve it"
        return AttemptOutcome(OutcomeKind.UNKNOWN, message, error)
    return AttemptOutcome(OutcomeKind.GIVEN_UP, f"{name} was given up: {reason}", error)
