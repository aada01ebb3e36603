"""Check that mypy --strict accepts each store in take_over, heartbeat and reconcile.

This module uses no Any and no casts, so mypy compares each class with its protocol.
"""

import os
import unittest
from collections.abc import Callable
from functools import partial
from unittest import mock

import leasekit.etcd
import leasekit.mixed
import leasekit.postgres
from leases import Lease, Leases, Sink, heartbeat, reconcile, take_over
from tests.integration.etcd import support
from tests.integration.support import postgres


class TypesTest(unittest.TestCase):
    """Call the three functions on each store, with a fixed clock."""

    def setUp(self) -> None:
        servers = (postgres.server(), support.server())
        for server in servers:
            patch = mock.patch.dict(os.environ, server.environment)
            patch.start()
            self.addCleanup(patch.stop)

    def exercise(self, open_leases: Callable[[], Leases], leases: Leases, sink: Sink) -> None:
        lease = take_over(leases, sink, "r", "A", now=0, ttl=9)
        if lease is None:
            raise self.failureException("the first takeover was refused")
        self.assertEqual(lease, Lease("r", "A", 1, 9))
        with heartbeat(open_leases, lease, ttl=9, clock=lambda: 3) as beat:
            self.assertIs(beat.held(), True)
        self.assertEqual(reconcile(leases, sink), [])

    def test_postgres_stores_fit_the_protocols(self) -> None:
        with leasekit.postgres.fresh() as (lease_location, sink_location):
            open_leases = partial(leasekit.postgres.LeaseTable, lease_location)
            with open_leases() as leases, leasekit.postgres.FencedSink(sink_location) as sink:
                self.exercise(open_leases, leases, sink)

    def test_etcd_stores_fit_the_protocols(self) -> None:
        with leasekit.etcd.fresh() as (lease_location, sink_location):
            open_leases = partial(leasekit.etcd.LeaseTable, lease_location)
            with open_leases() as leases, leasekit.etcd.FencedSink(sink_location) as sink:
                self.exercise(open_leases, leases, sink)

    def test_mixed_stores_fit_the_protocols(self) -> None:
        with leasekit.mixed.fresh() as (lease_location, sink_location):
            open_leases = partial(leasekit.mixed.LeaseTable, lease_location)
            with open_leases() as leases, leasekit.mixed.FencedSink(sink_location) as sink:
                self.exercise(open_leases, leases, sink)
