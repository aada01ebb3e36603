"""The public lease table and fenced sink on etcd."""

import json
import secrets
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from leasekit.backends.etcd.client import Client, Doubt, EtcdError
from leases import (
    STALE,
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
    next_epoch,
    outcome_of,
    raise_if_interrupt,
)

PAGE_ROWS: Final = 10  # etcd limits a response only by row count, and one value can be 1.5 MiB
LARGE_RANGE_ROWS: Final = 200


class _EtcdTable[RowT: (LeaseRow, SinkRow)](Client):
    """Stores each row under one key, and updates it by compare-and-swap."""

    _table_name: str
    _row_type: type[RowT]

    def get(self, resource: str) -> RowT | None:
        """Return the resource's row, or None if it has none, as `get` in `leases` does."""
        check_name("resource", resource)
        row, _revision, _write_id = self._read(resource, self._start_call())
        return row

    def rows(self) -> Iterator[RowT]:
        """Iterate over all rows, ordered by resource.

        Same contract as `rows` in `leases`. Rows are fetched 10 at a time, so the result is not a
        snapshot. `timeout` applies to each fetch.
        """
        # etcd counts every key of a range, even beyond the limit. Each request therefore covers
        # only a prefix of `start`, which grows while its range is large, and shrinks after its end.
        start = self._key("")
        prefix_length = min_length = len(start)
        while prefix_length >= min_length:
            end = start[: prefix_length - 1] + bytes([start[prefix_length - 1] + 1])
            body = {"key": _base64(start), "range_end": _base64(end), "limit": PAGE_ROWS}
            reply = self._request("range", body, self._start_call())
            for pair in reply.get("kvs", ()):
                row, _write_id = self._parse(pair)
                yield row
                self._start_call()  # the caller may have closed the table
            if reply.get("more"):
                start = b64decode(reply["kvs"][-1]["key"]) + b"\0"
                if int(reply["count"]) > LARGE_RANGE_ROWS:
                    prefix_length += 1
            else:
                start = end
                prefix_length -= 1

    def _update[Result](
        self, resource: str, decide: Callable[[RowT | None], tuple[Result, RowT | None]]
    ) -> Result:
        """Read a row and replace it, starting again if another client changes it in between.

        `decide` receives the row, and returns the call's result and the row to write, if any.

        After a write fails without a definite outcome, the next read resolves it. If the row has
        this call's write ID, the write took effect. If the row is unchanged, the same request is
        safe to send again, because only one copy can match the revision.
        """
        deadline = self._start_call()
        write_id = secrets.token_hex(16)
        in_doubt = False  # a write was sent, and its outcome is unknown
        in_flight = False  # that write can still take effect later
        while True:
            try:
                row, revision, last_write_id = self._read(resource, deadline)
                if not in_doubt and last_write_id != write_id:
                    result, new_row = decide(row)
                    if new_row is None:
                        return result
                    expected_revision = revision
                    body = self._swap_request(new_row, revision, write_id)
                elif last_write_id == write_id:
                    return result
                elif revision != expected_revision:
                    raise OutcomeUnknown(
                        f"{resource!r} was changed by another client before this write "
                        f"could be confirmed ({self._last_failure})"
                    )
                elif not in_flight:
                    in_doubt = False  # etcd has finished with the write, and did not apply it
                    raise EtcdError(f"{self._endpoint_names}: {self._last_failure}")
                if self._request("txn", body, deadline, send_once=True).get("succeeded"):
                    return result
                self._last_failure = f"other clients keep changing {resource!r}"
            except Doubt as error:
                in_doubt = True
                if not error.answered:
                    in_flight = True
            except EtcdError as error:
                if in_doubt:
                    raise OutcomeUnknown(f"{resource!r}: {error}") from error
                raise

    def _swap_request(self, row: RowT, revision: int, write_id: str) -> dict[str, object]:
        """Return a request that stores `row` and `write_id` if the key still has `revision`."""
        key = _base64(self._key(row.resource))
        fields = {name: value for name, value in row._asdict().items() if name != "resource"}
        text = json.dumps({**fields, "id": write_id}, ensure_ascii=False).encode()
        return {
            "compare": [{"key": key, "target": "MOD", "mod_revision": str(revision)}],
            "success": [{"request_put": {"key": key, "value": _base64(text)}}],
        }

    def _read(self, resource: str, deadline: float) -> tuple[RowT | None, int, str]:
        """Return a row, its key's revision (0 if it is missing) and the ID of its last write."""
        pairs = self._request("range", {"key": _base64(self._key(resource))}, deadline).get("kvs")
        if not pairs:
            return None, 0, ""
        row, write_id = self._parse(pairs[0])
        return row, int(pairs[0]["mod_revision"]), write_id

    def _parse(self, pair: dict[str, str]) -> tuple[RowT, str]:
        key = b64decode(pair["key"])
        try:
            fields = json.loads(b64decode(pair["value"]))
            fields["resource"] = key.removeprefix(self._key("")).decode()
            row = self._row_type._make(fields[name] for name in self._row_type._fields)
            return row, fields["id"]
        except (ValueError, TypeError, KeyError) as error:
            raise_if_interrupt(error)
            raise EtcdError(
                f"{self._endpoint_names}: key {key!r} does not contain "
                f"a valid {self._table_name} row"
            ) from None

    def _key(self, resource: str) -> bytes:
        # Names cannot contain NUL, so the key ranges of different tables never overlap.
        return f"{self._prefix}\0{self._table_name}\0{resource}".encode()


