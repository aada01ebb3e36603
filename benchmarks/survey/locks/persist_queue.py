"""Adapters for persist-queue's `SQLiteAckQueue`."""

from pathlib import Path
from typing import Any, ClassVar

from persistqueue import Empty, SQLiteAckQueue

from . import Lock


class Resume(Lock):
    """`get(block=False, raw=True)`, `nack` and `ack`, with default settings.

    `auto_resume` is on by default, so opening the queue requeues every unacknowledged item. Each
    worker opens the queue on first use.
    """

    title = "persist-queue SQLiteAckQueue"
    package = "persist-queue"
    on_file = True
    expires = False
    limit = 4.0
    promise = (
        "The queue is intended for threads. Its author states that multiple processes are not "
        "supported."
    )
    page = "https://github.com/peter-wangxu/persist-queue/issues/132"
    promises = frozenset({"finished"})
    resumes: ClassVar[bool] = True

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.queue = SQLiteAckQueue(str(place / name), auto_resume=self.resumes)
        self.item: Any = None

    @classmethod
    def prepare(cls, place: Path, name: str, count: int) -> None:
        queue = SQLiteAckQueue(str(place / name), auto_resume=cls.resumes)
        for _ in range(count):
            queue.put(name)
        queue.close()

    def take(self) -> bool:
        try:
            item = self.queue.get(block=False, raw=True)
        except Empty:
            return False
        self.item, self.taken = item, str(item["pqid"])
        return True

    def release(self) -> bool:
        return self.queue.nack(self.item) is not None

    def finish(self) -> bool:
        return self.queue.ack(self.item) is not None

    def close(self) -> None:
        self.queue.close()


class NoResume(Resume):
    """The queue with `auto_resume=False` and no calls to `resume_unack_tasks`.

    Two workers can still receive the same item, because reading and marking it are separate steps.
    """

    title = "persist-queue SQLiteAckQueue, auto_resume off"
    resumes = False
