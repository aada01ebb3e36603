"""Test the etcd store's rows and endpoint handling on a real server."""

import json
import multiprocessing
import os
import pickle
import signal
import socket
import threading
import time
import unittest
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import islice
from unittest import mock

from leasekit import etcd as store
from leasekit.etcd import EtcdError, FencedSink, LeaseTable
from leases import LARGEST, Finding, Lease, LeaseRow, OutcomeUnknown, SinkRow, reconcile, take_over
from tests.integration.etcd.support import (
    CLAIMED,
    EtcdTestCase,
    Handler,
    Reply,
    base64,
    drop_request,
    endpoints,
    forward,
    post,
    server_endpoint,
)

WORKERS = 4
CLAIMS = 25


class EndpointTest(EtcdTestCase):
    """Endpoint failover, timeouts and connection ownership."""

    def test_refused_connection_fails_over_to_the_next_endpoint(self) -> None:
        with (
            closed_port() as port,
            endpoints(f"127.0.0.1:{port},http://127.0.0.1:{port},{server_endpoint()}"),
        ):
            table = self.table()
            self.assertEqual(table.claim("r", "A", now=0, ttl=10), CLAIMED)
            self.assertEqual(table.renew(CLAIMED, now=5, ttl=10), Lease("r", "A", 1, 15))

    def test_unresponsive_endpoint_fails_over_to_the_next(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as silent:
            with endpoints(f"127.0.0.1:{silent.getsockname()[1]},{server_endpoint()}"):
                self.assertEqual(self.table(timeout=2).claim("r", "A", now=0, ttl=10), CLAIMED)

    def test_connection_error_lists_the_endpoints(self) -> None:
        with closed_port() as port, endpoints(f"127.0.0.1:{port}"):
            table = self.table(timeout=0.6)
            start = time.monotonic()
            message = f"^no response within 0.6 s from 127.0.0.1:{port} "
            with self.assertRaisesRegex(OSError, message):
                table.get("r")
            with self.assertRaisesRegex(EtcdError, message):
                table.claim("r", "A", now=0, ttl=1)
            self.assertGreater(time.monotonic() - start, 1.1)  # retries in case of a restart
            self.assertLess(time.monotonic() - start, 5)

    def test_timeout_applies_to_a_slowly_sent_response(self) -> None:
        stopped = threading.Event()

        def trickle(handler: Handler) -> None:
            for _ in range(50):
                if stopped.wait(0.1):
                    break
                handler.wfile.write(b"H")

        with self.proxy(), mock.patch.object(Handler, "do_POST", trickle):
            table = self.table(timeout=0.5)
            start = time.monotonic()
            with self.assertRaises(EtcdError):
                table.get("r")
            self.assertLess(time.monotonic() - start, 3)
            stopped.set()

    def test_table_is_usable_after_an_error(self) -> None:
        with self.proxy(*[drop_request] * 1000) as proxy:
            table = self.table(timeout=0.5)
            self.assertRaises(OutcomeUnknown, table.claim, "r", "A", now=0, ttl=10)
            proxy.plan.clear()
            self.assertEqual(table.claim("r", "A", now=0, ttl=10), CLAIMED)

    @unittest.skipUnless(hasattr(signal, "pthread_kill"), "POSIX signals")
    def test_reply_to_an_interrupted_call_is_discarded(self) -> None:
        def interrupt(handler: Handler, body: bytes) -> Reply:
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
            handler.server.stopped.wait(0.1)
            return forward(handler, body)

        self.sink().write("s", 1, "v")
        with self.proxy(interrupt):
            sink = self.sink()
            with self.assertRaises(KeyboardInterrupt):
                sink.write("r", 1, "v")
            self.assertEqual(sink.get("s"), SinkRow("s", 1, 1, 0, "v"))
            self.assertEqual(sink.write("t", 1, "v"), "written")

    def test_invalid_endpoint_raises_value_error(self) -> None:
        for endpoint in ("https://a:1", "a:b", "http://", "a:1,:2", "unix://a:1"):
            with self.subTest(endpoint), endpoints(endpoint):
                with self.assertRaisesRegex(ValueError, "ETCDCTL_ENDPOINTS"):
                    self.table()

    @unittest.skipUnless(hasattr(os, "fork"), "needs os.fork")
    def test_use_after_fork_is_rejected_without_affecting_the_parent(self) -> None:
        table = self.table()
        table.claim("r", "A", now=0, ttl=10)
        reader, writer = os.pipe()
        pid = os.fork()
        if not pid:
            try:
                table.get("r")
            except RuntimeError as error:
                os.write(writer, str(error).encode())
            finally:
                table.close()
                os._exit(0)
        os.waitpid(pid, 0)
        os.close(writer)
        with open(reader) as pipe:
            self.assertIn("another process", pipe.read())
        self.assertEqual(table.get("r"), LeaseRow("r", "A", 1, 10, None))

    def test_use_after_close_or_from_another_thread_is_rejected(self) -> None:
        table = self.table()
        errors = []

        def use() -> None:
            try:
                table.get("r")
            except RuntimeError as error:
                errors.append(str(error))

        thread = threading.Thread(target=use)
        thread.start()
        thread.join()
        table.close()
        table.close()
        use()
        self.assertRegex(" ".join(errors), "another process or thread.*is closed")


@contextmanager
def closed_port() -> Iterator[int]:
    """Reserve a port without listening on it, so that connections are refused."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound.getsockname()[1]


class RowsTest(EtcdTestCase):
    """Storage of names, values and numbers."""

    def test_unusual_names_are_distinct_and_sorted_bytewise(self) -> None:
        names = [
            "/",
            "//",
            "a/b",
            "a",
            "a ",
            "%2F",
            "%",
            "A",
            "é",
            "e\u0301",
            "\uffff",
            "\U0001f389",
        ]
        names += ["\x01", "\x7f", "\r\n", '"', "\\", "x" * 5000]
        table, sink = self.table(), self.sink()
        for name in names:
            self.assertEqual(table.claim(name, name, now=0, ttl=1), Lease(name, name, 1, 1))
            self.assertEqual(sink.write(name, 1, name), "written")
        names.sort(key=str.encode)
        self.assertEqual([row.resource for row in table.rows()], names)
        self.assertEqual(list(sink.rows()), [SinkRow(name, 1, 1, 0, name) for name in names])
        self.assertEqual([table.get(n) for n in names], list(table.rows()))

    def test_rows_are_paginated(self) -> None:
        sink = self.sink()
        names = [f"r{number:03}" for number in range(0, 502, 2)]
        for name in names:
            sink.seal(name, 1)
        with self.proxy() as proxy:
            rows = self.sink().rows()
            seen = [next(rows).resource for _ in range(150)]
            self.assertEqual(proxy.reads, 15)
            sink.seal("r001", 1)  # before the cursor
            sink.seal("r499", 1)  # after the cursor; visible because pages share no snapshot
            seen += [row.resource for row in islice(rows, 1000)]
        self.assertEqual(seen, sorted([*names, "r499"]))

    def test_server_counts_few_keys_for_each_row(self) -> None:
        def request(*arguments):
            reply = real_request(*arguments)
            counts.append(int(reply.get("count", 0)))
            return reply

        sink, counts = self.sink(), []
        names = sorted(f"é/{number}" for number in range(400))
        for name in names:
            sink.seal(name, 1)
        real_request = sink._request
        with mock.patch.object(sink, "_request", request):
            with mock.patch("leasekit.backends.etcd.store.LARGE_RANGE_ROWS", 20):
                self.assertEqual([row.resource for row in sink.rows()], names)
        self.assertLess(sum(counts), 13 * len(names))  # one range would count 20 for each

    def test_response_size_is_bounded_for_large_values(self) -> None:
        sink, large_value = self.sink(), "x" * 1_000_000
        names = [f"r{number:02}" for number in range(16)]
        for name in names:
            self.assertEqual(sink.write(name, 1, large_value), "written")
        with self.proxy() as proxy:
            seen = [row.resource for row in self.sink().rows() if row.value == large_value]
        self.assertEqual(seen, names)
        self.assertLess(proxy.max_reply_bytes, 15_000_000)

    def test_largest_integer_is_stored_exactly(self) -> None:
        table, sink = self.table(), self.sink()
        lease = table.claim("r", "A", now=LARGEST - 1, ttl=1, above=LARGEST - 1)
        self.assertEqual(lease, Lease("r", "A", LARGEST, LARGEST))
        self.assertEqual(table.get("r"), LeaseRow("r", "A", LARGEST, LARGEST, None))
        self.assertEqual(sink.write("r", LARGEST, "v", seq=LARGEST), "written")
        self.assertEqual(sink.get("r"), SinkRow("r", LARGEST, LARGEST, LARGEST, "v"))
        self.assertTrue(table.release(lease, now=0))
        with self.assertRaises(OverflowError):
            table.claim("r", "B", now=0, ttl=1)
        self.assertEqual(self.read_key("r")[1], 2)

    def test_locations_with_a_common_prefix_are_isolated(self) -> None:
        base = self.locations[0]
        for location in (base, base + "/", base + "/a", base + "a"):
            with LeaseTable(location) as table, FencedSink(location) as sink:
                self.assertEqual((list(table.rows()), list(sink.rows())), ([], []))
                self.assertEqual(table.claim("a/b", "A", now=0, ttl=1), Lease("a/b", "A", 1, 1))
                self.assertEqual(sink.seal("a/b", 5), "sealed")

    def test_fresh_deletes_its_keys(self) -> None:
        with store.fresh() as locations:
            with LeaseTable(locations[0]) as table, FencedSink(locations[1]) as sink:
                table.claim("r", "A", now=0, ttl=1)
                sink.seal("r", 1)
                self.assertEqual(self.count_keys(locations[0][:-6]), 2)
        self.assertEqual(self.count_keys(locations[0][:-6]), 0)

    def count_keys(self, prefix: str) -> int:
        body = {"key": base64(prefix), "range_end": base64(prefix + "\x7f"), "count_only": True}
        return int(json.loads(post("/v3/kv/range", json.dumps(body).encode())[1]).get("count", 0))

    def test_invalid_row_is_reported_with_its_key(self) -> None:
        body = {"key": base64(f"{self.locations[0]}\0lease\0r"), "value": base64("{}")}
        post("/v3/kv/put", json.dumps(body).encode())
        with self.assertRaisesRegex(EtcdError, "lease.*does not contain a valid lease row"):
            self.table().claim("r", "A", now=0, ttl=1)

    def test_errors_survive_being_pickled(self) -> None:
        error = pickle.loads(pickle.dumps(EtcdError("no answer")))
        self.assertEqual((type(error), str(error)), (EtcdError, "no answer"))


class ProtocolTest(EtcdTestCase):
    """`take_over` and `reconcile` from leases.py, on etcd."""

    def test_takeover_seals_the_sink(self) -> None:
        table, sink = self.table(), self.sink()
        sink.seal("r", 5)
        lease = take_over(table, sink, "r", "A", now=0, ttl=10)
        self.assertEqual(lease, Lease("r", "A", 6, 10))
        self.assertEqual(sink.get("r"), SinkRow("r", 6, 0, 0, None))
        self.assertEqual(sink.write("r", 5, "late"), "stale")
        self.assertFalse(sink.seal("r", 5))
        self.assertIsNone(take_over(table, sink, "r", "B", now=9, ttl=10))

    def test_takeover_releases_the_lease_if_the_seal_outcome_is_unknown(self) -> None:
        table = self.table()
        with self.proxy(*[drop_request] * 1000):
            sink = self.sink(timeout=0.5)
            with self.assertRaises(OutcomeUnknown):
                take_over(table, sink, "r", "A", now=0, ttl=10)
        self.assertEqual(table.get("r"), LeaseRow("r", "A", 1, 0, None))

    def test_reconcile_repairs_leases_and_fences(self) -> None:
        table, sink = self.table(), self.sink()
        table.claim("behind", "A", now=0, ttl=10)
        sink.seal("behind", 4)
        table.claim("ahead", "A", now=0, ttl=10, above=8)
        sink.write("ahead", 2, "v")
        self.assertEqual(
            reconcile(table, sink, margin=10),
            [Finding("ahead", "fence", 2, 19), Finding("behind", "lease", 1, 14)],
        )
        self.assertEqual(table.get("behind"), LeaseRow("behind", "A", 14, 0, None))
        self.assertEqual(sink.get("ahead"), SinkRow("ahead", 19, 2, 0, "v"))


class ContentionTest(EtcdTestCase):
    """Processes that compete for one row."""

    def test_each_epoch_is_granted_once(self) -> None:
        context = multiprocessing.get_context("spawn")
        with context.Pool(WORKERS) as pool:
            arguments = [(self.locations, f"w{number}") for number in range(WORKERS)]
            granted = pool.starmap_async(contend, arguments, chunksize=1).get(120)
        epochs = sorted(epoch for worker_epochs, _ in granted for epoch in worker_epochs)
        self.assertEqual(epochs, list(range(1, WORKERS * CLAIMS + 1)))
        self.assertEqual(self.read_key("r")[0]["epoch"], WORKERS * CLAIMS)
        self.assertGreater(sum(refused for _, refused in granted), 0, "no contention occurred")
        fences = [row.fence for row in self.sink().rows()]
        self.assertEqual(fences, [WORKERS * CLAIMS])


def contend(locations: tuple[str, str], owner: str) -> tuple[list[int], int]:
    """Claim, write and release CLAIMS times. Return the epochs and the number of refusals."""
    granted: list[int] = []
    refused = 0
    with (
        LeaseTable(locations[0], timeout=30) as table,
        FencedSink(locations[1], timeout=30) as sink,
    ):
        deadline = time.monotonic() + 60
        while len(granted) < CLAIMS and time.monotonic() < deadline:
            lease = table.claim("r", owner, now=0, ttl=1)
            if lease is None:
                refused += 1
                continue
            granted.append(lease.epoch)
            if sink.write("r", lease.epoch, owner) != "written" or not table.release(lease, now=0):
                raise RuntimeError(f"{lease} was not exclusive")
    return granted, refused
