"""Test how the etcd store handles lost responses and error responses."""

import json
import time
from collections.abc import Callable
from typing import Any
from unittest import mock

from leasekit.etcd import EtcdError
from leases import Lease, LeaseRow, OutcomeUnknown
from tests.integration.etcd.support import (
    CLAIMED,
    ROW_A,
    ROW_B,
    EtcdTestCase,
    Handler,
    Proxy,
    Step,
    change_after,
    change_before,
    delay_request,
    deliver_delayed_first,
    drop_reply,
    drop_request,
    duplicate_request,
    error_reply,
    post,
    truncate_reply,
    withhold_reply,
)


class LostReplyTest(EtcdTestCase):
    """Transactions whose reply never arrives."""

    def claim(self, *plan: Step, timeout: float = 5.0) -> tuple[Proxy, Lease | None]:
        with self.proxy(*plan) as proxy:
            return proxy, self.table(timeout=timeout).claim("r", "A", now=0, ttl=10)

    def assert_identical_requests(self, proxy: Proxy, times: int) -> None:
        """Assert that the same request, including its ID and comparison, was sent each time."""
        self.assertEqual(len(proxy.txns), times)
        self.assertEqual(len(set(proxy.txns)), 1)

    def test_call_uses_one_read_and_one_transaction(self) -> None:
        proxy, lease = self.claim()
        self.assertEqual((lease, proxy.reads, len(proxy.txns)), (CLAIMED, 1, 1))
        with self.proxy() as proxy:
            self.assertIsNone(self.table().claim("r", "B", now=0, ttl=1))
            self.assertEqual(self.sink().seal("r", 3), "sealed")
            self.assertEqual(self.sink().write("r", 2, "late"), "stale")
        self.assertEqual((proxy.reads, len(proxy.txns)), (3, 1))
        self.assertEqual(self.read_key("r"), (ROW_A, 1))

    def test_request_id_confirms_an_applied_write(self) -> None:
        for step in (drop_reply, truncate_reply):
            with self.subTest(step.__name__):
                self.setUp()
                proxy, lease = self.claim(step)
                self.assertEqual(lease, CLAIMED)
                self.assert_identical_requests(proxy, 1)
                self.assertEqual(self.read_key("r"), (ROW_A, 1))

    def test_read_confirms_the_write_after_a_reply_timeout(self) -> None:
        proxy, lease = self.claim(withhold_reply, timeout=2)
        self.assertEqual(lease, CLAIMED)
        self.assert_identical_requests(proxy, 1)
        self.assertEqual(self.read_key("r"), (ROW_A, 1))

    def test_lost_request_is_retried_with_the_same_id(self) -> None:
        proxy, lease = self.claim(drop_request, drop_request)
        self.assertEqual(lease, CLAIMED)
        self.assert_identical_requests(proxy, 3)
        self.assertEqual(self.read_key("r"), (ROW_A, 1))

    def test_retried_sink_write_returns_written(self) -> None:
        for resource, step in (("a", drop_reply), ("b", drop_request)):
            with self.proxy(step):
                self.assertEqual(self.sink().write(resource, 7, "v", seq=2), "written")
            row = {"fence": 7, "epoch": 7, "seq": 2, "value": "v"}
            self.assertEqual(self.read_key(resource, 1), (row, 1))

    def test_concurrent_change_before_the_request_raises_outcome_unknown(self) -> None:
        with self.assertRaisesRegex(OutcomeUnknown, "'r' was changed by another client"):
            self.claim(change_before(self.claim_as_competitor))
        self.assertEqual(self.read_key("r"), (ROW_B, 1))

    def test_concurrent_change_after_the_request_raises_outcome_unknown(self) -> None:
        with self.assertRaisesRegex(OutcomeUnknown, "'r' was changed by another client"):
            self.claim(change_after(self.claim_as_competitor))
        self.assertEqual(self.read_key("r"), ({**ROW_B, "epoch": 2}, 2))

    def test_concurrent_change_before_the_retry_raises_outcome_unknown(self) -> None:
        with self.assertRaises(OutcomeUnknown):
            self.claim(drop_request, change_before(self.claim_as_competitor))
        self.assertEqual(self.read_key("r"), (ROW_B, 1))

    def test_request_delivered_after_its_retry_has_no_effect(self) -> None:
        proxy, lease = self.claim(delay_request)
        self.assertEqual(lease, CLAIMED)
        self.assert_identical_requests(proxy, 2)
        _, late = post("/v3/kv/txn", proxy.delayed.pop())
        self.assertNotIn("succeeded", json.loads(late))
        self.assertEqual(self.read_key("r"), (ROW_A, 1))

    def test_request_delivered_just_before_its_retry_succeeds(self) -> None:
        proxy, lease = self.claim(delay_request, deliver_delayed_first)
        self.assertEqual(lease, CLAIMED)
        self.assert_identical_requests(proxy, 2)
        self.assertEqual(self.read_key("r"), (ROW_A, 1))

    def test_duplicated_request_is_applied_once(self) -> None:
        proxy, lease = self.claim(duplicate_request)
        self.assertEqual((lease, len(proxy.txns)), (CLAIMED, 1))
        self.assertEqual(self.read_key("r"), (ROW_A, 1))

    def test_timed_out_request_can_still_take_effect(self) -> None:
        with self.proxy(delay_request, *[drop_request] * 1000) as proxy:
            table = self.table(timeout=0.5)
            start = time.monotonic()
            with self.assertRaisesRegex(OutcomeUnknown, "no response within 0.5 s"):
                table.claim("r", "A", now=0, ttl=10)
            self.assertLess(time.monotonic() - start, 2)
            self.assertEqual(self.read_key("r"), ({}, 0))
            post("/v3/kv/txn", proxy.delayed.pop())
            self.assertEqual(table.get("r"), LeaseRow("r", "A", 1, 10, None))

    def test_lost_read_is_retried(self) -> None:
        self.table().claim("r", "A", now=0, ttl=10)
        with self.proxy() as proxy:
            table = self.table()
            with mock.patch.object(Handler, "do_POST", drop_first_request(Handler.do_POST)):
                self.assertEqual(table.get("r"), LeaseRow("r", "A", 1, 10, None))
            self.assertEqual(proxy.reads, 1)


