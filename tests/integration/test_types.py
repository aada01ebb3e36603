"""Check that mypy --strict accepts each store in take_over, heartbeat and reconcile.

The stores are imported through their aliases in examples/. This module uses no Any and no casts, so
mypy compares each class with its protocol.
"""

from __future__ import annotations

import os
import unittest
from collections.abc import Callable
from functools import partial
from unittest import mock

from leases import Lease, Leases, Sink, heartbeat, reconcile, take_over
from tests.integration import etcd_support, postgres_support

import etcd_leases  # isort: skip  # tests.integration makes these to be found
import mixed_leases  # isort: skip
import postgres_leases  # isort: skip


class TypesTest(unittest.TestCase):
    """The three functions, over each store; the machines' clocks are of no concern here."""

    def setUp(self) -> None:
        servers = (postgres_support.server(), etcd_support.server())
        for server in servers:
            named = mock.patch.dict(os.environ, server.environment)
            named.start()
            self.addCleanup(named.stop)

    def put_to_use(self, open_leases: Callable[[], Leases], leases: Leases, sink: Sink) -> None:
        lease = take_over(leases, sink, "r", "A", now=0, ttl=9)
        if lease is None:
            raise self.failureException("the first takeover was refused")
        self.assertEqual(lease, Lease("r", "A", 1, 9))
        with heartbeat(open_leases, lease, ttl=9, clock=lambda: 3) as beat:
            self.assertIs(beat.held(), True)
        self.assertEqual(reconcile(leases, sink), [])

    def test_postgres_stores_fit_the_protocols(self) -> None:
        with postgres_leases.fresh() as (place, other):
            opens = partial(postgres_leases.LeaseTable, place)
            with opens() as leases, postgres_leases.FencedSink(other) as sink:
                self.put_to_use(opens, leases, sink)

    def test_etcd_stores_fit_the_protocols(self) -> None:
        with etcd_leases.fresh() as (place, other):
            opens = partial(etcd_leases.LeaseTable, place)
            with opens() as leases, etcd_leases.FencedSink(other) as sink:
                self.put_to_use(opens, leases, sink)

    def test_mixed_stores_fit_the_protocols(self) -> None:
        with mixed_leases.fresh() as (place, other):
            opens = partial(mixed_leases.LeaseTable, place)
            with opens() as leases, mixed_leases.FencedSink(other) as sink:
                self.put_to_use(opens, leases, sink)
