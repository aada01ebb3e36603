"""Change a step in one round trip to PostgreSQL, if it is as its caller expects.

The caller applies a transition to the rows that it expects, instead of reading them. One statement
then locks and compares the stored rows, and saves the result. It decides nothing: after any
difference, the caller reads the rows and applies the transition again.
"""

from leasekit.backends.base import Session
from leasekit.records.events.model import NewEvent
from leasekit.records.jobs.outcomes import NO_REASON
from leasekit.records.jobs.transitions import AttemptState, JobRecord
from leasekit.records.steps import sql
from leasekit.records.steps.model import Caller, Effect, StepRecord, to_parameters
from leases import LARGEST, LeaseRow, SinkRow


def expect_step(caller: Caller, effect: Effect | None) -> StepRecord:
    """Return the rows of a step while nothing has disturbed its caller.

    The fields that the statements do not compare are placeholders. While the others match,
    neither `begin` nor `record` depends on them.
    """
    name, owner, epoch, is_job = caller
    lease = LeaseRow(name, owner, epoch, LARGEST, None)
    sink = SinkRow(name, epoch, 0, 0, None)
    job = JobRecord(
        name, "open", 0, 1, epoch, AttemptState.COUNTED, owner, None, NO_REASON, lease, sink
    )
    return StepRecord(effect, lease, sink, job if is_job else None, has_other_intent=False)


def swap_step(
    session: Session, step: str, expected: StepRecord, new: Effect, event: NewEvent
) -> bool:
    """If the rows are as expected, save the new one with its caller's event, and return True."""
    old, lease, sink, job, _ = expected
    parameters = {
        "name": lease.resource,
        "step": step,
        "job_state": job.state if job else None,
        "fence": sink.fence,
        "owner": lease.owner,
        "kind": event.kind,
        "detail": event.clean_detail(),
        **to_parameters(new),
        **(to_parameters(old, "old_") if old else {}),
    }
    return session.try_write(sql.REPLACE_STEP if old else sql.INSERT_STEP, parameters)
