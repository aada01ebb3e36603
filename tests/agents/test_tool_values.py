"""A tool compares its arguments and replays its result faithfully, or is not called.

`tests.integration.agents.test_models` has the cases that need pydantic.
"""

import asyncio
import datetime
import enum
import gc
import ipaddress
import re
import sys
import time
import unittest
import uuid
import weakref
from collections import OrderedDict, deque
from collections.abc import Mapping, Sequence
from contextvars import copy_context
from dataclasses import InitVar, dataclass, field
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Any, Literal, Protocol, TypedDict
from unittest import mock
from zoneinfo import ZoneInfo, available_timezones

from leasekit import (
    EffectResultUnavailable,
    GiveUp,
    NotPerformed,
    ToolConflict,
    resolve,
)
from leasekit.records.steps import store
from tests.holds.effects.support import EffectTestCase, ValueTestCase
from tests.support.slow import slow

DAY = datetime.date(2027, 1, 4)
Room = enum.Enum("Room", {"SMALL": 1, "LARGE": 2})
Colour = enum.Enum("Colour", {"RED": 1})


@dataclass
class Charge:
    amount: float


@dataclass
class Refund:
    amount: float


@dataclass
class LateCharge(Charge):
    days: int = 0


@dataclass
class Transfer:
    amount: int
    account: InitVar[str]

    def __post_init__(self, account):
        self._account = account


@dataclass
class Receipt:
    id: uuid.UUID
    day: datetime.date
    total: Decimal
    room: Room
    charges: list[Charge]
    pair: tuple[int, str]
    tags: set[str]
    by_name: dict[str, Charge | None]
    kind: Literal["paid"] = "paid"


RECEIPT = Receipt(
    uuid.UUID(int=7), DAY, Decimal("9.50"), Room.LARGE, [Charge(5)], (1, "a"), {"x"}, {"a": None}
)


@dataclass
class Ticket:
    item: str
    id: uuid.UUID = field(default_factory=uuid.uuid4)
    tags: list[str] = field(default_factory=list)


class Connection:
    """Nothing can rebuild it."""


