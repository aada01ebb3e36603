"""Adapter for litequeue, with one SQLite file per queue as the library recommends."""

from pathlib import Path

from litequeue import LiteQueue, Message  # type: ignore[import-untyped]

from . import Lock


class Queue(Lock):
    """`pop`, after calling `retry` on the messages that `list_locked` reports as overdue.

    `retry` releases a message and `done` completes it. The contender's threshold applies. The
    adapter uses `lock_time`, the wall-clock time of the pop in nanoseconds, as the token. The
    library provides it for timing and does not call it a fencing token. `get` shows whether the
    message has changed since the pop.
    """

    title = "litequeue 0.9"
    package = "litequeue"
    on_file = True
    agreed = True
    promise = (
        "The queue lists messages that have been locked for too long, and unlocks a message on "
        "request."
    )
    page = "https://github.com/litements/litequeue"
    promises = frozenset({"finished"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.queue = LiteQueue(place / f"{name}.db")
        self.message: Message | None = None

    @classmethod
    def prepare(cls, place: Path, name: str, count: int) -> None:
        queue = LiteQueue(place / f"{name}.db")
        for _ in range(count):
            queue.put(name)
        queue.close()

    def take(self) -> bool:
        for stuck in list(self.queue.list_locked(self.ttl)):
            self.queue.retry(stuck.message_id)
        message = self.queue.pop()
        if message is None:
            return False
        self.message, self.taken = message, message.message_id
        return True

    def release(self) -> bool:
        self.queue.retry(self.taken)
        return True

    @property
    def number(self) -> int | None:
        return None if self.message is None else self.message.lock_time

    def held(self) -> bool:
        return bool(self.queue.get(self.taken) == self.message)

    def finish(self) -> bool:
        self.queue.done(self.taken)
        return True

    def close(self) -> None:
        self.queue.close()
