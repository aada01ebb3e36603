"""Check the final state of the stores against the workers' logs."""

from collections import Counter

from tests.faults.chaos.config import NEVER, ChaosConfig, job_name
from tests.faults.chaos.events import (
    ACCEPTED,
    Cause,
    Fault,
    WorkerEvent,
    read_events,
)
from tests.faults.chaos.stores import open_leases, open_sink


def verify(config: ChaosConfig, faults: list[Fault], ttl_ms: int) -> list[str]:
    """Compare the stores with the logs, print a summary, and return any failure messages."""
    with open_leases(config) as leases, open_sink(config) as sink:
        rows = {row.resource: row for row in leases.rows()}
        sink_values = {row.resource: row.value for row in sink.rows()}
    events = read_events(config.directory)

    expected = set(rows) | {event.job for event in events}
    if config.deadline_ms == NEVER:
        expected.update(job_name(number) for number in range(config.max_jobs))
    done = {job: row for job, row in rows.items() if row.result is not None}
    failures = [f"{job}: not done" for job in sorted(expected - set(done))]

    last_writes = {
        (event.job, event.owner, event.epoch): event.value
        for event in events
        if event.kind in ACCEPTED
    }
    completions = Counter(event.job for event in events if event.kind == "completed")
    overwrites = 0
    for job, row in done.items():
        written = last_writes.get((job, row.owner, row.epoch))
        stored = sink_values.get(job)
        if completions[job] > 1:
            failures.append(f"{job}: COMPLETED {completions[job]} TIMES")
        if row.result != written:
            failures.append(
                f"{job}: worker wrote {written}, but the recorded result is {row.result}"
            )
        if stored != written:
            overwrites += 1
            failures.append(f"{job}: final value {written} was OVERWRITTEN by {stored}")

    losses = explain_losses(events, {(job, row.epoch) for job, row in done.items()}, faults, ttl_ms)
    if not config.unfenced:
        for claim, cause in losses.items():
            if cause is Cause.UNKNOWN:
                failures.append(
                    f"{claim.job}: {claim.owner} lost epoch {claim.epoch} {cause.value}"
                )

    loss_counts = Counter(losses.values())
    print(f"jobs done: {len(done)} of {len(expected)}")
    print("takeovers:", sum(1 for event in events if event.kind == "claimed" and event.epoch > 1))
    print("stale writes refused:", sum(1 for event in events if event.kind == "stale"))
    print(f"silent overwrites: {overwrites}")
    print("leases lost:", ", ".join(f"{loss_counts[cause]} {cause.value}" for cause in Cause))
    return failures


def explain_losses(
    events: list[WorkerEvent], completed: set[tuple[str, int]], faults: list[Fault], ttl_ms: int
) -> dict[WorkerEvent, Cause]:
    """Map each claim that did not end in a completion to the fault that explains it.

    The fault must overlap the interval from the last renewal to the deadline. If the worker died
    before logging the loss, the interval runs from its claim to the next claim of that job.
    """
    claims = {(event.job, event.epoch): event for event in events if event.kind == "claimed"}
    losses = {(event.job, event.epoch): event for event in events if event.kind == "lost"}
    causes = {}
    for (job, epoch), claim in claims.items():
        if (job, epoch) in completed:
            continue
        if loss := losses.get((job, epoch)):
            start_ms = loss.deadline_ms - ttl_ms
            end_ms = loss.deadline_ms
        else:
            later = [other for other in claims.values() if other.job == job and other.epoch > epoch]
            start_ms = claim.deadline_ms - ttl_ms
            end_ms = min((other.deadline_ms - ttl_ms for other in later), default=NEVER)
        overlapping = [fault for fault in faults if fault.overlaps(start_ms, end_ms)]
        causes[claim] = likeliest_cause(claim.owner, overlapping)
    return causes


def likeliest_cause(owner: str, faults: list[Fault]) -> Cause:
    """Blame the latest fault of the owner's process, or else the latest that affected all."""
    process_name, _, _coroutine = owner.partition(".")
    for worker in (process_name, None):
        for fault in reversed(faults):
            if fault.worker == worker:
                return fault.cause
    return Cause.UNKNOWN
