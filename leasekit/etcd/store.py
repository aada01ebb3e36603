"""The public lease table and fenced sink on etcd."""

from __future__ import annotations

import json
import secrets
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Generic, TypeVar

from leasekit.etcd.client import Client, Doubt, EtcdError
from leases import (
    LARGEST,
    Lease,
    LeaseRow,
    Outcome,
    OutcomeUnknown,
    SinkRow,
    check_int,
    check_lease,
    check_name,
    check_text,
    deadline_after,
    outcome_of,
)

_Answer = TypeVar("_Answer")
_Row = TypeVar("_Row", LeaseRow, SinkRow)

PAGE = 10  # rows, by which alone etcd limits an answer: a value may have 1.5 MB


class _Table(Client, Generic[_Row]):
    """Rows as keys of etcd: how they are read, and changed if nobody else has changed them."""

    _name: str
    _type: type[_Row]

    def get(self, resource: str) -> _Row | None:
        """Return the resource's row, or None if it has none.

        Same contract as `get` in `leases`. Another worker can change the row as soon as it is read.
        """
        check_name("resource", resource)
        return self._read(resource, self._ready())[0]

    def rows(self) -> Iterator[_Row]:
        """Iterate over all rows, ordered by resource.

        Same contract as `rows` in `leases`. Rows are fetched 10 at a time, so the result is not a
        snapshot. `timeout` applies to each fetch.
        """
        start, end = self._key(""), self._key("")[:-1] + b"\x01"
        while True:
            body = {"key": _base64(start), "range_end": _base64(end), "limit": PAGE}
            page = self._ask("range", body, self._ready()).get("kvs")
            if not page:
                return
            for pair in page:
                yield self._parse(pair)[0]
                self._ready()
            start = b64decode(page[-1]["key"]) + b"\0"

    def _change(
        self, resource: str, decide: Callable[[_Row | None], tuple[_Answer, _Row | None]]
    ) -> _Answer:
        """Answer with what `decide` makes of the row, once the row it gives, if any, is written."""
        until, own = self._ready(), secrets.token_hex(16)
        doubt = pending = False  # whether a request was sent in vain; whether it may still arrive
        while True:
            try:
                row, revision, writer = self._read(resource, until)
                if not doubt and writer != own:
                    answer, changed = decide(row)
                    if changed is None:
                        return answer
                    compared, body = revision, self._body(changed, revision, own)
                elif writer == own:
                    return answer
                elif revision != compared:
                    raise OutcomeUnknown(
                        f"{resource!r} was changed by another client before this write "
                        f"could be confirmed ({self._why})"
                    )
                elif not pending:
                    doubt = False
                    raise EtcdError(f"{self._tried}: {self._why}")
                if self._ask("txn", body, until, once=True).get("succeeded"):
                    return answer
                self._why = f"other clients keep changing {resource!r}"
            except Doubt as error:
                doubt, pending = True, pending or not error.answered
            except EtcdError as error:
                if doubt:
                    raise OutcomeUnknown(f"{resource!r}: {error}") from error
                raise

    def _body(self, row: _Row, revision: int, own: str) -> dict[str, object]:
        """Write the row, and the id of the call, if its key still has this revision."""
        key = _base64(self._key(row.resource))
        fields = {name: value for name, value in row._asdict().items() if name != "resource"}
        text = json.dumps({**fields, "id": own}, ensure_ascii=False).encode()
        return {
            "compare": [{"key": key, "target": "MOD", "mod_revision": str(revision)}],
            "success": [{"request_put": {"key": key, "value": _base64(text)}}],
        }

    def _read(self, resource: str, until: float) -> tuple[_Row | None, int, str]:
        """Give a row, its key's revision (0 for none) and the id of the call that wrote it."""
        pairs = self._ask("range", {"key": _base64(self._key(resource))}, until).get("kvs")
        if not pairs:
            return None, 0, ""
        row, writer = self._parse(pairs[0])
        return row, int(pairs[0]["mod_revision"]), writer

    def _parse(self, pair: dict[str, str]) -> tuple[_Row, str]:
        key = b64decode(pair["key"])
        try:
            fields = json.loads(b64decode(pair["value"]))
            values: list[Any] = [fields[name] for name in self._type._fields[1:]]
            resource = key[len(self._key("")) :].decode()
            return self._type._make([resource, *values]), fields["id"]
        except (ValueError, TypeError, KeyError):
            raise EtcdError(
                f"{self._tried}: key {key!r} does not contain a valid {self._name} row"
            ) from None

    def _key(self, resource: str) -> bytes:
        # No name holds U+0000, so that no location's keys are among another's.
        return f"{self._database}\0{self._name}\0{resource}".encode()


