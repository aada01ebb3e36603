"""Fill etcd to its quota, and recover with the commands in docs/guides/other-stores.md."""

import os
import subprocess
import unittest
from itertools import count
from typing import Any
from unittest import mock

from leasekit.etcd import EtcdError, FencedSink, LeaseTable
from leases import Lease
from tests.integration import GUIDES
from tools import servers

FULL = "database space exceeded"
QUOTA = "--quota-backend-bytes=4000000"
LARGE_VALUE = "x" * 200_000


class QuotaTest(unittest.TestCase):
    """A cluster with a 4 MB quota."""

    def recovery_commands(self) -> str:
        """Return the etcdctl commands from the guide."""
        lines = (GUIDES / "other-stores.md").read_text(encoding="utf-8").splitlines()
        return "\n".join(line for line in lines if line.startswith("etcdctl "))

    def test_documented_commands_recover_a_full_database(self) -> None:
        with (
            servers.etcd(3, QUOTA) as server,
            mock.patch.dict(os.environ, server.environment),
            LeaseTable("jobs") as leases,
            FencedSink("jobs") as sink,
        ):
            held: Any = leases.claim("held", "A", now=0, ttl=9)
            done: Any = leases.claim("done", "A", now=0, ttl=9)
            self.assertTrue(leases.complete(done, "well", now=1))
            with self.assertRaisesRegex(EtcdError, FULL):
                for epoch in count(1):
                    sink.write("long", epoch, f"{epoch} {LARGE_VALUE}")
            rows_before = [*leases.rows()], [*sink.rows()]
            self.assertEqual(rows_before[1][0].value, f"{epoch - 1} {LARGE_VALUE}")
            self.assertRaisesRegex(EtcdError, FULL, leases.renew, held, now=1, ttl=99)
            self.assertIsNone(leases.claim("held", "B", now=1, ttl=9))  # a refused claim only reads

            subprocess.run(["sh", "-ec", self.recovery_commands()], check=True, timeout=60)
            self.assertEqual(([*leases.rows()], [*sink.rows()]), rows_before)
            self.assertEqual(leases.renew(held, now=1, ttl=99), Lease("held", "A", 1, 100))
            self.assertEqual(sink.write("long", epoch, "short"), "written")
