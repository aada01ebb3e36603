"""Payloads and results: what is stored, what is refused, and whose result is seen."""

import asyncio
import math
import sqlite3
import threading
from collections import UserDict
from contextlib import closing
from datetime import datetime
from decimal import Decimal
from unittest import mock

from leasekit import (
    Held,
    JobConflict,
    JobFailed,
    JobNotFound,
    JobUnfinished,
    ResultUnavailable,
    ServerBusy,
    add,
    add_many,
    cancel,
    coroutines,
    forget,
    history,
    hold,
    result,
    retry,
    status,
    work,
)
from leasekit.backends.urls import locate
from leasekit.records.jobs.store import JobStore
from leasekit.records.jobs.values import MAX_JSON_BYTES
from tests.support.holds import TIMEOUT_SECONDS, run_empty_block, write_output
from tests.support.queues import JSON_VALUES, QueueTestCase, echo
from tests.support.slow import slow


def nested(depth):
    value = []
    for _ in range(depth):
        value = [value]
    return value


class PayloadTest(QueueTestCase):
    def test_payload_without_a_name_is_refused(self):
        self.assertEqual((add(), add_many({})), (0, 0))
        for payload in {}, 0:
            self.assertRaisesRegex(ValueError, "no name", add, payload=payload)

    def test_key_that_json_would_change_is_refused(self):
        for key in 42, -1.5e-9, True, None:
            self.assertRaisesRegex(TypeError, "use strings", add, "a", payload=[{"x": {key: 1}}])
            self.assertRaisesRegex(TypeError, "use strings", add_many, {"a": {key: 1}})
        self.assertEqual(add("a", payload={"42": {"null": '"1":'}}), 1)

    def test_result_is_refused_only_if_its_keys_collide(self):
        add("distinct", "colliding")
        work(lambda held: {1: "a", "1" if held.name == "colliding" else "2": "b"})
        self.assertEqual(result("distinct"), {"1": "a", "2": "b"})
        with self.assertRaisesRegex(ResultUnavailable, r"both '1'.*\{1: 'a', '1': 'b'\}"):
            result("colliding")

    def test_repr_of_a_result_is_kept_but_not_logged(self):
        add("a")
        with self.assertLogs("leasekit") as logs:
            work(lambda held: Decimal("1234.56"))
        self.assertRaisesRegex(ResultUnavailable, "1234.56", result, "a")
        self.assertNotIn("1234.56", f"{logs.output} {list(history())}")

    @slow
    def test_values_survive_as_payloads_and_as_results(self):
        for number, value in enumerate(JSON_VALUES):
            add(str(number), payload=value)
        self.work(echo)
        # `repr` tells False from 0, and shows the order of keys.
        self.assertEqual(
            [repr(result(str(n))) for n in range(len(JSON_VALUES))], [*map(repr, JSON_VALUES)]
        )

    @slow
    def test_batches_are_bounded_by_the_size_of_their_payloads_and_results(self):
        def record_sizes(store, successes, request):
            step = complete_and_claim(store, successes, request)
            sizes.extend([len(successes), len(step.claims)])
            return step

        sizes, complete_and_claim = [], JobStore.complete_and_claim
        payloads = {name: name * 600_000 for name in "abcde"}
        for name, payload in payloads.items():
            add(name, payload=payload)
        barrier = threading.Barrier(len(payloads), timeout=TIMEOUT_SECONDS)
        with mock.patch.object(JobStore, "complete_and_claim", record_sizes):
            self.work(lambda held: (barrier.wait(), held.payload)[1], concurrency=8, attempts=1)
        self.assertEqual({name: result(name) for name in payloads}, payloads)
        self.assertEqual(max(sizes), 2)

    def test_add_many_gives_each_job_its_payload(self):
        jobs = {f"job {number}": value for number, value in enumerate(JSON_VALUES)}
        add("job 1", payload=False, queue="q")
        self.assertEqual(add_many(jobs, queue="q"), len(jobs) - 1)
        self.assertEqual(asyncio.run(coroutines.add_many(jobs, queue="q")), 0)
        self.work(echo, queue="q")
        self.assertEqual(repr({name: result(name) for name in jobs}), repr(jobs))

    def test_add_many_adds_nothing_after_a_conflict_or_an_invalid_job(self):
        add_many({"a": {"x": 1, "y": 2}, "b": 2})
        self.assertEqual(add_many({"a": {"y": 2, "x": 1}}), 0)
        for jobs, error, message in (
            ({"new": 2, "b": None}, JobConflict, "'b'"),
            ({"new": 1, "bad": {1}}, TypeError, "'bad'"),
            ({"new": 1, "": 1}, ValueError, "empty"),
            (["new"], TypeError, "list"),
            ({"new": 1, 2: 1}, TypeError, "must be a str, not int$"),
        ):
            self.assertRaisesRegex(error, message, add_many, jobs)
        self.assertEqual(self.jobs("name"), [("a",), ("b",)])

    @slow
    def test_size_limit_counts_utf8_bytes(self):
        largest = "я" * (MAX_JSON_BYTES // 2 - 1)  # and two quotes
        self.assertRaisesRegex(ValueError, "1 MiB", add, "a", payload=largest + "x")
        add("a", payload=largest)
        add("b", payload=largest)
        self.work(lambda held: held.payload + ("x" if held.name == "b" else ""))
        self.assertEqual(result("a"), largest)
        self.assertRaisesRegex(ResultUnavailable, "1 MiB", result, "b")

    @slow
    def test_invalid_options_add_nothing(self):
        add("first")
        circular = []
        circular.append(circular)
        invalid = {
            "payload": [b"x", {1}, object(), math.nan, [math.inf], circular, nested(1_000_000)],
            "queue": ["", None, 1, "nul\0", "x" * 101],
            "delay": [-1, math.nan, math.inf, 1e12, "1", None],
            "priority": [1.5, "1", True, None, 2**31, -(2**31) - 1],
        }
        for option, values in invalid.items():
            for index, value in enumerate(values):
                with self.subTest(option, index=index):
                    with self.assertRaisesRegex((TypeError, ValueError), option):
                        add("a", "b", **{option: value})
        self.assertEqual(self.jobs("name"), [("first",)])

    def test_argument_of_a_wrong_type_names_what_is_accepted(self):
        add()
        with closing(sqlite3.connect(":memory:")) as connection:
            for call, accepted in (
                (lambda: add("a", {"to": 1}), "payload="),
                (lambda: add("a", delay=datetime.now()), "timedelta"),
                (lambda: history(since="1d"), "timedelta or a datetime"),
                (lambda: add("a", db=connection), "path, a URL or a handle.*leasekit.sql.add"),
            ):
                with self.subTest(accepted):
                    self.assertRaisesRegex(TypeError, accepted, call)

    def test_adding_the_same_job_again_changes_nothing(self):
        add("a", payload={"x": 1, "y": 2}, priority=3)
        self.assertEqual(add("a", "b", payload={"y": 2, "x": 1}, delay=60), 1)
        self.assertEqual(self.jobs("priority, due")[0], (3, 0))

    @slow
    def test_different_payload_or_queue_is_refused_and_nothing_is_added(self):
        add("a", payload={"x": 1})
        add("empty")
        for _ in "waiting", "done":
            for names, options in (
                (["a"], {"payload": {"x": 2}}),
                (["a"], {"payload": {"x": True}}),
                (["a"], {}),
                (["empty"], {"payload": 0}),
                (["a"], {"payload": {"x": 1}, "queue": "other"}),
                (["new", "a", "newer"], {"payload": 1}),
            ):
                with self.subTest(names, **options), self.assertRaises(JobConflict):
                    add(*names, **options)
            self.work(echo)
        self.assertEqual((self.jobs("name"), result("a")), ([("a",), ("empty",)], {"x": 1}))

    def test_one_of_several_concurrent_adds_wins(self):
        add("first")
        barrier = threading.Barrier(4)
        accepted = []

        def submit(payload):
            barrier.wait(TIMEOUT_SECONDS)
            try:
                accepted.append((add("a", payload=payload), payload))
            except JobConflict:
                accepted.append((-1, None))

        threads = [threading.Thread(target=submit, args=[number]) for number in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        self.work(echo)
        self.assertCountEqual(accepted, [(-1, None)] * 3 + [(1, result("a"))])

    def test_each_attempt_gets_its_number_and_the_original_payload(self):
        add("a", payload=["original"])
        seen = []

        def handler(held):
            seen.append((held.attempt, [*held.payload]))
            held.payload.append("changed")
            raise ValueError

        self.work(handler, attempts=2)
        self.assertEqual(seen, [(1, ["original"]), (2, ["original"])])

    def test_damaged_payload_fails_only_its_job(self):
        add("a", "b", payload=1)
        self.execute("UPDATE leases_queue SET payload = '[' WHERE name = 'a'")
        self.assertEqual(self.work(echo), ["a"])
        self.assertRaisesRegex(JobFailed, "payload is not JSON", result, "a")
        self.assertEqual(result("b"), 1)

    def test_tuples_unpack_as_in_earlier_releases(self):
        add("a", payload=1, queue="q", priority=2)
        _counts, (job,) = status()
        self.assertEqual([*job], ["a", "waiting", None, 0, None, None])
        self.assertEqual((job.queue, job.priority), ("q", 2))
        self.work(lambda held: [len(held), held._fields, isinstance(held, Held)], queue="q")
        self.assertEqual(result("a"), [4, ["name", "epoch", "lost", "output"], True])
        with hold("b") as held:
            self.assertEqual((held.payload, held.attempt), (None, 1))


class ResultTest(QueueTestCase):
    @slow
    def test_each_reason_for_having_no_result_has_its_own_error(self):
        add("failed", "cancelled")
        cancel("cancelled")
        self.work(lambda held: 1 / 0, attempts=1)
        add("waiting")
        run_empty_block(hold("not a job", once=True))
        self.assertRaises(JobNotFound, result, "missing", wait=math.inf)
        self.assertRaises(JobNotFound, result, "not a job")
        self.assertRaises(JobUnfinished, result, "waiting", wait=0.02)
        for name, state, reason in (
            ("failed", "given up", "ZeroDivisionError: division by zero"),
            ("cancelled", "cancelled", None),
        ):
            with self.assertRaises(JobFailed) as caught:
                result(name, wait=math.inf)
            self.assertEqual((caught.exception.state, caught.exception.reason), (state, reason))
        retry("failed")
        self.assertRaises(JobUnfinished, result, "failed")

    def test_database_without_a_queue_has_no_jobs(self):
        self.assertRaises(FileNotFoundError, result, "a")
        run_empty_block(hold("a"))
        self.assertRaises(JobNotFound, result, "a")

    @slow
    def test_job_succeeds_whatever_its_handler_returns(self):
        class Broken(dict):
            def items(self):
                raise KeyError("ключ")

        class Ключ(UserDict):
            pass

        values = object(), b"", math.nan, {(1, 2): 3}, nested(1_000_000), Broken(a=1), Ключ()
        add(*map(str, range(len(values))))
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.assertEqual(self.work(lambda held: values[int(held.name)]), [])
        self.assertEqual(self.jobs("state, attempts"), [("done", 1)] * len(values))
        for number, record in zip(range(len(values)), logs.records, strict=True):
            self.assertRaisesRegex(ResultUnavailable, "return value", result, str(number))
            self.assertRegex(record.getMessage(), f"'{number}' is not stored.*return value")
            self.assertRegex(history(str(number))[-1].detail, "not stored.*return value")

    def test_result_of_a_stale_worker_is_never_stored(self):
        def stall(held):
            self.clock.sleep(3600)
            self.work(lambda held: "successor")
            return "stale"

        add("a")
        self.work(stall, ttl=600)
        self.assertEqual(result("a"), "successor")

    def test_stale_worker_cannot_complete_a_new_job_of_the_same_name(self):
        def stall(held):
            if held.payload == "old":
                cancel("a")
                forget("a")
                add("a", payload="new")
            return held.payload

        add("a", payload="old")
        self.work(stall)
        self.assertEqual(result("a"), "new")

    def test_result_of_a_failed_attempt_is_not_stored(self):
        def handler(held):
            if held.attempt == 2:
                self.assertRaises(JobUnfinished, result, "a")
                write_output(held, "")
            return held.attempt  # the first attempt fails, because it has no output

        add("a")
        self.work(handler, output=self.folder / "{name}.md")
        self.assertEqual(result("a"), 2)

    def test_later_commands_keep_the_result(self):
        add("a", payload=1)
        self.work(echo)
        for function in cancel, retry:
            self.assertRaisesRegex(Exception, "already done", function, "a")
        add("a", payload=1)
        self.assertEqual((result("a"), result("a")), (1, 1))

    def test_forget_removes_the_payload_and_the_result(self):
        add("a", payload=1)
        self.work(echo)
        forget("a")
        self.assertRaises(JobNotFound, result, "a")
        add("a")
        self.assertRaises(JobUnfinished, result, "a")
        self.work(echo)
        self.assertIsNone(result("a"))

    def test_job_completed_by_a_hold_has_the_result_null(self):
        add("a", payload=1)
        run_empty_block(hold("a", once=True))
        self.assertIsNone(result("a"))

    def test_wait_outlasts_the_job_and_an_outage(self):
        add("a", payload=1)
        backend = type(locate())
        outage = mock.patch.object(backend, "read", side_effect=ServerBusy("restarting"))
        self.addCleanup(outage.stop)
        steps = [outage.start, outage.stop, lambda: self.work(echo)]
        with (
            mock.patch("leasekit.queue.results.BUSY_TIMEOUT_SECONDS", 0),
            mock.patch("leasekit.queue.results.time.sleep", lambda _: steps.pop(0)()),
        ):
            self.assertEqual((result("a", wait=TIMEOUT_SECONDS), steps), (1, []))

    @slow
    def test_coroutines_submit_and_wait_for_results(self):
        async def double(held):
            return held.payload * 2

        async def main():
            for number in range(20):
                await coroutines.add(str(number), payload=number, queue="q", priority=-1)
            with self.assertRaises(JobUnfinished):
                await coroutines.result("0")
            waiting = [coroutines.result(str(n), wait=TIMEOUT_SECONDS) for n in range(20)]
            return await asyncio.gather(*waiting, coroutines.work(double, queue="q"))

        self.assertEqual(asyncio.run(main()), [*range(0, 40, 2), []])
