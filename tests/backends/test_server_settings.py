"""Test the store settings and exception types that need no server or driver."""

import os
import pickle
import sqlite3
import unittest
from datetime import timedelta
from unittest import mock

from leasekit import etcd
from leasekit.backends.retry import is_transient
from leasekit.cli.recovery.integrity import NoLeaseTables
from leasekit.errors import ServerBusy, ServerError, Unfit
from leases import LeasesError, heartbeat
from tests.support.core import DatabaseTest, FakeTime, patch_time


class EtcdSettingsTest(unittest.TestCase):
    def open(self, endpoints, **options):
        with mock.patch.dict(os.environ, ETCDCTL_ENDPOINTS=endpoints):
            return etcd.LeaseTable("jobs", **options)  # connects only at the first call

    def test_empty_list_is_refused(self):
        for value in ",", ",,", " , ", " ", "\t\r\n":
            self.assertRaisesRegex(ValueError, "ETCDCTL_ENDPOINTS lists no", self.open, value)

    def test_empty_string_means_the_default(self):
        self.assertEqual(self.open("")._endpoints, [("127.0.0.1", 2379)])

    def test_surrounding_whitespace_and_extra_commas_are_ignored(self):
        for value in "a:1,b,", " a: 1 , ,http://b ", ",a:1,\n\tb,\r\n":
            self.assertEqual(self.open(value)._endpoints, [("a", 1), ("b", 2379)])

    def test_invalid_endpoint_is_refused_without_its_password(self):
        for value in "a b", "a\nb", "[::1", "https://me:s3cret@a:1", "me:s3cret,x@a:1":
            with self.assertRaisesRegex(ValueError, "ETCDCTL_ENDPOINTS: invalid") as caught:
                self.open(value)
            self.assertNotIn("s3cret", str(caught.exception))

    def test_timeout_can_be_a_timedelta(self):
        self.assertEqual(self.open("a", timeout=timedelta(minutes=1.5))._timeout, 90)


class StoreTimedeltaTest(DatabaseTest):
    def test_busy_timeout_can_be_a_timedelta(self):
        table = self.table(timeout=timedelta(milliseconds=250))
        clock = FakeTime()
        self.connect().execute("BEGIN IMMEDIATE")
        with patch_time(clock), self.assertRaisesRegex(sqlite3.OperationalError, "locked"):
            table.advance("job", 1)
        self.assertAlmostEqual(clock.now - FakeTime().now, 0.25, delta=0.02)  # simulated time

    def test_negative_timeout_is_refused(self):
        self.assertRaisesRegex(ValueError, "timeout", self.sink, timeout=timedelta(seconds=-1))

    def test_tick_length_can_be_a_timedelta(self):
        lease = self.table().claim("job", "A", now=0, ttl=9)
        clock = mock.Mock(side_effect=[0, 9])
        tick = timedelta(milliseconds=1)
        with heartbeat(self.table, lease, ttl=9, clock=clock, tick=tick) as beat:
            self.assertTrue(beat.lost.wait(30))


class StoreExceptionTest(unittest.TestCase):
    def test_exceptions_share_a_base_and_survive_pickling(self):
        for error_type, bases in (
            (etcd.EtcdError, [OSError]),
            (NoLeaseTables, []),
            (ServerError, []),
            (ServerBusy, [ServerError]),
            (Unfit, [ServerError, ValueError]),
        ):
            error = pickle.loads(pickle.dumps(error_type("message")))
            self.assertEqual((type(error), str(error)), (error_type, "message"))
            self.assertEqual(is_transient(error), error_type is ServerBusy)
            for base in LeasesError, *bases:
                self.assertIsInstance(error, base)
