"""Test how the etcd store handles lost responses and error responses."""

from __future__ import annotations

import json
import time
from collections.abc import Callable
from typing import Any
from unittest import mock

from leasekit.etcd import EtcdError
from leases import Lease, LeaseRow, OutcomeUnknown
from tests.integration.etcd_support import (
    CLAIMED,
    A,
    B,
    EtcdTest,
    Handler,
    Proxy,
    Step,
    after,
    answered,
    before,
    kept,
    kept_comes_first,
    post,
    reply_cut,
    reply_lost,
    request_lost,
    sent_twice,
    silence,
)


class LostReplyTest(EtcdTest):
    """A transaction whose answer never comes."""

    def claim(self, *plan: Step, timeout: float = 5.0) -> tuple[Proxy, Lease | None]:
        with self.proxy(*plan) as proxy:
            return proxy, self.table(timeout=timeout).claim("r", "A", now=0, ttl=10)

    def assert_same(self, proxy: Proxy, times: int) -> None:
        """All requests were one and the same: one id, one comparison."""
        self.assertEqual(len(proxy.txns), times)
        self.assertEqual(len(set(proxy.txns)), 1)

    def test_a_call_is_one_read_and_one_transaction(self) -> None:
        proxy, lease = self.claim()
        self.assertEqual((lease, proxy.reads, len(proxy.txns)), (CLAIMED, 1, 1))
        with self.proxy() as proxy:
            self.assertIsNone(self.table().claim("r", "B", now=0, ttl=1))
            self.assertEqual(self.sink().seal("r", 3), "sealed")
            self.assertEqual(self.sink().write("r", 2, "late"), "stale")
        self.assertEqual((proxy.reads, len(proxy.txns)), (3, 1))
        self.assertEqual(self.stored("r"), (A, 1))

    def test_its_own_id_says_that_it_took_effect(self) -> None:
        for step in (reply_lost, reply_cut):
            with self.subTest(step.__name__):
                self.setUp()
                proxy, lease = self.claim(step)
                self.assertEqual(lease, CLAIMED)
                self.assert_same(proxy, 1)
                self.assertEqual(self.stored("r"), (A, 1))

    def test_a_server_that_falls_silent_is_asked_again(self) -> None:
        proxy, lease = self.claim(silence, timeout=2)
        self.assertEqual(lease, CLAIMED)
        self.assert_same(proxy, 1)
        self.assertEqual(self.stored("r"), (A, 1))

    def test_a_lost_request_is_sent_again_with_its_id(self) -> None:
        proxy, lease = self.claim(request_lost, request_lost)
        self.assertEqual(lease, CLAIMED)
        self.assert_same(proxy, 3)
        self.assertEqual(self.stored("r"), (A, 1))

    def test_the_sink_answers_its_own_write_with_written(self) -> None:
        for resource, step in (("a", reply_lost), ("b", request_lost)):
            with self.proxy(step):
                self.assertEqual(self.sink().write(resource, 7, "v", seq=2), "written")
            row = {"fence": 7, "epoch": 7, "seq": 2, "value": "v"}
            self.assertEqual(self.stored(resource, 1), (row, 1))

    def test_another_change_before_it_leaves_the_outcome_unknown(self) -> None:
        with self.assertRaisesRegex(OutcomeUnknown, "'r' was changed by another client"):
            self.claim(before(self.other_claims))
        self.assertEqual(self.stored("r"), (B, 1))

    def test_another_change_after_it_leaves_the_outcome_unknown(self) -> None:
        with self.assertRaisesRegex(OutcomeUnknown, "'r' was changed by another client"):
            self.claim(after(self.other_claims))
        self.assertEqual(self.stored("r"), ({**B, "epoch": 2}, 2))

    def test_another_change_before_the_retry_is_found_out(self) -> None:
        with self.assertRaises(OutcomeUnknown):
            self.claim(request_lost, before(self.other_claims))
        self.assertEqual(self.stored("r"), (B, 1))

    def test_a_retry_that_overtakes_leaves_the_first_without_effect(self) -> None:
        proxy, lease = self.claim(kept)
        self.assertEqual(lease, CLAIMED)
        self.assert_same(proxy, 2)
        _, late = post("/v3/kv/txn", proxy.kept.pop())
        self.assertNotIn("succeeded", json.loads(late))
        self.assertEqual(self.stored("r"), (A, 1))

    def test_a_first_that_comes_before_its_retry_is_its_own(self) -> None:
        proxy, lease = self.claim(kept, kept_comes_first)
        self.assertEqual(lease, CLAIMED)
        self.assert_same(proxy, 2)
        self.assertEqual(self.stored("r"), (A, 1))

    def test_a_request_that_was_doubled_on_the_way_is_its_own(self) -> None:
        proxy, lease = self.claim(sent_twice)
        self.assertEqual((lease, len(proxy.txns)), (CLAIMED, 1))
        self.assertEqual(self.stored("r"), (A, 1))

    def test_when_its_time_is_up_it_may_still_take_effect(self) -> None:
        with self.proxy(kept, *[request_lost] * 1000) as proxy:
            table, began = self.table(timeout=0.5), time.monotonic()
            with self.assertRaisesRegex(OutcomeUnknown, "no response within 0.5 s"):
                table.claim("r", "A", now=0, ttl=10)
            self.assertLess(time.monotonic() - began, 2)
            self.assertEqual(self.stored("r"), ({}, 0))
            post("/v3/kv/txn", proxy.kept.pop())
            self.assertEqual(table.get("r"), LeaseRow("r", "A", 1, 10, None))

    def test_a_lost_read_is_simply_made_again(self) -> None:
        self.table().claim("r", "A", now=0, ttl=10)
        with self.proxy() as proxy:
            table = self.table()
            with mock.patch.object(Handler, "do_POST", once(Handler.do_POST)):
                self.assertEqual(table.get("r"), LeaseRow("r", "A", 1, 10, None))
            self.assertEqual(proxy.reads, 1)


