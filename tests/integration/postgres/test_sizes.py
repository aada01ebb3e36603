"""Test large payloads on a slow link, long lists of names, and a server that wakes up slowly."""

import os
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from unittest import mock

import psycopg

from leasekit import JobConflict, add, forget, history, hold, result, status, work
from leasekit.backends.postgres import bulk
from leasekit.backends.postgres.driver import connect
from leasekit.backends.postgres.timeouts import CONNECT_TIMEOUT_SECONDS
from leasekit.errors import ServerError
from tests.integration.support.backend import PostgresMixin
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase


@contextmanager
def slow_link(*, bytes_per_second=10**9, connect_seconds=0):
    """Send the block's connections through a proxy with small buffers."""
    address = os.environ["PGHOST"], int(os.environ["PGPORT"])
    is_closed = threading.Event()

    def forward(source, target):
        with suppress(OSError):
            while data := source.recv(16384):
                time.sleep(len(data) / bytes_per_second)
                target.sendall(data)
        with suppress(OSError):
            target.shutdown(socket.SHUT_RDWR)

    def serve(client):
        if is_closed.wait(connect_seconds):
            client.close()
            return
        with client, socket.create_connection(address) as upstream:
            for each in client, upstream:
                each.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            replies = threading.Thread(target=forward, args=(upstream, client), daemon=True)
            replies.start()
            forward(client, upstream)
            replies.join()

    def accept():
        with suppress(OSError):
            while True:
                threading.Thread(target=serve, args=listener.accept()[:1], daemon=True).start()

    with socket.create_server(("127.0.0.1", 0)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        with mock.patch.dict(os.environ, PGPORT=str(listener.getsockname()[1])):
            try:
                yield
            finally:
                is_closed.set()


class SlowLinkTest(PostgresMixin, HoldTestCase):
    def run_jobs(self, count, bytes_per_second):
        """Each job returns its payload of 1 MB. No call may fail, even once."""
        names, payload = [f"job/{number}" for number in range(count)], "x" * 1_000_000
        add(*names, payload=payload)
        with (
            slow_link(bytes_per_second=bytes_per_second),
            mock.patch("leasekit.backends.postgres.errors.to_server_error", AssertionError),
            mock.patch("leasekit.queue.worker.loop.MAX_OUTAGE_SECONDS", 0),
        ):
            self.assertEqual(work(lambda held: held.payload, concurrency=16, attempts=1), [])
            self.assertEqual(result(names[0]), payload)
        self.assertEqual([event.event for event in history()].count("started"), count)
        self.assertEqual(status().counts["done"], count)

    def test_batch_of_large_jobs(self):
        self.run_jobs(16, 5_000_000)

    def test_one_value_that_takes_longer_than_the_timeouts(self):
        self.run_jobs(1, 350_000)


class ConnectTimeoutTest(PostgresMixin, HoldTestCase):
    def test_worker_waits_for_a_server_to_wake_up(self):
        add("job")
        with (
            slow_link(connect_seconds=3),
            mock.patch("leasekit.queue.worker.loop.MAX_OUTAGE_SECONDS", 0),
        ):
            self.assertEqual(work(lambda held: None), [])
        self.assertEqual(status().counts["done"], 1)

    def test_users_timeout_wins(self):
        with slow_link(connect_seconds=3), mock.patch.dict(os.environ, PGCONNECT_TIMEOUT="2"):
            with mock.patch("leasekit.backends.retry.BUSY_TIMEOUT_SECONDS", 0):
                self.assertRaisesRegex(ServerError, "timeout", add, "job")

    def test_hold_notices_a_loss_without_waiting_for_a_slow_connection(self):
        with suppress(ServerError), hold("job", ttl=2) as held:
            with slow_link(connect_seconds=TIMEOUT_SECONDS):  # for the renewal thread
                self.assertTrue(held.lost.wait(CONNECT_TIMEOUT_SECONDS - 1))

    def socket_options(self, conninfo):
        with (
            closing(connect(conninfo, 15)) as connection,
            socket.socket(fileno=os.dup(connection.fileno())) as sock,
        ):
            options = socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL, socket.TCP_USER_TIMEOUT
            return [sock.getsockopt(socket.IPPROTO_TCP, option) for option in options]

    def test_users_keepalive_settings_win(self):
        services = self.folder / "services"
        services.write_text("[app]\nconnect_timeout=90\n")
        with mock.patch.dict(os.environ, PGSERVICEFILE=str(services)):
            for conninfo, expected in (
                ("", [5, 1, 15_000]),
                ("keepalives_idle=70 keepalives_interval=9", [70, 9, 0]),
                ("tcp_user_timeout=1234", [5, 1, 1234]),
                ("service=app", [30, 1, 90_000]),
            ):
                self.assertEqual(self.socket_options(conninfo), expected, conninfo)


class LongListTest(PostgresMixin, HoldTestCase):
    names = tuple(f"job/{number}" for number in range(2 * bulk.MAX_PIECE_NAMES + 1, 0, -1))

    def test_list_keeps_its_order_and_is_added_whole_or_not_at_all(self):
        add(self.names[-1], payload="other")
        self.assertRaises(JobConflict, add, *self.names)
        self.assertEqual(status().counts["waiting"], 1)
        self.assertEqual(add(*self.names, payload="other"), len(self.names) - 1)
        self.assertEqual([job.name for job in status().jobs[1:]], list(self.names[:-1]))

    def test_forget_reports_every_piece(self):
        add("job")
        self.query(
            "INSERT INTO lease SELECT i::text, 'A', 1, 2e12, 'done' "
            f"FROM generate_series(1, {len(self.names)}) AS i RETURNING 1"
        )
        with self.assertLogs("leasekit", "INFO") as logs:
            forget(before=0)
        self.assertEqual(len(logs.records), len(self.names))
        self.assertEqual(self.query("SELECT 1 FROM lease WHERE result IS NOT NULL"), [])

    def test_each_piece_has_its_own_timeout_and_other_adds_do_not_wait(self):
        add("first")
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            connection.execute("""
                CREATE FUNCTION slow() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
                    IF NEW.name LIKE 'job/%000' THEN PERFORM pg_sleep(0.6); END IF; RETURN NEW;
                END $$;
                CREATE TRIGGER slow BEFORE INSERT ON leases_queue
                FOR EACH ROW EXECUTE FUNCTION slow()
            """)
        with ThreadPoolExecutor(1) as pool:
            adding = pool.submit(add, *self.names)
            is_sleeping = "SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"
            self.wait_until(lambda: self.query(is_sleeping))
            self.assertEqual((add("one"), add("two", "three")), (1, 2))
            self.assertEqual(status().counts["waiting"], 4)
            self.assertEqual(adding.result(TIMEOUT_SECONDS), len(self.names))
