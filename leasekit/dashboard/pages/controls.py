"""The buttons of one name, and the question that resolves a step. Each says what it will do."""

from collections.abc import Iterator, Mapping
from string.templatelib import Template
from typing import Final

from leasekit.cli.display.repairs import Remedy, Repair, list_repairs
from leasekit.dashboard.actions import Action, find_entries, form
from leasekit.dashboard.markup import Content, address, error_text, sentence, with_code
from leasekit.dashboard.web import Request
from leasekit.queue.details import Details, StepStatus
from leasekit.queue.job_status import Job

EFFECTS_OF_BUTTONS: Final = {
    "retry": "Requeues the job, and resets its attempt count. It reuses the results of its steps.",
    "wake": "Ends the delay, so that a worker can take the job now.",
    "cancel": "Takes the lease from any worker. The job does not run again until you retry it.",
}
CANCELLING_A_HOLD: Final = "Takes the lease from its holder. Another worker can get it at once."
RESULT_LABEL: Final = (
    'What the step would have returned, as JSON, such as `{"id": 17}` or `"text"`. Leave it empty '
    "only if the code does not read it."
)
EFFECTS_OF_ANSWERS: Final = {
    "done": "The step is recorded as done, and is not called again. The code gets this result.",
    "again": "The next attempt makes the call again, with the same key. If the earlier call has "
    "taken effect after all, it can happen twice.",
    "accept": "The work continues without another call of this step.",
}


def show_controls(
    request: Request, job: Job, details: Details, versions: Mapping[str | None, str]
) -> Iterator[Content]:
    """Yield each repair that `leases status NAME` suggests, and then the remaining buttons."""
    verbs = _list_routine_verbs(job)
    for repair in list_repairs(job, details):
        if repair.step or not repair.remedies:
            yield _show_repair(request, job, repair, versions)
            verbs = [verb for verb in verbs if all(verb != each.action for each in repair.remedies)]
        else:
            verbs = [each.action for each in repair.remedies] + verbs
    if request.may_act and verbs:
        buttons = [_show_button(request, job, verb, versions[None]) for verb in verbs]
        yield t"<section>{buttons}</section>"


def _list_routine_verbs(job: Job) -> list[str]:
    if job.queue is None:
        return ["cancel"] if job.state == "held" else []
    wake = ["wake"] if job.state == "waiting" and job.seconds else []
    return [] if job.state in ("done", "cancelled") else [*wake, "cancel"]


def _show_button(request: Request, job: Job, verb: str, version: str) -> Template:
    label, effect = f"{verb.title()} job", EFFECTS_OF_BUTTONS[verb]
    if job.queue is None:
        label, effect = "Cancel hold", CANCELLING_A_HOLD
    button = t'<p class="control"><button class="{verb}">{label}</button> {effect}</p>'
    return form(request, [Action(verb, job.name, version)], button)


def _show_repair(
    request: Request, job: Job, repair: Repair, versions: Mapping[str | None, str]
) -> Template:
    parts: list[Content] = []
    for remedy in repair.remedies:
        if request.may_act and not remedy.answer:
            button = _show_button(request, job, remedy.action, versions[None])
            parts.append(t"<p>{sentence(remedy.condition)}:</p>{button}")
    answers = [remedy for remedy in repair.remedies if remedy.answer]
    if (step := repair.step) and answers:
        parts.append(_show_key(step))
        if request.may_act:
            parts.append(_ask(request, job, step, answers, versions.get(step.step, "")))
    heading = sentence(repair.heading)
    if not repair.remedies:  # advice, which is too long for a heading
        return t'<section class="repair"><p>{heading}.</p></section>'
    if any(remedy.is_correction for remedy in answers):  # which is no problem by itself
        return t"<section><details><summary>{heading}</summary>{parts}</details></section>"
    return t'<section class="repair"><h2>{heading}</h2>{parts}</section>'


def _show_key(step: StepStatus) -> Template:
    key = t'<p>The step\'s key is <code class="key">{step.key}</code>.</p>'
    if step.state != "open" or step.owed:
        return key
    ending = f"failed with {error_text(step.error)}" if step.error else "did not return"
    return t"""<p>Call {step.attempt} of this step was started, and {ending}. Only the
service that it calls knows whether it has taken effect. If the step sends its key to that service,
look for the key there.</p>{key}"""


def _ask(
    request: Request, job: Job, step: StepStatus, remedies: list[Remedy], version: str
) -> Template:
    answers = [str(remedy.answer) for remedy in remedies]
    action = Action("resolve", job.name, version, step.step, step.attempt, answers)
    entries, choices = find_entries(request, action), []
    entered = entries.get("result", "").replace("\r\n", "\n")
    finished = address("jobs", task=job.task, queue=job.queue, state="done")
    example = t' The steps of <a href="{finished}">finished jobs</a> show its form.'
    result = t"""<label class="result">{with_code(RESULT_LABEL)}{example if job.queue else None}
<textarea name="result" rows="2" spellcheck="false">{entered}</textarea></label>"""
    for remedy in remedies:
        checked = t"checked" if remedy.answer == entries.get("answer") else None
        choices.append(t"""<div class="answer"><label>
<input type="radio" name="answer" value="{remedy.answer}" required {checked}>
<strong>{sentence(remedy.condition)}</strong><span>{_describe_answer(step, remedy)}</span></label>
{result if remedy.answer == "done" else None}</div>""")
    content = t"""<fieldset><legend>Your answer</legend>{choices}</fieldset>
<p class="control"><button>Resolve</button> {_describe_sequel(job, step)}</p>"""
    return form(request, [action], content)


def _describe_answer(step: StepStatus, remedy: Remedy) -> str:
    if remedy.answer == "again" and (step.reply or step.owed):  # no earlier call has acted
        return "The next attempt makes the call."
    return EFFECTS_OF_ANSWERS[str(remedy.answer)]


def _describe_sequel(job: Job, step: StepStatus) -> str:
    """Say what `resolve` does besides recording the answer."""
    if job.queue is None:
        return "Afterwards, run the work again yourself."
    if job.state == "cancelled":
        return "The job stays cancelled until you retry it."
    if any(each.step != step.step for each in job.effects):
        return "The job is requeued once its other steps are resolved too."
    return "The job is then requeued, and its attempt count is reset."
