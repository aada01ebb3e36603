"""A primary that was closed to writes is unavailable, and clients find the one that replaces it.

python3 -m unittest tests.integration.postgres.test_switchover
"""

import errno
import os
import socket
import subprocess
import sys
from contextlib import closing
from unittest import mock

import psycopg

import leasekit
from leasekit import JobUnfinished, Taken, add, hold, result
from leasekit.backends.urls import locate
from leasekit.errors import ServerBusy
from leasekit.postgres import FencedSink, LeaseTable
from leasekit.records.jobs.adding import add_jobs
from leasekit.records.jobs.new_jobs import JobOptions
from leasekit.records.jobs.store import JobStore
from leasekit.records.leases import grants
from tests.integration.support.failover import ClusterTestCase
from tests.support.holds import ROOT, run_empty_block
from tools import servers

WORKER = """
import sys, leasekit.queue.worker.data_loss
leasekit.queue.worker.data_loss.CHECK_SECONDS = 600  # the poll itself must notice
leasekit.work(str, forever=True, queue=sys.argv[1], db=sys.argv[2])
"""


class SwitchoverTest(ClusterTestCase):
    def test_open_and_new_connections_move_to_the_new_primary(self):
        enter = self.stack.enter_context
        writer, reader = enter(leasekit.connect()), enter(leasekit.connect())
        add("before", db=writer)
        leasekit.status(db=reader)
        behind_pooler = self.url_of(self.start_pooler(), 1)
        add(db=behind_pooler)
        table, sink = enter(LeaseTable("public")), enter(FencedSink("public"))
        with hold("running", once=True) as held:
            self.switch_over()
            held.effect("step", str)

        for name, db in ("handle", writer), ("URL", None), ("pooler", behind_pooler):
            add(name, db=db)
            self.assertRaises(JobUnfinished, result, name, db=reader)
        with hold("leader", db=self.url_of(1)):
            self.assertRaises(Taken, run_empty_block, hold("leader"))
            self.assertIsNone(table.claim("leader", "B", now=0, ttl=1))
        with sink.transaction("block", 1):
            pass
        self.assertEqual(self.ask("SELECT name FROM leases_queue"), ["before"])
        self.assertEqual(self.ask("SELECT resource FROM sink"), ["running"])
        done = "SELECT name FROM leases_effect JOIN lease ON lease.result IS NOT NULL"
        self.assertEqual((self.ask(done), self.ask(done, 1)), ([], ["running"]))

    def test_idle_workers_follow_and_report_the_new_timeline(self):
        pooler = self.start_pooler()
        urls = {"direct": self.url_of(0, 1), "pooled": self.url_of(pooler)}
        for queue, url in urls.items():
            add(f"{queue}/before", queue=queue)
            with (self.folder / queue).open("w") as log:
                command = [sys.executable, "-c", WORKER, queue, url]
                worker = self.stack.enter_context(subprocess.Popen(command, cwd=ROOT, stderr=log))
            self.stack.callback(worker.kill)
            result(f"{queue}/before", wait=20)
        self.switch_over()
        pooler.point_at(1)
        for queue in urls:
            log = self.folder / queue
            self.wait_until(log.read_text)
            add(f"{queue}/after", queue=queue)
            result(f"{queue}/after", wait=20)
            (line,) = log.read_text().splitlines()
            self.assertRegex(line, "^nothing needs doing.*timeline 1 to 2.*reconcile")


class OneServerTest(ClusterTestCase):
    def start_cluster(self):
        return self.stack.enter_context(servers.postgres())

    def test_read_only_server_answers_reports_and_nothing_else(self):
        add("job")
        leasekit.work(lambda held: 7)
        session = self.stack.enter_context(closing(locate().session(1)))
        lease = session.leases.claim("held", "A", now=2 * 10**12, ttl=1)
        self.configure("default_transaction_read_only", "on")

        self.assertRaisesRegex(
            ServerBusy, "read-only", grants.renew_unlocked, session, [lease], 10**13
        )
        self.assertRaises(ServerBusy, session.leases.get, "held")
        self.assertRaises(ServerBusy, session.read, ("SELECT 1", {}))
        self.assertEqual((result("job"), leasekit.status().counts["done"]), (7, 1))
        self.assertEqual(leasekit.history("job")[-1].event, "succeeded")
        with LeaseTable("public") as table:
            self.assertLess(table.get("held").deadline, 10**13)
            self.assertRaises(psycopg.Error, table.claim, "other", "A", now=0, ttl=1)

        self.configure("default_transaction_read_only", "off")
        self.assertEqual(session.leases.get("held").epoch, 1)

    def test_open_connection_adds_no_job_to_a_read_only_server(self):
        store = self.stack.enter_context(closing(JobStore(locate().session(1))))
        self.configure("default_transaction_read_only", "on")
        self.enterContext(mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", 0))
        self.assertRaises(
            ServerBusy, add_jobs, ["job"], JobOptions("default", 0, 0, None), (), store.session
        )
        self.assertEqual(self.ask("SELECT name FROM leases_queue"), [])

    def test_outage_of_several_hosts_has_one_short_cause_for_each(self):
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            self.ports.append(closed.getsockname()[1])
            url = self.url_of(1, 0) + "&target_session_attrs=standby"
            with self.assertRaises(ServerBusy) as caught:
                locate(url).session(1)
        refused = os.strerror(errno.ECONNREFUSED)
        causes = f"{self.ports[1]}: {refused}; 127.0.0.1:{self.ports[0]}: server is not in"
        self.assertIn(causes, str(caught.exception))
        self.assertLess(len(str(caught.exception)), 200)

    def test_read_outlasts_the_search_of_a_host_that_does_not_answer(self):
        add()
        self.configure("default_transaction_read_only", "on")
        with socket.create_server(("127.0.0.1", 0)) as silent:
            self.ports.append(silent.getsockname()[1])
            with LeaseTable("public", timeout=1, server=self.url_of(0, 1)) as table:
                self.assertIsNone(table.get("job"))

    def test_only_the_default_of_a_role_or_a_client_is_overridden(self):
        setting = "default_transaction_read_only"
        pooled = self.url_of(self.start_pooler(default_pool_size=1))
        with psycopg.connect(pooled, autocommit=True) as other_client:
            other_client.execute(f"SET {setting} = on")
        self.assertEqual(add("pooled", db=pooled), 1)
        self.assertEqual(add("client", db=f"postgresql://?options=-c{setting}%3Don"), 1)
        with psycopg.connect(autocommit=True) as admin:
            for role in "CURRENT_USER", "CURRENT_USER IN DATABASE postgres":
                admin.execute(f"ALTER ROLE {role} SET {setting} = on")
                self.assertEqual(add(role), 1)
                admin.execute(f"ALTER ROLE {role} RESET {setting}")
            admin.execute(f"ALTER DATABASE postgres SET {setting} = on")
        self.assertRaisesRegex(ServerBusy, "read-only", locate().session, 1)

    def test_database_that_the_pooler_has_disabled_is_an_outage(self):
        url = self.url_of(self.start_pooler(admin_users=os.environ["PGUSER"]))
        with psycopg.connect(url, dbname="pgbouncer", autocommit=True) as console:
            console.execute("DISABLE postgres")
            self.assertRaises(ServerBusy, locate(url).session, 1)
            console.execute("ENABLE postgres")
        self.assertEqual(add("job", db=url), 1)