class LeaseTable(_EtcdTable[LeaseRow]):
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

    _table_name = "lease"
    _row_type = LeaseRow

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
            if row is not None and (row.result is not None or row.deadline > now):
                return None, None
            epoch = next_epoch(resource, row.epoch if row is not None else 0, above)
            lease = Lease(resource, owner, epoch, deadline)
            return lease, LeaseRow(*lease, result=None)

        return self._update(resource, decide)

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Extend the lease to at least `now + ttl`, or return None if it is no longer held.

        Same contract as `leases.LeaseTable.renew`.
        """
        deadline = deadline_after(now, ttl)
        was_held, row = self._update_if_held(
            lease, now, lambda row: row._replace(deadline=max(row.deadline, deadline))
        )
        return lease._replace(deadline=row.deadline) if was_held and row is not None else None

    def complete(self, lease: Lease, result: str, *, now: int) -> bool:
        """Record the result of a held lease, and return whether that result is recorded.

        Same contract as `leases.LeaseTable.complete`. The call is idempotent, so it is safe to
        retry after `OutcomeUnknown`.
        """
        check_text("result", result)
        was_held, row = self._update_if_held(lease, now, lambda row: row._replace(result=result))
        if was_held:
            return True
        if row is None:
            return False
        return (row.owner, row.epoch, row.result) == (lease.owner, lease.epoch, result)

    def release(self, lease: Lease, *, now: int) -> bool:
        """Release the lease before its deadline, and return whether it was still held.

        Same contract as `leases.LeaseTable.release`.
        """
        was_held, _row = self._update_if_held(lease, now, lambda row: row._replace(deadline=0))
        return was_held

    def advance(self, resource: str, epoch: int) -> bool:
        """Raise the resource's epoch, ending any lease, and return whether the epoch changed.

        Same contract as `leases.LeaseTable.advance`.
        """
        check_name("resource", resource)
        check_int("epoch", epoch, 1)

        def decide(row: LeaseRow | None) -> tuple[bool, LeaseRow | None]:
            if row is None:
                return True, LeaseRow(resource, owner="", epoch=epoch, deadline=0, result=None)
            if row.epoch >= epoch or row.result is not None:
                return False, None
            return True, row._replace(epoch=epoch, deadline=0)

        return self._update(resource, decide)

    def _update_if_held(
        self, lease: Lease, now: int, change: Callable[[LeaseRow], LeaseRow]
    ) -> tuple[bool, LeaseRow | None]:
        """Apply `change` if the lease is held. Return whether it was, and the resulting row."""
        check_lease(lease, now)

        def decide(row: LeaseRow | None) -> tuple[tuple[bool, LeaseRow | None], LeaseRow | None]:
            if row is None or row.result is not None or row.deadline <= now:
                return (False, row), None
            if (row.owner, row.epoch) != (lease.owner, lease.epoch):
                return (False, row), None
            changed = change(row)
            return (True, changed), changed

        return self._update(lease.resource, decide)


class FencedSink(_EtcdTable[SinkRow]):
    """A fenced sink in etcd, with the contract of `leases.FencedSink`.

    A value and its key must fit in one etcd request, which is limited to 1.5 MiB by default. The
    threading rules and exceptions are those of `leasekit.etcd.LeaseTable`.

    Args:
        database: The key prefix. A sink and a lease table can use the same one.
        timeout: The time limit for one call, in seconds or as a `timedelta`. See `LeaseTable`.
    """

    _table_name = "sink"
    _row_type = SinkRow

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
            outcome = outcome_of(row, epoch, seq, value)
            written = SinkRow(resource, epoch, epoch, seq, value)
            return outcome, written if outcome == "written" else None

        return self._update(resource, decide)

    def seal(self, resource: str, epoch: int) -> Outcome:
        """Raise the fence to `epoch` without changing the value, and return the outcome.

        Same contract as `leases.FencedSink.seal`.
        """
        check_name("resource", resource)
        check_int("epoch", epoch, 1)

        def decide(row: SinkRow | None) -> tuple[Outcome, SinkRow | None]:
            if row is None:
                return "sealed", SinkRow(resource, fence=epoch, epoch=0, seq=0, value=None)
            if epoch > row.fence:
                return "sealed", row._replace(fence=epoch)
            return "replay" if epoch == row.fence else STALE, None

        return self._update(resource, decide)


@contextmanager
def fresh() -> Iterator[tuple[str, str]]:
    """Provide two temporary key prefixes for a test, and delete their keys afterwards.

    Yields:
        Two unused prefixes that start with `leases-`: one for a lease table and one for a sink.

    Raises:
        EtcdError: etcd was unavailable or rejected the request.
    """
    prefix = f"leases-{secrets.token_hex(8)}"
    with LeaseTable(prefix) as table:
        table.get("probe")  # fail early if etcd is unavailable
    try:
        yield f"{prefix}/lease", f"{prefix}/sink"
    finally:
        # "0" is the character after "/".
        body = {"key": _base64(f"{prefix}/".encode()), "range_end": _base64(f"{prefix}0".encode())}
        with LeaseTable(prefix) as table:
            table._request("deleterange", body, table._start_call())


def _base64(data: bytes) -> str:
    return b64encode(data).decode()
