"""Adapters for kazoo's ZooKeeper lock recipe."""

import os
import uuid
from pathlib import Path
from typing import Any

from kazoo.client import KazooClient  # type: ignore[import-untyped]
from kazoo.protocol.states import KazooState  # type: ignore[import-untyped]

from . import Lock


class KazooLock(Lock):
    """`KazooClient.Lock`, using `acquire`, `contenders`, `release` and a connection listener.

    The session timeout serves as the TTL. The token is the lock node's czxid
    (`ZnodeStat.creation_transaction_id`); neither kazoo nor ZooKeeper calls it a fencing token.

    During startup, ZooKeeper 3.8.0 may accept a connection and never respond. kazoo then waits for
    the session timeout and loses the lock, even after a brief outage. The tests pause all workers
    during a restart so that this does not affect the results.
    """

    title = "ZooKeeper, kazoo Lock"
    package = "kazoo"
    server = "zookeeper"
    promise = (
        "The lock is exclusive. A listener reports when the lock may have been lost, and when it "
        "has definitely been lost."
    )
    page = "https://kazoo.readthedocs.io/en/latest/api/recipe/lock.html"
    promises = frozenset({"told", "two at once"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.me = uuid.uuid4().hex
        self.states: list[str] = []  # what the listener was told since it was taken
        self.lock: Any = None
        self.czxid: int | None = None
        self.client: Any = KazooClient(hosts=os.environ["ZOOKEEPER_HOSTS"], timeout=ttl)
        self.client.add_listener(self.listen)
        self.client.start()

    def listen(self, state: str) -> None:
        """Hear of a change of the connection's state."""
        if state != KazooState.CONNECTED:
            self.states.append(state)

    def take(self) -> bool:
        lock = self.client.Lock(f"/locks/{self.name}", self.me)
        if not lock.acquire(blocking=False):
            return False
        self.lock, self.states = lock, []
        stat = self.client.exists(self.node)
        self.czxid = None if stat is None else stat.creation_transaction_id
        return True

    @property
    def node(self) -> str:
        """Name the lock's node."""
        return f"{self.lock.path}/{self.lock.node}"

    @property
    def number(self) -> int | None:
        return self.czxid

    def release(self) -> bool:
        return bool(self.lock.release())

    def held(self) -> bool:
        contenders: list[str] = self.client.retry(self.lock.contenders)
        return contenders[:1] == [self.me]

    def heard(self) -> str:
        return f"its listener: {self.states[0]}" if self.states else ""


class KazooLockCheck(KazooLock):
    """`KazooLock`, writing to a znode in a transaction that also checks the lock node.

    The adapter builds the transaction with `KazooClient.transaction`, `check` and `set_data`,
    inside `KazooClient.retry`. The lock recipe does not mention this technique.
    """

    title = "ZooKeeper, kazoo Lock, lock node checked in the write transaction"

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.client.ensure_path(f"/documents/{name}")

    def write(self, value: str) -> bool:
        return bool(self.client.retry(self.put, value))

    def put(self, value: str) -> bool:
        """Set the document if the lock's node is there, once."""
        transaction = self.client.transaction()
        transaction.check(self.node, 0)
        transaction.set_data(f"/documents/{self.name}", value.encode())
        return not any(isinstance(result, Exception) for result in transaction.commit())

    def read(self) -> str:
        data: bytes = self.client.get(f"/documents/{self.name}")[0]
        return data.decode()
