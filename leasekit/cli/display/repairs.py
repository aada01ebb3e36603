"""What an operator can do about one name, for both `leases status NAME` and the dashboard."""

from collections.abc import Iterator
from typing import Final, Literal, NamedTuple

from leasekit.cli.display.causes import (
    IF_DONE,
    IF_NOT_DONE,
    RESULT_HINT,
    TO_CONTINUE,
    has_failed_without_result,
)
from leasekit.errors import DEPARTURE_PREFIX
from leasekit.queue.details import Details, StepStatus
from leasekit.queue.job_status import LEASED_STATES, Job

Answer = Literal["done", "again", "accept"]  # the option of `resolve`

SKIPPING_ADVICE: Final = (
    "for a loop that skips its finished items, or other work that skips or reorders steps on "
    "purpose, add held.allow_skipping(), or pass --allow-skipping to every `leases effect`, and "
    "run it again; first check that no time or random ID decides a step"
)


class Remedy(NamedTuple):
    """An action, and when to choose it."""

    condition: str
    action: Literal["retry", "cancel", "resolve"]
    answer: Answer | None = None
    hint: str = ""  # follows the condition, but only in front of a command
    is_correction: bool = False  # of a result that `resolve` has supplied


class Repair(NamedTuple):
    """A problem and its remedies, of which an operator chooses one."""

    heading: str
    remedies: tuple[Remedy, ...] = ()
    step: StepStatus | None = None  # to which their answers apply


FOR_OPEN_STEP: Final = (
    Remedy(IF_DONE, "resolve", "done", RESULT_HINT),
    Remedy(IF_NOT_DONE, "resolve", "again"),
)
FOR_OWED_STEP: Final = (
    Remedy(
        "if the code now makes the call outside any call or node that is recorded",
        "resolve",
        "again",
    ),
    Remedy("if you have made the call yourself", "resolve", "done"),
    Remedy("to let the work finish without the call", "resolve", "accept"),
)


def list_repairs(job: Job, details: Details) -> Iterator[Repair]:
    """Yield each thing that an operator can do now."""
    if job.state in ("done", *LEASED_STATES):
        return
    can_retry = job.state in ("given up", "cancelled") and not job.effects
    skipped = next((step for step in details.steps if step.skipped), None)
    if skipped and (job.queue is None or job.state in ("given up", "cancelled", "unknown")):
        yield Repair(SKIPPING_ADVICE)
        yield _repair_departure(job, details, skipped)
        can_retry = False  # not before the path is restored
    elif can_retry and (job.reason or "").startswith(DEPARTURE_PREFIX):  # a step of `record_once`
        yield Repair(SKIPPING_ADVICE)
    has_tool_conflict = any(step.conflict and not step.reply for step in details.steps)
    for step in details.steps:
        if _lacks_result(step) and job.state == "given up" and not step.repeat:
            can_retry &= not has_failed_without_result(job, step.step, step.error or "")
        may_discard = job.state != "waiting" and not has_tool_conflict
        if repair := _repair_step(step, may_discard=may_discard):
            yield repair
    if can_retry:
        yield Repair("to run it again:", (Remedy("", "retry"),))


def _lacks_result(step: StepStatus) -> bool:
    return step.state == "done" and step.error is not None


def _repair_step(step: StepStatus, *, may_discard: bool) -> Repair | None:
    subject = f"step {step.step!r}"
    if step.owed:
        heading = f"{subject} is owed, because the work has ended without its call"
        return Repair(heading, FOR_OWED_STEP, step)
    if step.state == "open" and (step.conflict or not step.repeat):
        return Repair(f"{subject} has an unknown outcome", FOR_OPEN_STEP, step)
    if _lacks_result(step):
        heading = f"{subject} took effect, but has no result"
        remedy = Remedy(TO_CONTINUE, "resolve", "done", RESULT_HINT)
    elif step.conflict and step.state == "done" and step.reply:
        heading = f"{subject} has a reply that does not fit"
        remedy = Remedy("to continue as the reason says", "resolve", "accept")
    elif step.conflict and step.state == "done":
        heading = f"{subject} was called with other arguments"
        condition = "to continue with its recorded result, without another call"
        remedy = Remedy(condition, "resolve", "accept")
    elif step.discardable and may_discard:
        heading = f"no tool has acted on the reply of {subject}"
        condition = "if the agent has rejected it, to discard it and ask the model again"
        remedy = Remedy(condition, "resolve", "again")
    elif step.supplied:
        heading = f"{subject} has a result from `resolve`"
        remedy = Remedy("to correct it", "resolve", "done", ", edit and run", is_correction=True)
    else:
        return None
    return Repair(heading, (remedy,), step)


def _repair_departure(job: Job, details: Details, step: StepStatus) -> Repair:
    """Return the remedies for work that has broken the replay rule, with the safe ones first."""
    heading = f"the latest attempt has left the earlier path, and skipped step {step.step!r}"
    restore = "restore the code and the inputs of the earlier path"
    remedies = []
    has_open_step = any(each.state == "open" and not each.repeat for each in details.steps)
    if has_open_step:
        then = "before you run it again" if job.queue is None else "which requeues the job"
        heading += f"; {restore}, and resolve each open step as shown below, {then}"
    elif job.queue is None:
        heading += f"; {restore}, and run it again"
    else:
        remedies.append(Remedy(f"if that was not on purpose, {restore}", "retry"))
    if job.queue is not None and job.state != "cancelled":
        remedies.append(Remedy("or cancel the job, and finish its work by hand", "cancel"))
    if not has_open_step:
        condition = "or accept the new path, whose calls then act in addition to the skipped ones"
        remedies.append(Remedy(condition, "resolve", "accept"))
    return Repair(heading, tuple(remedies), step)
