"""Adapters for diskcache's `Lock` recipe, on a cache in the shared directory."""

from pathlib import Path

from diskcache import Cache  # type: ignore[import-untyped]
from diskcache import Lock as CacheLock

from . import Lock


class Plain(Lock):
    """`Lock(cache, key)` with no expiry (the default) and eviction disabled, as documented.

    `acquire()` always blocks, so the adapter checks `locked()` first. `locked()` does not identify
    the holder. An inherited cache detects a fork and reconnects safely. A second cache opened
    alongside it in the child is not safe.
    """

    title = "diskcache Lock"
    package = "diskcache"
    on_file = True
    expires = False
    limit = 4.0
    promise = "The lock works across processes and threads, provided that its key is not evicted."
    page = "http://www.grantjenks.com/docs/diskcache/tutorial.html"
    promises = frozenset({"two at once", "forked, inherited", "forked, opened anew"})

    def __init__(self, place: Path, name: str, ttl: float) -> None:
        super().__init__(place, name, ttl)
        self.cache = Cache(str(place / "cache"), eviction_policy="none")
        self.lock = CacheLock(self.cache, name, expire=ttl if self.expires else None)

    def take(self) -> bool:
        if self.lock.locked():
            return False
        self.lock.acquire()
        return True

    def release(self) -> bool:
        self.lock.release()
        return True

    def close(self) -> None:
        self.cache.close()


class Expire(Plain):
    """`Lock(cache, key, expire=ttl)`. A release deletes the key regardless of its holder."""

    title = "diskcache Lock, expire"
    expires = True
    limit = 8.0