class ArgumentTest(ValueTestCase):
    @slow
    def test_equal_values_of_the_types_that_frameworks_build_are_one_step(self):
        groups = [
            [DAY, datetime.date(2027, 1, 4)],
            [datetime.datetime(2027, 1, 4)],
            [datetime.datetime(2027, 1, 4, tzinfo=datetime.UTC)],
            [datetime.time(9)],
            [datetime.timedelta(hours=1), datetime.timedelta(minutes=60)],
            [Room.SMALL],
            [Room.LARGE],
            [Decimal("9.5"), Decimal("9.50")],
            [Decimal(100), Decimal("1e2")],
            [Decimal(0), Decimal("-0.0")],
            [Decimal(10**40)],
            [Decimal(10**40 + 1)],
            [Decimal("1e999999")],
            [uuid.UUID(int=1)],
            [PurePosixPath("a/b")],
            [ipaddress.ip_network("192.0.2.0/24")],
            [re.compile("a")],
            [re.compile("a", re.IGNORECASE)],
            [b"\xff"],
            [b"\xfe"],
            [{8, 0}, frozenset([0, 8])],
            [deque([8, 0])],
            [{DAY: [Room.SMALL]}],
            [RECEIPT],
        ]
        with self.hold() as held:
            replies = [{self.book(held, value) for value in group} for group in groups]
        self.assertEqual(replies, [{number + 1} for number in range(len(groups))])

    @slow
    def test_different_values_with_the_same_json_are_a_conflict(self):
        self.assert_conflict(DAY, DAY.isoformat())
        self.assert_conflict(Room.SMALL, Colour.RED)
        times = "2027-01-04T09:00+00:00", "2027-01-04T10:00+01:00"
        self.assert_conflict(*map(datetime.datetime.fromisoformat, times))
        self.assert_conflict(Charge(5), Refund(5))
        self.assert_conflict(OrderedDict(a=1, b=2), OrderedDict(b=2, a=1))
        self.assert_conflict({1: "a"}, {"1": "a"})
        self.assert_conflict(Transfer(5, "ada"), Transfer(5, "bob"))

    def test_attribute_that_a_dataclass_sets_for_itself_is_not_compared(self):
        first, second = Charge(5), Charge(5)
        second.started_at = time.time()
        with self.hold() as held:
            self.assertEqual([self.book(held, each) for each in (first, second)], [1, 1])

    def test_refusal_is_not_replayed_for_another_class(self):
        with self.assertRaises(ToolConflict), self.hold() as held:

            @held.tool(once_per=[], refusals=[KeyError])
            def pay(what):
                if what.amount > 5:
                    raise KeyError

            self.assertRaises(KeyError, pay, Charge(9))
            pay(Charge(5))
            self.assertRaises(KeyError, pay, Charge(9))
            pay(Refund(9))

    @slow
    def test_argument_that_cannot_be_compared_decides_before_the_call(self):
        circular, lines = [], iter(["one"])
        circular.append(circular)
        for what in object(), float("nan"), Decimal("NaN"), circular, Charge(len), {(): 1}, lines:
            self.assert_refused(lambda held, what=what: self.book(held, what), "'what'")
        self.assertEqual(list(lines), ["one"])

    def test_call_with_a_missing_argument_fails_the_work_unless_it_is_corrected(self):
        def book(what):
            self.calls.append(what)

        self.assert_refused(lambda held: held.tool(once_per=[])(book)(), "book .* 'what'")
        with self.hold("corrected") as held:
            self.assertRaises(TypeError, held.tool(once_per=[])(book))
            held.tool(once_per=[])(book)("tea")
        self.assertEqual(self.calls, ["tea"])

    def test_call_with_a_missing_argument_keeps_an_enclosing_call_from_being_recorded(self):
        def book(what):
            pass

        def apologize(key):
            self.assertRaises(TypeError, held.tool(once_per=[])(book))

        for _ in range(2):
            with self.assertRaises(TypeError), self.hold() as held:
                held.effect("agent", apologize, repeat=True)

    def test_enclosing_call_can_correct_a_call_whose_supplied_values_match(self):
        def refund(order, amount):
            self.calls.append(order)

        def charge(order, amount):
            pass

        def run(invalid, function, order):
            def agent(key):
                self.assertRaises(TypeError, held.tool(once_per=["order"])(refund), **invalid)
                held.tool(once_per=["order"])(function)(order, 20)

            with self.hold(repr([invalid, function, order])) as held:
                held.effect("agent", agent, repeat=True)

        for invalid in {"order": 7}, {"amount": 5}, {"order": 7.0, "sum": 5}, {"order_id": 7}:
            run(invalid, refund, 7)
        self.assertEqual(self.calls, [7] * 4)
        self.assertRaises(TypeError, run, {"order_id": 7, "amount": 20}, refund, 8)
        self.assertRaises(TypeError, run, {"order": 7}, refund, 8)
        self.assertRaises(TypeError, run, {"order": 7}, charge, 7)

    def test_call_outside_the_enclosing_one_corrects_nothing(self):
        def book(what):
            pass

        def agent(key):
            self.assertRaises(TypeError, tool)
            outside.run(tool, "tea")

        with self.assertRaises(TypeError), self.hold() as held:
            tool, outside = held.tool(once_per=[])(book), copy_context()
            held.effect("agent", agent, repeat=True)

    def test_finished_call_frees_its_arguments_although_its_context_lives_on(self):
        with self.hold() as held:

            @held.tool(once_per=[])
            def upload(charge):
                self.calls.append(copy_context())  # as a connection's callback does

            charge = Charge(1)
            reference = weakref.ref(charge)
            upload(charge)
            del charge
            gc.collect()
            self.assertIsNone(reference())

    def test_coroutine_frees_its_arguments_when_it_is_closed_or_has_finished(self):
        async def upload(charge):
            pass

        def is_freed(function, end):
            charge = Charge(1)
            reference = weakref.ref(charge)
            coroutine = function(charge)
            del charge
            end(coroutine)
            gc.collect()
            return reference() is None

        def close(coroutine):
            coroutine.close()

        with self.hold() as held:
            tool = held.tool(once_per=[])(upload)
            self.assertTrue(is_freed(tool, asyncio.run))
            self.assertTrue(is_freed(tool, close))