class LeaseTable(_Table[LeaseRow]):
    """A lease table in etcd, with the contract of `leases.LeaseTable`.

    The constructor reads `ETCDCTL_ENDPOINTS`, but the first call opens the connection. Use the
    object only in the thread and process that created it. Call `close` when you are done, or use
    the object as a context manager.

    The exceptions below apply to all methods. The object remains usable after an error.

    Args:
        database: The key prefix: any non-empty string without a NUL character.
        timeout: The time limit for one call, in seconds or as a `timedelta`, clamped to between 0.5
            seconds and one day. Each endpoint gets a share of it. DNS lookups can add to it.

    Raises:
        TypeError: An argument has the wrong type. Nothing has changed.
        ValueError: An argument or `ETCDCTL_ENDPOINTS` is invalid. Nothing has changed.
        RuntimeError: The object is closed, or was used in another thread or process.
        EtcdError: etcd was unavailable or rejected the request. Nothing has changed.
        OutcomeUnknown: The change may have taken effect, or may still do so. The same is true of a
            call that `KeyboardInterrupt` interrupts.

    """

    _name, _type = "lease", LeaseRow

    def claim(
        self, resource: str, owner: str, *, now: int, ttl: int, above: int = 0
    ) -> Lease | None:
        """Claim the resource until `now + ttl` with a new epoch, or return None if it is not free.

        Same contract as `leases.LeaseTable.claim`. After `OutcomeUnknown`, the lease may have been
        granted. In that case the resource stays claimed until the deadline.
        """
        check_name("resource", resource)
        check_name("owner", owner)
        check_int("above", above, 0)
        deadline = deadline_after(now, ttl)

        def decide(row: LeaseRow | None) -> tuple[Lease | None, LeaseRow | None]:
            """Grant a free resource, in a higher epoch."""
            if row is not None and (row.result is not None or row.deadline > now):
                return None, None
            epoch = max(above, row.epoch if row is not None else 0) + 1
            if epoch > LARGEST:
                raise OverflowError(f"cannot claim {resource!r}: its epoch would exceed 2**63 - 1")
            lease = Lease(resource, owner, epoch, deadline)
            return lease, LeaseRow(*lease, result=None)

        return self._change(resource, decide)

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Extend the lease to at least `now + ttl`, or return None if it is no longer held.

        Same contract as `leases.LeaseTable.renew`.
        """
        deadline = deadline_after(now, ttl)
        was_held, row = self._if_held(
            lease, now, lambda row: row._replace(deadline=max(row.deadline, deadline))
        )
        return lease._replace(deadline=row.deadline) if was_held and row is not None else None

    def complete(self, lease: Lease, result: str, *, now: int) -> bool:
        """Record the result of a held lease, and return whether that result is recorded.

        Same contract as `leases.LeaseTable.complete`. The call is idempotent, so it is safe to
        retry after `OutcomeUnknown`.
        """
        check_text("result", result)
        was_held, row = self._if_held(lease, now, lambda row: row._replace(result=result))
        recorded = row is not None and (row.owner, row.epoch, row.result)
        return was_held or recorded == (lease.owner, lease.epoch, result)

    def release(self, lease: Lease, *, now: int) -> bool:
        """Release the lease before its deadline, and return whether it was still held.

        Same contract as `leases.LeaseTable.release`.
        """
        return self._if_held(lease, now, lambda row: row._replace(deadline=0))[0]

    def advance(self, resource: str, epoch: int) -> bool:
        """Raise the resource's epoch, ending any lease, and return whether the epoch changed.

        Same contract as `leases.LeaseTable.advance`.
        """
        check_name("resource", resource)
        check_int("epoch", epoch, 1)

        def decide(row: LeaseRow | None) -> tuple[bool, LeaseRow | None]:
            """Raise a lower epoch, and end its lease."""
            if row is None:
                return True, LeaseRow(resource, "", epoch, 0, None)
            if row.epoch >= epoch or row.result is not None:
                return False, None
            return True, row._replace(epoch=epoch, deadline=0)

        return self._change(resource, decide)

    def _if_held(
        self, lease: Lease, now: int, change: Callable[[LeaseRow], LeaseRow]
    ) -> tuple[bool, LeaseRow | None]:
        """Change the row of a lease that is held; say whether it was, and what the row now is."""
        _, owner, epoch, _ = check_lease(lease, now)

        def decide(row: LeaseRow | None) -> tuple[tuple[bool, LeaseRow | None], LeaseRow | None]:
            """Change the row of a lease that is held."""
            if row is None or row.result is not None or row.deadline <= now:
                return (False, row), None
            if (row.owner, row.epoch) != (owner, epoch):
                return (False, row), None
            changed = change(row)
            return (True, changed), changed

        return self._change(lease.resource, decide)


class FencedSink(_Table[SinkRow]):
    """A fenced sink in etcd, with the contract of `leases.FencedSink`.

    A value and its key must fit in one etcd request, which is limited to 1.5 MiB by default. The
    threading rules and exceptions are those of `leasekit.etcd.LeaseTable`.

    Args:
        database: The key prefix. A sink and a lease table can use the same one.
        timeout: The time limit for one call, in seconds or as a `timedelta`. See `LeaseTable`.

    """

    _name, _type = "sink", SinkRow

    def write(self, resource: str, epoch: int, value: str, *, seq: int = 0) -> Outcome:
        """Store the value if the fence allows it, and return the outcome.

        Same contract as `leases.FencedSink.write`. It is safe to retry after `OutcomeUnknown`: the
        outcome is `"replay"` if the first call took effect and nothing has superseded it.
        """
        check_name("resource", resource)
        check_int("epoch", epoch, 1)
        check_text("value", value)
        check_int("seq", seq, 0)

        def decide(row: SinkRow | None) -> tuple[Outcome, SinkRow | None]:
            """Store what is accepted."""
            outcome = outcome_of(row, epoch, seq, value)
            written = SinkRow(resource, epoch, epoch, seq, value)
            return outcome, written if outcome == "written" else None

        return self._change(resource, decide)

    def seal(self, resource: str, epoch: int) -> Outcome:
        """Raise the fence to `epoch` without changing the value, and return the outcome.

        Same contract as `leases.FencedSink.seal`.
        """
        check_name("resource", resource)
        check_int("epoch", epoch, 1)

        def decide(row: SinkRow | None) -> tuple[Outcome, SinkRow | None]:
            """Raise a fence that is lower."""
            if row is None:
                return "sealed", SinkRow(resource, epoch, 0, 0, None)
            if epoch > row.fence:
                return "sealed", row._replace(fence=epoch)
            return "replay" if epoch == row.fence else "stale", None

        return self._change(resource, decide)


@contextmanager
def fresh() -> Iterator[tuple[str, str]]:
    """Provide two temporary key prefixes for a test, and delete their keys afterwards.

    Yields:
        Two unused prefixes that start with `leases-`: one for a lease table and one for a sink.

    Raises:
        EtcdError: etcd was unavailable or rejected the request.

    """
    run = f"leases-{secrets.token_hex(8)}"
    with LeaseTable(run) as table:
        table.get("is a server there?")
    try:
        yield f"{run}/lease", f"{run}/sink"
    finally:
        body = {"key": _base64(f"{run}/".encode()), "range_end": _base64(f"{run}0".encode())}
        with LeaseTable(run) as table:
            table._ask("deleterange", body, table._ready())


def _base64(data: bytes) -> str:
    return b64encode(data).decode()
