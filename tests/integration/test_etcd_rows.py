"""Test the etcd store's rows and endpoint handling on a real server."""

from __future__ import annotations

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
from tests.integration.etcd_support import (
    CLAIMED,
    EtcdTest,
    Handler,
    Reply,
    base64,
    endpoints,
    itself,
    passed,
    post,
    request_lost,
)

WORKERS, CLAIMS = 4, 25


class EndpointTest(EtcdTest):
    """Which server is asked, and for how long."""

    def test_the_next_endpoint_is_asked_when_one_refuses(self) -> None:
        with (
            closed_port() as port,
            endpoints(f"127.0.0.1:{port},http://127.0.0.1:{port},{itself()}"),
        ):
            table = self.table()
            self.assertEqual(table.claim("r", "A", now=0, ttl=10), CLAIMED)
            self.assertEqual(table.renew(CLAIMED, now=5, ttl=10), Lease("r", "A", 1, 15))

    def test_the_next_endpoint_is_asked_when_one_is_silent(self) -> None:
        with socket.create_server(("127.0.0.1", 0)) as silent:
            with endpoints(f"127.0.0.1:{silent.getsockname()[1]},{itself()}"):
                self.assertEqual(self.table(timeout=2).claim("r", "A", now=0, ttl=10), CLAIMED)

    def test_where_nobody_listens_the_error_says_what_was_tried(self) -> None:
        with closed_port() as port, endpoints(f"127.0.0.1:{port}"):
            table, began = self.table(timeout=0.6), time.monotonic()
            wrong = f"^no response within 0.6 s from 127.0.0.1:{port} "
            with self.assertRaisesRegex(OSError, wrong):
                table.get("r")
            with self.assertRaisesRegex(EtcdError, wrong):
                table.claim("r", "A", now=0, ttl=1)
            self.assertGreater(time.monotonic() - began, 1.1)  # it waits for one that restarts
            self.assertLess(time.monotonic() - began, 5)

    def test_a_server_that_trickles_is_given_up_in_time(self) -> None:
        over = threading.Event()

        def trickle(handler: Handler) -> None:
            for _ in range(50):
                if over.wait(0.1):
                    break
                handler.wfile.write(b"H")

        with self.proxy(), mock.patch.object(Handler, "do_POST", trickle):
            table, began = self.table(timeout=0.5), time.monotonic()
            with self.assertRaises(EtcdError):
                table.get("r")
            self.assertLess(time.monotonic() - began, 3)
            over.set()

    def test_an_object_works_on_after_an_error(self) -> None:
        with self.proxy(*[request_lost] * 1000) as proxy:
            table = self.table(timeout=0.5)
            self.assertRaises(OutcomeUnknown, table.claim, "r", "A", now=0, ttl=10)
            proxy.plan.clear()
            self.assertEqual(table.claim("r", "A", now=0, ttl=10), CLAIMED)

    @unittest.skipUnless(hasattr(signal, "pthread_kill"), "POSIX signals")
    def test_an_interrupted_call_leaves_no_answer_to_the_next(self) -> None:
        def interrupt(handler: Handler, body: bytes) -> Reply:
            signal.pthread_kill(threading.main_thread().ident or 0, signal.SIGINT)
            handler.server.over.wait(0.1)
            return passed(handler, body)

        self.sink().write("s", 1, "v")
        with self.proxy(interrupt):
            sink = self.sink()
            with self.assertRaises(KeyboardInterrupt):
                sink.write("r", 1, "v")
            self.assertEqual(sink.get("s"), SinkRow("s", 1, 1, 0, "v"))
            self.assertEqual(sink.write("t", 1, "v"), "written")

    def test_an_endpoint_that_is_none_is_a_value_error(self) -> None:
        for wrong in ("https://a:1", "a:b", "http://", "a:1,:2", "unix://a:1"):
            with self.subTest(wrong), endpoints(wrong):
                with self.assertRaisesRegex(ValueError, "ETCDCTL_ENDPOINTS"):
                    self.table()

    @unittest.skipUnless(hasattr(os, "fork"), "needs os.fork")
    def test_a_forked_process_is_refused_and_harms_nothing(self) -> None:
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
        with open(reader) as answer:
            self.assertIn("another process", answer.read())
        self.assertEqual(table.get("r"), LeaseRow("r", "A", 1, 10, None))

    def test_a_closed_object_and_another_thread_are_refused(self) -> None:
        table, errors = self.table(), []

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
    """Bind a port on which nobody listens, so that a connection is refused."""
    with socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        yield bound.getsockname()[1]