def drop_first_request(handle: Callable[[Handler], None]) -> Callable[[Handler], None]:
    """Wrap a request handler so that it drops the first request."""
    dropped = False

    def do_post(handler: Handler) -> None:
        nonlocal dropped
        if dropped:
            handle(handler)
        else:
            dropped = True
            handler.close_connection = True

    return do_post


class ErrorResponseTest(EtcdTestCase):
    """Error responses from the gateway, and what they imply about the write."""

    def claim(self, step: Step, **options: Any) -> Any:
        with self.proxy(step):
            return self.table(**options).claim("r", "A", now=0, ttl=10)

    def test_ambiguous_error_is_resolved_by_retrying(self) -> None:
        for status, code, message in (
            (503, 14, "etcdserver: request timed out"),
            (503, 14, "etcdserver: leader changed"),
            (500, 2, "context deadline exceeded"),
        ):
            for applied in (True, False):
                with self.subTest(message, applied=applied):
                    self.setUp()
                    lease = self.claim(error_reply(status, code, message, applied))
                    self.assertEqual((lease, self.read_key("r")), (CLAIMED, (ROW_A, 1)))

    def test_definite_rejection_changes_nothing(self) -> None:
        for code in (3, 7, 12, 16):
            with self.subTest(code), self.assertRaisesRegex(EtcdError, "127.0.0.1:.*: too large"):
                self.claim(error_reply(400, code, "too large", False))
            self.assertEqual(self.read_key("r"), ({}, 0))

    def test_quota_error_is_raised_only_if_the_write_was_not_applied(self) -> None:
        full = "etcdserver: mvcc: database space exceeded"
        with self.assertRaisesRegex(EtcdError, full):
            self.claim(error_reply(503, 8, full, False))
        self.assertEqual(self.read_key("r"), ({}, 0))
        self.assertEqual(self.claim(error_reply(503, 8, full, True)), CLAIMED)
        self.assertEqual(self.read_key("r"), (ROW_A, 1))

    def test_rejection_after_a_lost_request_raises_outcome_unknown(self) -> None:
        refusal = error_reply(400, 3, "too large", False)
        with self.proxy(delay_request, refusal) as proxy, self.assertRaises(OutcomeUnknown):
            self.table().claim("r", "A", now=0, ttl=10)
        post("/v3/kv/txn", proxy.delayed.pop())
        self.assertEqual(self.read_key("r"), (ROW_A, 1))

    def test_oversized_value_is_rejected(self) -> None:
        for length in (1_600_000, 3_000_000):  # above the member's and the gateway's limit
            with self.assertRaisesRegex(EtcdError, "large"):
                self.sink().write("r", 1, "x" * length)
        self.assertIsNone(self.sink().get("r"))

    def test_non_etcd_response_is_reported_with_the_endpoint(self) -> None:
        def reply_like_another_service(handler: Handler) -> None:
            handler.send_response(200)
            handler.send_header("Content-Length", "2")
            handler.end_headers()
            handler.wfile.write(b"[]")

        with self.proxy(), mock.patch.object(Handler, "do_POST", reply_like_another_service):
            with self.assertRaisesRegex(EtcdError, "127.0.0.1:.*not from etcd"):
                self.table(timeout=0.5).get("r")