class ReleaseTest(EffectTestCase):
    def call(self, function, *args, **kwargs):
        with self.failing_hold() as held:
            replies = [held.tool(once_per=["to"], refusals=[KeyError])(function)(*args, **kwargs)]
        return replies[0]

    def run_first_release(self):
        def send(to, body="hello"):
            if body == "bad":
                raise KeyError(body)
            return "first release"

        self.assertRaises(KeyError, self.call, send, "ada", "bad")
        self.call(send, "ada")

    @slow
    def test_new_parameter_is_no_conflict_while_it_has_its_default(self):
        def send(to, body="hello", *files, cc=None, day=DAY, **headers):
            self.fail()

        self.run_first_release()
        self.assertEqual(self.call(send, "ada"), "first release")
        self.assertEqual(self.call(send, "ada", cc=None), "first release")
        self.assertRaises(KeyError, self.call, send, "ada", "bad")
        self.assertRaisesRegex(ToolConflict, "'cc'", self.call, send, "ada", cc="bob")

    def test_earlier_release_gets_no_refusal_for_a_call_that_has_since_succeeded(self):
        def send(to, body="bad"):
            raise KeyError

        earlier = send
        self.assertRaises(KeyError, self.call, earlier, "bob")

        def send(to, body="bad", cc=None):
            return "sent"

        self.call(send, "bob")
        self.assertRaises(ToolConflict, self.call, earlier, "bob")

    def test_changed_default_is_a_conflict(self):
        def send(to, body="goodbye"):
            self.fail()

        self.run_first_release()
        self.assertRaisesRegex(ToolConflict, "'body'", self.call, send, "ada")


class RenamedStepTest(EffectTestCase):
    """A later attempt gives a call another step's name."""

    def attempt(self, *values, name="job", once_per=("what",), note="", refuses=False, **options):
        def book(what, note):
            if refuses:
                raise NotPerformed
            self.calls.append(what)
            return len(self.calls)

        replies = []
        with self.failing_hold(name) as held:
            tool = held.tool(once_per=once_per, **options)(book)
            replies += (tool(each, note) for each in values)
        return replies

    def assert_stops(self, *values, **options):
        calls = self.calls.copy()
        self.assertRaisesRegex(GiveUp, "may have made", self.attempt, *values, **options)
        self.assertEqual(self.calls, calls)

    def test_similar_call_is_new_if_the_earlier_one_was_replayed_or_refused(self):
        first = Ticket("tea")
        self.assertRaises(NotPerformed, self.attempt, Ticket("tea"), refuses=True)
        self.attempt(first)
        self.assertEqual(self.attempt(first, second := Ticket("tea")), [1, 2])
        self.assertEqual(self.attempt(second), [2])

    def test_interrupted_call_is_repeated_if_its_attempt_has_made_the_similar_one(self):
        def book(what, note):
            if what == 42:
                raise TimeoutError

        with self.assertRaises(TimeoutError), self.hold() as held:
            for each in "42", 42:
                held.tool(once_per=["what"], repeat=True)(book)(each, "")
        self.assertEqual(self.attempt(42, repeat=True), [1])

    def test_step_that_is_done_replays_its_own_result_although_another_is_equal(self):
        self.attempt("tea", once_per=[])
        with mock.patch.object(store, "read_bound_steps", return_value={}):  # as 0.21.0 does
            self.attempt("tea")
        self.assertEqual(self.attempt("tea"), [2])

    def test_parallel_calls_read_the_earlier_steps_once(self):
        async def book(what):
            pass

        async def book_all(tool):
            await asyncio.gather(*map(tool, range(5)))

        self.attempt()
        with (
            mock.patch.object(store, "read_bound_steps", return_value={}) as read,
            self.hold() as held,
        ):
            asyncio.run(book_all(held.tool(once_per=["what"])(book)))
        read.assert_called_once()


