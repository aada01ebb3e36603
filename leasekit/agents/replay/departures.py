"""Keep an answer from approving a reply that nobody has seen.

    def node(state):
        draft = ask_model(f"Write to {state['customer']} at {now()}.")
        if interrupt(draft):
            send(draft)

The job with the answer runs the node again. If its request differs, it gets another draft. Nothing
has acted yet, so the replay rule allows that.
"""

from leasekit.agents.replay.recording import Place, Recording
from leasekit.errors import CONFLICT_PREFIX, GiveUp
from leasekit.records.steps.stored_format import INHERITED_EPOCH


def find_answered(recording: Recording, place: Place) -> str | None:
    """Return the step of an earlier turn's unused reply, until the task has its answer."""
    skipped = [
        (reply.order(), slot.step, reply.binding.accepts_any)
        for slot in recording.list_unused()
        if (reply := slot.reply)
        and (request := reply.binding.request)
        and (reply.epoch, request.place) == (INHERITED_EPOCH, place.name)
        and place.task.used_answer_count <= request.answer_count
    ]
    _, step, is_accepted = max(skipped, default=((), None, True))
    return None if is_accepted else step


def changed_question_error() -> GiveUp:
    """Return the error for a request that would replace that reply."""
    return GiveUp(
        f"{CONFLICT_PREFIX} of a model's request: the interrupted node makes another request than "
        "before, so its answer can approve a reply that nobody has seen; wrap what the prompt "
        "reads with repeat=True, or call interrupt in a node of its own; check what has taken "
        "effect, and let the work take its new path by `leases resolve --accept`, as "
        "`leases status NAME` shows"
    )
