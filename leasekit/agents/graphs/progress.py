"""Remember how far a holder's graphs are saved, which tells whether a retry would skip a task."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from leasekit.agents.langgraph_internals import has_finished, list_skippable_tasks, list_starts


class SavedProgress:
    """Any thread can use it."""

    def __init__(self) -> None:
        self._checkpoint_ids: dict[tuple[str, str], str] = {}  # by thread and namespace
        self._finished_task_ids: set[str] = set()

    def note_write(self, method: str, /, *args: Any, **kwargs: Any) -> None:
        """Note a call of one of the saver's methods."""
        if method in ("put", "aput"):
            self._note_checkpoint(*args, **kwargs)
        elif method in ("put_writes", "aput_writes"):
            self._note_task(*args, **kwargs)

    def _note_checkpoint(
        self, config: Any, checkpoint: Any, metadata: Any, *_: object, **__: object
    ) -> None:
        if metadata.get("source") == "loop":  # `update_state` ends no task
            place = config["configurable"]
            key = str(place["thread_id"]), place.get("checkpoint_ns", "")
            self._checkpoint_ids[key] = checkpoint["id"]

    def _note_task(
        self, config: Any, writes: Sequence[Any], task_id: str, *_: object, **__: object
    ) -> None:
        if has_finished(writes):
            self._finished_task_ids.add(task_id)

    def watch_task(self, config: Mapping[str, Any]) -> Callable[[], bool]:
        """Return a function that tells whether a task, or one around it, is saved as finished."""
        thread, starts = str(config.get("thread_id")), list_starts(config)
        task_ids = list_skippable_tasks(config)

        def is_recorded() -> bool:
            return not self._finished_task_ids.isdisjoint(task_ids) or any(
                self._checkpoint_ids.get((thread, namespace), "") > start  # the IDs ascend
                for start, namespace in starts.items()
            )

        return is_recorded
