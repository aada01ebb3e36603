"""Adapters for etcd through etcd3gw: a leased key, the lock service and the client's `Lock`.

etcd enforces a minimum lease duration of two seconds.
"""

import base64
import math
import os
import uuid
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from etcd3gw import exceptions
from etcd3gw.client import Etcd3Client
from etcd3gw.lease import Lease
from etcd3gw.lock import Lock as ClientLock

from . import Lock

WAIT = 0.25  # seconds that the lock service is waited for; it has no try


def client(timeout: float | None = None) -> Etcd3Client:
    """Connect to the first member."""
    url = urlsplit(os.environ["ETCDCTL_ENDPOINTS"].split(",")[0])
    return Etcd3Client(host=str(url.hostname), port=int(url.port or 2379), timeout=timeout)


def encoded(text: str) -> str:
    """Encode a key or value as the gateway wants it."""
    return base64.b64encode(text.encode()).decode()


class Key(Lock):
    """A leased key: `Etcd3Client.lease` and `create`, `Lease.refresh` and `revoke`.

    The token is the key's create revision. A write is a transaction that compares this revision and
    stores the value under another key.
    """

    title = "etcd, key with a lease"
    package = "etcd3gw"
    server = "etcd"
    promise = (
        "A lease alone does not provide mutual exclusion. Writes to etcd that compare the "
        "revision do."
    )
    page = "https://etcd.io/docs/v3.5/learning/why/"
    promises = frozenset(
        {"number", "zombie", "with its number", "extend", "extend untaken", "holder", "server"}
    )

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.client = client()
        self.key = f"lock/{name}"
        self.document = f"document/{name}"
        self.lease: Lease | None = None
        self.revision: int | None = None

    @property
    def ours(self) -> Lease:
        """Name the lease that it was taken with."""
        if self.lease is None:
            raise RuntimeError(f"lock {self.name!r} has not been acquired")
        return self.lease

    def take(self) -> bool:
        lease = self.client.lease(math.ceil(self.ttl))
        if not self.client.create(self.key, uuid.uuid4().hex, lease=lease):
            lease.revoke()
            return False
        return self.kept(lease, self.key)

    def kept(self, lease: Lease, key: str) -> bool:
        """Remember what was taken; False if it has expired meanwhile."""
        revision = self.created(key)
        if revision is None:
            return False
        self.lease, self.key, self.revision = lease, key, revision
        return True

    def created(self, key: str) -> int | None:
        """Read a key's create revision; None if there is no such key."""
        for _, found in self.client.get(key, metadata=True):
            return int(found["create_revision"])
        return None

    @property
    def number(self) -> int | None:
        return self.revision

    def release(self) -> bool:
        return self.ours.revoke()

    def extend(self) -> bool:
        return self.ours.refresh() > 0

    def held(self) -> bool:
        return self.created(self.key) == self.revision

    def write(self, value: str) -> bool:
        put = {"request_put": {"key": encoded(self.document), "value": encoded(value)}}
        compare = {
            "key": encoded(self.key),
            "result": "EQUAL",
            "target": "CREATE",
            "create_revision": self.revision,
        }
        answer = self.client.transaction({"compare": [compare], "success": [put], "failure": []})
        return bool(answer.get("succeeded", False))

    def read(self) -> str:
        values = self.client.get(self.document)
        return values[0].decode() if values else ""


class Service(Key):
    """The Lock and Unlock RPCs of etcd's lock service, called through `Etcd3Client.post`.

    Lock blocks, so the adapter uses a short timeout and revokes the lease if the call times out.
    The token is the create revision of the returned key. A write is a transaction that compares it.
    """

    title = "etcd, lock service"
    promise = (
        "Using the lock's key in a transaction ensures that updates to etcd happen only while the"
        " lock is held."
    )
    page = "https://etcd.io/docs/v3.5/dev-guide/api_concurrency_reference_v3/"
    promises = frozenset({"number", "zombie", "with its number", "holder", "server"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.hasty = client(WAIT)

    def take(self) -> bool:
        lease = self.client.lease(math.ceil(self.ttl))
        try:
            answer: dict[str, Any] = self.hasty.post(
                self.hasty.get_url("/lock/lock"),
                json={"name": encoded(self.name), "lease": lease.id},
            )
        except exceptions.ConnectionTimeoutError:
            lease.revoke()
            return False
        return self.kept(lease, base64.b64decode(answer["key"]).decode())

    def release(self) -> bool:
        url = self.client.get_url("/lock/unlock")
        return self.client.post(url, json={"key": encoded(self.key)}) is not None


class Client(Lock):
    """`etcd3gw.lock.Lock`, using `acquire`, `refresh`, `is_acquired` and `release`.

    `refresh` returns the remaining seconds, or -1. The lock exposes no token, although its key has
    a revision like every etcd key.
    """

    title = "etcd3gw, Lock"
    package = "etcd3gw"
    server = "etcd"
    promise = "None stated beyond the method names."
    page = "https://docs.openstack.org/etcd3gw/latest/"

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.client = client()
        self.lock: ClientLock | None = None

    @property
    def ours(self) -> ClientLock:
        """Name the lock that was taken."""
        if self.lock is None:
            raise RuntimeError(f"lock {self.name!r} has not been acquired")
        return self.lock

    def take(self) -> bool:
        lock = self.client.lock(self.name, ttl=math.ceil(self.ttl))
        if not lock.acquire():
            return False
        self.lock = lock
        return True

    def release(self) -> bool:
        return self.ours.release()

    def extend(self) -> bool:
        return self.ours.refresh() > 0

    def held(self) -> bool:
        return self.ours.is_acquired()