class ResultTest(ValueTestCase):
    def setUp(self):
        super().setUp()
        self.choose_library()

    def choose_library(self):
        before = sys.modules.get("pydantic")
        sys.modules["pydantic"] = None  # which makes its import fail
        self.addCleanup(sys.modules.update, {"pydantic": before} if before else {})
        self.addCleanup(sys.modules.pop, "pydantic")

    @slow
    def test_result_is_rebuilt_from_the_annotation(self):
        self.assert_replays(Receipt, RECEIPT)
        self.assert_replays(list[Charge] | None, [Charge(1.5)])
        self.assert_replays(Charge | str, Charge(1))
        self.assert_replays(datetime.date, DAY)

    @slow
    @unittest.skipUnless(available_timezones(), "it requires the time zone database")
    def test_time_keeps_its_zone(self):
        @dataclass(frozen=True)
        class Meeting:
            start: datetime.datetime
            breaks: dict[str, tuple[datetime.datetime, ...]]

        start = datetime.datetime(2027, 10, 31, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Oslo"))
        meeting = Meeting(start, {"tea": (start,)})
        for _ in range(2):
            self.assertEqual(repr(self.pay(Meeting, meeting)), repr(meeting))
        self.assert_replays(set[datetime.datetime], {start.replace(day=1)})
        # This time overflows in UTC. A city's offset in year 1 differs between databases.
        earliest = datetime.datetime.min.replace(tzinfo=ZoneInfo("Etc/GMT-1"))
        self.assert_replays(datetime.datetime, earliest)

    @slow
    def test_json_result_stays_as_it_is_whatever_the_annotation(self):
        class Reply(TypedDict):
            amount: int

        class Sized(Protocol):
            def __len__(self): ...

        for annotation in (
            Charge,
            Reply,
            Sized,
            Mapping[str, Any],
            "Missing",
            dict[str, Connection | None],
        ):
            self.assert_replays(annotation, {"amount": 1})

    def test_class_that_the_handler_defines_is_found_in_a_string_annotation(self):
        @dataclass
        class Ticket:
            number: int

        with self.hold() as held:

            @held.tool(once_per=[])
            def open_ticket() -> Ticket:
                return Ticket(1)

            self.assertEqual(open_ticket(), Ticket(1))

    @slow
    def test_result_that_comes_back_different_is_not_stored(self):
        for annotation, value in (
            (Charge, LateCharge(5)),
            (Charge | Refund, Refund(5)),
            (Sequence[Charge | Refund], [Refund(5)]),
            (Any, Charge(5)),
            (set[Any], {enum.IntEnum("Level", "LOW").LOW}),
        ):
            with self.subTest(annotation), self.assertRaises(EffectResultUnavailable):
                self.pay(annotation, value, repr(annotation))

    @slow
    def test_annotation_that_cannot_work_decides_before_the_call(self):
        @dataclass
        class Session:
            connection: Connection

        for annotation in Connection, Connection | None, list[Connection], Session:

            def call(held, annotation=annotation):
                def connect() -> annotation:
                    self.calls.append("connected")

                held.tool(once_per=[])(connect)()

            self.assert_refused(call, "inner function")

    def test_replay_stops_if_the_annotation_no_longer_gives_the_recorded_type(self):
        self.pay(Charge, Charge(5))
        for annotation in Refund, Receipt:
            self.assertRaisesRegex(TypeError, "is a Charge", self.pay, annotation, None)
        self.assertEqual(self.pay(Charge, None), Charge(5))

    def test_replay_stops_if_a_field_gets_another_value_until_that_is_accepted(self):
        @dataclass
        class Stamped:
            version: int = field(init=False, default_factory=lambda: version)

        version = 1
        self.pay(Stamped, Stamped())
        version = 2
        self.assertRaisesRegex(TypeError, "--accept", self.pay, Stamped, None)
        resolve("job", "pay()", attempt=1, accept=True)
        self.assertEqual(self.pay(Stamped, None).version, 2)

    def test_result_of_check_or_of_an_operator_is_rebuilt(self):
        def pay() -> Charge:
            raise TimeoutError

        for name in "checked", "resolved":
            with self.assertRaises(TimeoutError), self.hold(name) as held:
                held.tool(once_per=[])(pay)()
        resolve("resolved", "pay()", attempt=1, done={"amount": 1})
        for name in "checked", "resolved":
            with self.hold(name) as held:
                self.assertEqual(
                    held.tool(once_per=[], check=lambda _: Charge(1))(pay)(), Charge(1)
                )

    def test_annotation_can_name_a_missing_type_or_a_later_class(self):
        with self.hold() as held:

            @held.tool(once_per=[], ignore=["client"], key="key")
            def send(client: Missing, key: str) -> Later:  # noqa: F821
                return Later(1)

            @dataclass
            class Later:
                number: int

            self.assertEqual(send(mock.Mock()), Later(1))
        self.assertEqual(list(send.__annotations__), ["client", "return"])