def once(then: Callable[[Handler], None]) -> Callable[[Handler], None]:
    """Drop the first request."""
    rest = iter([False])

    def do_post(handler: Handler) -> None:
        if next(rest, True):
            then(handler)
        else:
            handler.close_connection = True

    return do_post


class ErrorAnswerTest(EtcdTest):
    """What the gateway answers, and what that says about the row."""

    def claim(self, step: Step, **options: Any) -> Any:
        with self.proxy(step):
            return self.table(**options).claim("r", "A", now=0, ttl=10)

    def test_an_unsettled_answer_is_asked_about_again(self) -> None:
        for status, code, message in (
            (503, 14, "etcdserver: request timed out"),
            (503, 14, "etcdserver: leader changed"),
            (500, 2, "context deadline exceeded"),
        ):
            for applied in (True, False):
                with self.subTest(message, applied=applied):
                    self.setUp()
                    lease = self.claim(answered(status, code, message, applied))
                    self.assertEqual((lease, self.stored("r")), (CLAIMED, (A, 1)))

    def test_a_plain_refusal_changes_nothing(self) -> None:
        for code in (3, 7, 12, 16):
            with self.subTest(code), self.assertRaisesRegex(EtcdError, "127.0.0.1:.*: too large"):
                self.claim(answered(400, code, "too large", False))
            self.assertEqual(self.stored("r"), ({}, 0))

    def test_a_full_database_has_applied_the_write_or_not(self) -> None:
        full = "etcdserver: mvcc: database space exceeded"
        with self.assertRaisesRegex(EtcdError, full):
            self.claim(answered(503, 8, full, False))
        self.assertEqual(self.stored("r"), ({}, 0))
        self.assertEqual(self.claim(answered(503, 8, full, True)), CLAIMED)
        self.assertEqual(self.stored("r"), (A, 1))

    def test_a_refusal_after_a_lost_request_is_unknown(self) -> None:
        refusal = answered(400, 3, "too large", False)
        with self.proxy(kept, refusal) as proxy, self.assertRaises(OutcomeUnknown):
            self.table().claim("r", "A", now=0, ttl=10)
        post("/v3/kv/txn", proxy.kept.pop())
        self.assertEqual(self.stored("r"), (A, 1))

    def test_a_value_that_is_too_long_is_refused_by_etcd(self) -> None:
        for length in (1_600_000, 3_000_000):  # by the member, and by its gateway
            with self.assertRaisesRegex(EtcdError, "large"):
                self.sink().write("r", 1, "x" * length)
        self.assertIsNone(self.sink().get("r"))

    def test_a_server_of_another_kind_is_named(self) -> None:
        def web(handler: Handler) -> None:
            handler.send_response(200)
            handler.send_header("Content-Length", "2")
            handler.end_headers()
            handler.wfile.write(b"[]")

        with self.proxy(), mock.patch.object(Handler, "do_POST", web):
            with self.assertRaisesRegex(EtcdError, "127.0.0.1:.*not from etcd"):
                self.table(timeout=0.5).get("r")
