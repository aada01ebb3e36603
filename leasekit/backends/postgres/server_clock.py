"""A lease table that stores deadlines by the server's clock."""

from collections.abc import Iterator
from typing import Final

from leasekit.backends.base import clock
from leasekit.backends.postgres.connection import BEGIN, COMMIT, Statement
from leasekit.backends.postgres.dialect import READ_CLOCK, render_sql
from leasekit.backends.postgres.tables import LeaseOperations
from leases import Lease, LeaseRow, check_name

JITTER_MS: Final = 100  # latency can make equal clocks appear to differ by this much
GET_LEASE: Final = render_sql("""
{frequent} SELECT resource, owner, epoch, deadline, result FROM lease WHERE resource = {resource}
""")


class ServerClockLeases(LeaseOperations):
    """Accepts and returns this machine's times, and converts them to and from the server's.

    The offset between the clocks is measured on first use. Because a table can stay open for a long
    time, it is measured again before each call that sets a deadline.
    """

    _offset_ms: int | None = None  # how far the server's clock is ahead

    def claim(
        self, resource: str, owner: str, *, now: int, ttl: int, above: int = 0
    ) -> Lease | None:
        """Claim the resource if it is free by the server's clock."""
        server_now = now + self._measure_offset()
        self.check_standbys()
        lease = super().claim(resource, owner, now=server_now, ttl=ttl, above=above)
        return self._to_local(lease) if lease else None

    def check_standbys(self) -> None:
        """Commit an empty transaction, which fails while the synchronous standbys are away.

        A claim would then be stored without a reply, and its holder would take it for a takeover.
        """
        if self._manager.available().server.has_standbys:
            self._transact(lambda: None)

    def renew(self, lease: Lease, *, now: int, ttl: int) -> Lease | None:
        """Extend the lease if it is held by the server's clock."""
        renewed = super().renew(lease, now=now + self._measure_offset(), ttl=ttl)
        return self._to_local(renewed) if renewed else None

    def complete(self, lease: Lease, result: str, *, now: int) -> bool:
        """Record the result if the lease is held by the server's clock."""
        return super().complete(lease, result, now=now + self._latest_offset())

    def release(self, lease: Lease, *, now: int) -> bool:
        """Release the lease if it is held by the server's clock."""
        return super().release(lease, now=now + self._latest_offset())

    def get(self, resource: str) -> LeaseRow | None:
        """Return the resource's row, with its deadline by this machine's clock."""
        check_name("resource", resource)
        queries: list[Statement] = [(GET_LEASE, {"resource": resource}), (COMMIT, {})]
        with self._translate_errors():
            self._check_usable()
            manager = self._manager.available()
            try:  # in one round trip, because `fence` calls this for each transaction
                (rows,) = manager.begin(BEGIN, self._timeout_seconds, queries)
            finally:
                manager.rollback()
        return self._to_local(LeaseRow(*rows[0])) if rows else None

    def rows(self) -> Iterator[LeaseRow]:
        """Iterate over all rows, with their deadlines by this machine's clock."""
        for row in super().rows():
            yield self._to_local(row)

    def _to_local[HasDeadline: (Lease, LeaseRow)](self, lease: HasDeadline) -> HasDeadline:
        if lease.deadline == 0:  # released
            return lease
        return lease._replace(deadline=max(0, lease.deadline - self._latest_offset()))

    def _latest_offset(self) -> int:
        return self._measure_offset() if self._offset_ms is None else self._offset_ms

    def _measure_offset(self) -> int:
        measured = self._transact(self._compare_clocks, commit=False)
        previous = self._offset_ms or 0
        self._offset_ms = measured if abs(measured - previous) > JITTER_MS else previous
        return self._offset_ms

    def _compare_clocks(self) -> int:
        # Read first, so that a slow query makes a lease seem to end sooner, never later.
        local_now = clock()
        ((server_now,),) = self._execute(render_sql(READ_CLOCK))
        return int(server_now) - local_now