class RowsTest(EtcdTest):
    """Names and numbers as they are stored."""

    def test_odd_names_are_apart_and_in_the_order_of_their_bytes(self) -> None:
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

    def test_rows_are_read_page_after_page(self) -> None:
        sink = self.sink()
        names = [f"r{number:03}" for number in range(0, 502, 2)]
        for name in names:
            sink.seal(name, 1)
        with self.proxy() as proxy:
            rows = self.sink().rows()
            seen = [next(rows).resource for _ in range(150)]
            self.assertEqual(proxy.reads, 15)
            sink.seal("r001", 1)  # behind
            sink.seal("r499", 1)  # ahead, and no snapshot
            seen += [row.resource for row in islice(rows, 1000)]
        self.assertEqual(seen, sorted([*names, "r499"]))

    def test_long_values_come_in_answers_of_a_bounded_length(self) -> None:
        sink, long = self.sink(), "x" * 1_000_000
        names = [f"r{number:02}" for number in range(16)]
        for name in names:
            self.assertEqual(sink.write(name, 1, long), "written")
        with self.proxy() as proxy:
            seen = [row.resource for row in self.sink().rows() if row.value == long]
        self.assertEqual(seen, names)
        self.assertLess(proxy.longest, 15_000_000)

    def test_numbers_are_exact_to_the_largest(self) -> None:
        table, sink = self.table(), self.sink()
        lease = table.claim("r", "A", now=LARGEST - 1, ttl=1, above=LARGEST - 1)
        self.assertEqual(lease, Lease("r", "A", LARGEST, LARGEST))
        self.assertEqual(table.get("r"), LeaseRow("r", "A", LARGEST, LARGEST, None))
        self.assertEqual(sink.write("r", LARGEST, "v", seq=LARGEST), "written")
        self.assertEqual(sink.get("r"), SinkRow("r", LARGEST, LARGEST, LARGEST, "v"))
        self.assertTrue(table.release(lease, now=0))
        with self.assertRaises(OverflowError):
            table.claim("r", "B", now=0, ttl=1)
        self.assertEqual(self.stored("r")[1], 2)

    def test_locations_of_similar_names_share_nothing(self) -> None:
        here = self.places[0]
        for place in (here, here + "/", here + "/a", here + "a"):
            with LeaseTable(place) as table, FencedSink(place) as sink:
                self.assertEqual((list(table.rows()), list(sink.rows())), ([], []))
                self.assertEqual(table.claim("a/b", "A", now=0, ttl=1), Lease("a/b", "A", 1, 1))
                self.assertEqual(sink.seal("a/b", 5), "sealed")

    def test_fresh_leaves_nothing_behind(self) -> None:
        with store.fresh() as places:
            with LeaseTable(places[0]) as table, FencedSink(places[1]) as sink:
                table.claim("r", "A", now=0, ttl=1)
                sink.seal("r", 1)
                self.assertEqual(self.beginning(places[0][:-6]), 2)
        self.assertEqual(self.beginning(places[0][:-6]), 0)

    def beginning(self, prefix: str) -> int:
        body = {"key": base64(prefix), "range_end": base64(prefix + "\x7f"), "count_only": True}
        return int(json.loads(post("/v3/kv/range", json.dumps(body).encode())[1]).get("count", 0))

    def test_a_key_of_somebody_else_is_named(self) -> None:
        body = {"key": base64(f"{self.places[0]}\0lease\0r"), "value": base64("{}")}
        post("/v3/kv/put", json.dumps(body).encode())
        with self.assertRaisesRegex(EtcdError, "lease.*does not contain a valid lease row"):
            self.table().claim("r", "A", now=0, ttl=1)

    def test_errors_survive_being_pickled(self) -> None:
        error = pickle.loads(pickle.dumps(EtcdError("no answer")))
        self.assertEqual((type(error), str(error)), (EtcdError, "no answer"))


class ProtocolTest(EtcdTest):
    """take_over and reconcile, which are leases.py's own."""

    def test_a_takeover_seals_the_sink(self) -> None:
        table, sink = self.table(), self.sink()
        sink.seal("r", 5)
        lease = take_over(table, sink, "r", "A", now=0, ttl=10)
        self.assertEqual(lease, Lease("r", "A", 6, 10))
        self.assertEqual(sink.get("r"), SinkRow("r", 6, 0, 0, None))
        self.assertEqual(sink.write("r", 5, "late"), "stale")
        self.assertIsNone(take_over(table, sink, "r", "B", now=9, ttl=10))

    def test_a_takeover_whose_seal_is_unknown_gives_the_lease_back(self) -> None:
        table = self.table()
        with self.proxy(*[request_lost] * 1000):
            sink = self.sink(timeout=0.5)
            with self.assertRaises(OutcomeUnknown):
                take_over(table, sink, "r", "A", now=0, ttl=10)
        self.assertEqual(table.get("r"), LeaseRow("r", "A", 1, 0, None))

    def test_reconcile_puts_both_right(self) -> None:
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


class ContentionTest(EtcdTest):
    """Processes that want the same row at once."""

    def test_each_epoch_is_granted_once(self) -> None:
        context = multiprocessing.get_context("spawn")
        with context.Pool(WORKERS) as pool:
            arguments = [(self.places, f"w{number}") for number in range(WORKERS)]
            granted = pool.starmap_async(contend, arguments, chunksize=1).get(120)
        epochs = sorted(epoch for mine, _ in granted for epoch in mine)
        self.assertEqual(epochs, list(range(1, WORKERS * CLAIMS + 1)))
        self.assertEqual(self.stored("r")[0]["epoch"], WORKERS * CLAIMS)
        self.assertGreater(sum(refused for _, refused in granted), 0, "nobody contended")
        fences = [row.fence for row in self.sink().rows()]
        self.assertEqual(fences, [WORKERS * CLAIMS])


def contend(places: tuple[str, str], owner: str) -> tuple[list[int], int]:
    """Claim, write and release until enough was granted; count the refusals."""
    granted: list[int] = []
    refused = 0
    with LeaseTable(places[0], timeout=30) as table, FencedSink(places[1], timeout=30) as sink:
        until = time.monotonic() + 60
        while len(granted) < CLAIMS and time.monotonic() < until:
            lease = table.claim("r", owner, now=0, ttl=1)
            if lease is None:
                refused += 1
                continue
            granted.append(lease.epoch)
            if sink.write("r", lease.epoch, owner) != "written" or not table.release(lease, now=0):
                raise RuntimeError(f"{lease} was not alone")
    return granted, refused
