"""A tool takes effect once for each step, and a caller cannot swallow what it decides."""

import asyncio
import copy
import functools
import inspect
import os
import time
import typing
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from unittest import mock

from leasekit import (
    EffectUnknown,
    GiveUp,
    NotPerformed,
    Retry,
    ServerBusy,
    ToolConflict,
    add,
    cancel,
    coroutines,
    forget,
    history,
    hold,
    resolve,
    result,
)
from leasekit.testing import run_job
from tests.holds.effects.support import EffectTestCase
from tests.support.slow import slow

STEP = 'send_email(to="ada")'


class Rejected(Exception):
    def __init__(self, *, code):
        super().__init__(f"status {code}")
        self.code = code


@dataclass
class Letter:
    lines: list


class ToolTestCase(EffectTestCase):
    """`calls` has the body of each call."""

    def mailer(self, held, then=None, **options):
        """Return a tool. After its call, it raises `then` or returns the result of calling that."""

        @held.tool(once_per=["to"], **options)
        def send_email(to, body="hello"):
            self.calls.append(body)
            if isinstance(then, BaseException):
                raise then
            return then() if then else f"sent {body}"

        return send_email

    def time_out(self, **options):
        with self.assertRaises(TimeoutError), self.hold() as held:
            self.mailer(held, TimeoutError("no reply"), **options)("ada")


class ReplayTest(ToolTestCase):
    def test_same_arguments_replay_in_any_attempt_however_they_are_passed(self):
        for _ in range(2):
            with self.failing_hold() as held:
                send = self.mailer(held)
                replies = send("ada"), send("ada", "hello"), send(body="hello", to="ada")
                self.assertEqual(set(replies), {"sent hello"})
                send("bob", "hi")
        self.assertEqual(self.calls, ["hello", "hi"])

    def test_parallel_threads_make_one_call(self):
        with self.hold() as held, ThreadPoolExecutor(4) as pool:
            send = self.mailer(held, lambda: time.sleep(0.02) or "sent")
            self.assertEqual(list(pool.map(send, ["ada"] * 4)), ["sent"] * 4)
        self.assertEqual(len(self.calls), 1)

    def test_parallel_tasks_make_one_call(self):
        async def handler(held):
            @held.tool(once_per=[], key="key")
            async def send(key):
                await asyncio.sleep(0.02)
                return self.send(key)

            return await asyncio.gather(send(), send(), send())

        add("job")
        asyncio.run(coroutines.work(handler, attempts=1))
        self.assertEqual(result("job"), ["receipt 1"] * 3)
        (step,) = self.job().details.steps
        self.assertEqual((step.step, [step.key]), ("send()", self.calls))

    def test_equal_values_are_one_step_and_all_others_differ(self):
        groups = [
            [1, 1.0],
            [True],
            ["1"],
            [{"a": 1, "b": 2}, {"b": 2, "a": 1}],
            [Letter([1]), {"lines": (1,)}],
            ["x" * 5000],
            ["x" * 5001],
            ["'; --\0\ud800 {name} %s é"],
        ]
        with self.hold() as held:
            for number, group in enumerate(groups):
                for value in group:
                    self.mailer(held)(value, number)
        self.assertEqual(self.calls, list(range(len(groups))))

    def test_open_intent_is_unknown_until_check_confirms_it(self):
        self.time_out()
        with self.assertRaisesRegex(EffectUnknown, "no reply"), self.hold() as held:
            self.mailer(held)("ada")
        with self.hold() as held:
            self.assertEqual(self.mailer(held, check=lambda key: "found")("ada"), "found")
        self.assertEqual(len(self.calls), 1)


class ConflictTest(ToolTestCase):
    def assert_conflict(self, body="other", **options):
        with self.assertRaises(ToolConflict) as caught, self.hold() as held:
            self.mailer(held, **options)("ada", body)
        self.assertEqual(caught.exception.parameters, ["body"])

    @slow
    def test_job_is_given_up_and_continues_once_the_result_is_accepted(self):
        def handler(held):
            with suppress(Exception):
                reply = self.mailer(held)("ada", f"refund {held.epoch}")
            if held.epoch == 1:
                raise Retry
            return reply

        add("job")
        self.assertEqual(self.work(handler), ["job"])
        self.assert_job("given up", 1)
        self.assertRegex(self.job().reason, "'body'.*--accept")
        for _ in range(2):
            resolve("job", STEP, attempt=1, accept=True)
        self.assertEqual([event.event for event in history("job")].count("resolved"), 1)
        self.assertEqual(self.work(handler), [])
        self.assertEqual((result("job"), self.calls), ("sent refund 1", ["refund 1"]))

        forget("job")
        with self.failing_hold() as held:
            self.mailer(held)("ada", "a new job")
        self.assert_conflict()

    def test_open_intent_binds_even_a_repeatable_step(self):
        self.time_out(repeat=True)
        self.assert_conflict(repeat=True)
        self.assert_conflict(check=lambda key: "found")
        self.assertEqual(len(self.calls), 1)

    def test_refused_arguments_cannot_take_over_the_open_intent_of_others(self):
        with self.failing_hold() as held:
            refuse = self.mailer(held, NotPerformed(), repeat=True)
            self.assertRaises(NotPerformed, refuse, "ada", "refused")
            self.assertRaises(OSError, self.mailer(held, OSError(), repeat=True), "ada")
            self.assertRaises(NotPerformed, refuse, "ada", "refused")
        self.assertEqual(self.calls, ["refused", "hello"])

    @slow
    def test_resolving_as_done_keeps_the_arguments_and_again_frees_them(self):
        self.time_out()
        self.assertRaises(ValueError, resolve, "job", STEP, attempt=1, accept=True)
        resolve("job", STEP, attempt=1, again=True)
        with self.assertRaises(TimeoutError), self.hold() as held:
            self.mailer(held, TimeoutError())("ada", "second")
        resolve("job", STEP, attempt=2, done="found")
        self.assert_conflict("hello")
        with self.hold() as held:
            self.assertEqual(self.mailer(held)("ada", "second"), "found")

    @slow
    def test_late_receipt_does_not_pass_for_that_of_other_arguments(self):
        def stall():
            resolve("job", STEP, attempt=1, again=True)
            self.work_as_rival(lambda held: self.mailer(held, OSError())("ada", "new"), attempts=1)

        def handler(held):
            self.mailer(held, stall)("ada", "old" if held.epoch == 1 else "new")

        add("job")
        self.assertEqual(self.work(handler), ["job"])
        self.assertIn("'body'", self.job().reason)

    def test_status_shows_a_conflict_that_check_has_revealed(self):
        self.time_out()
        add("job")
        self.assert_conflict(check=lambda key: "found")
        self.assertEqual([step.conflict for step in self.job().details.steps], [True])

    def test_only_a_tool_can_be_accepted(self):
        with self.failing_hold() as held:
            held.effect("mail", self.send)
        self.assertRaisesRegex(ValueError, "tool", resolve, "job", "mail", attempt=1, accept=True)
        self.assertRaises(TypeError, resolve, "job", "mail", attempt=1, accept=True, again=True)


class RefusalTest(ToolTestCase):
    def replay(self, error, name):
        """Refuse a call, bind its step with another, and return what a replay raises."""
        options = {"refusals": [Rejected, Retry, OSError]}
        with self.assertRaises(type(error)), self.hold(name) as held:
            self.mailer(held, error, **options)("ada", "refused")
        with self.hold(name) as held:
            send = self.mailer(held, **options)
            send("ada", "accepted")
            with self.assertRaises(Exception) as caught:
                send("ada", "refused")
        self.assertEqual(self.calls, ["refused", "accepted"])
        self.calls.clear()
        return caught.exception

    @slow
    def test_replay_raises_the_same_exception_without_a_call(self):
        for error in NotPerformed("down"), ConnectionRefusedError(111, "no"), Rejected(code=429):
            replayed = self.replay(error, repr(error))
            self.assertEqual((type(replayed), str(replayed)), (type(error), str(error)))
        self.assertEqual(replayed.code, 429)

    def test_decision_or_exception_that_cannot_be_rebuilt_becomes_not_performed(self):
        for error in Retry(), OSError(object()):
            self.assertIsInstance(self.replay(error, repr(error)), NotPerformed)

    def test_refused_call_can_be_made_again(self):
        with self.hold() as held:
            self.assertRaises(NotPerformed, self.mailer(held, NotPerformed()), "ada")
            self.assertEqual([self.mailer(held)("ada") for _ in "12"], ["sent hello"] * 2)

    def test_retry_that_is_not_listed_leaves_the_intent_open(self):
        add("job")
        self.work(lambda held: self.mailer(held, Retry())("ada"))
        self.assertEqual((self.job().state, len(self.calls)), ("unknown", 1))

    def test_refusal_of_a_nested_tool_does_not_clear_the_outer_intent(self):
        for error in NotPerformed(), Retry():
            with self.assertRaises(type(error)), self.hold(repr(error)) as held:
                inner = self.mailer(held, error, refusals=[Retry])
                self.mailer(held, lambda inner=inner: inner("bob"), refusals=[Retry])("ada")
            self.assertEqual([each.step for each in self.job(repr(error)).effects], [STEP])

    def test_replayed_refusal_does_not_clear_the_intent_of_an_enclosing_effect(self):
        with self.assertRaises(EffectUnknown), self.hold() as held, suppress(NotPerformed):
            self.assertRaises(OSError, self.mailer(held, OSError(), refusals=[OSError]), "ada")
            self.mailer(held)("ada", "accepted")
            held.effect("outer", lambda key: self.mailer(held)("ada"))


class DecisionTest(ToolTestCase):
    @slow
    def test_caught_decision_ends_the_attempt_and_admits_no_further_call(self):
        def lose_lease(held):
            cancel(held.name)
            self.mailer(held)("ada")

        def conflict(held):
            for body in "12":
                self.mailer(held)("ada", body)

        def using(then, **options):
            return lambda held: self.mailer(held, then, **options)("ada")

        def wrap_retry():
            raise NotPerformed from Retry(600)

        def fail_check(held):
            with suppress(OSError):
                self.mailer(held, OSError(), repeat=True)("ada")
            self.mailer(held, check=lambda key: 1 / 0)("ada")

        group = ExceptionGroup("tasks", [GiveUp()])
        cases = {
            "wrapped retry": (using(wrap_retry), "Retry", "waiting"),
            "failed check": (fail_check, "ZeroDivisionError", "waiting"),
            "retry": (using(Retry(600), refusals=[Retry]), "Retry", "waiting"),
            "repeatable retry": (using(Retry(600), repeat=True), "Retry", "waiting"),
            "give up": (using(GiveUp(), refusals=[GiveUp]), "GiveUp", "given up"),
            "conflict": (conflict, "ToolConflict", "given up"),
            "timeout": (using(TimeoutError()), "TimeoutError", "waiting"),
            "exit": (using(SystemExit(1)), "RuntimeError", "waiting"),
            "no result": (using(object), "EffectResultUnavailable", "given up"),
            "lost": (lose_lease, "Cancelled", "cancelled"),
            "group": (
                using(group, repeat=True),
                "GiveUp",
                "given up",
            ),
        }
        apology = mock.Mock(return_value=None)

        def handler(held):
            with suppress(BaseException):
                cases[held.name.partition("/")[0]][0](held)
            with suppress(Exception):
                held.effect("model", apology, repeat=True)
            with suppress(Exception):
                self.mailer(held, apology, repeat=True)("bob")
            if held.payload:
                raise LookupError("the framework wraps it")

        for case, (_, error, state) in cases.items():
            for wraps in False, True:
                with self.subTest(name := f"{case}/{wraps}"):
                    with self.assertRaises(Exception) as caught:
                        run_job(handler, name=name, payload=wraps, db=os.environ["LEASES_DB"])
                    self.assertEqual(type(caught.exception).__name__, error)
                    self.assertEqual(self.job(name).state, state)
                    apology.assert_not_called()

    def test_hold_raises_a_caught_decision_and_publishes_nothing(self):
        output = self.folder / "reply.txt"
        with self.assertRaises(Retry), self.hold(output=output) as held, suppress(Retry):
            held.output.write_text("Sorry")
            self.mailer(held, Retry(), refusals=[Retry])("ada")
        self.assertFalse(output.exists())

    def test_hook_sees_the_decision_and_cannot_replace_it(self):
        @contextmanager
        def around(held):
            with self.assertRaises(GiveUp):
                yield
            self.calls.append("seen")
            raise LookupError

        def handler(held):
            with suppress(GiveUp):
                self.mailer(held, GiveUp("no"), refusals=[GiveUp])("ada")

        add("job")
        self.work(handler, around=around)
        self.assertEqual((self.job().reason, self.calls), ("no", ["hello", "seen"]))

    @slow
    def test_limit_does_not_replace_an_earlier_decision(self):
        def handler(held):
            if held.epoch == 1:
                with suppress(Retry):
                    self.mailer(held, Retry(), refusals=[Retry])("ada")
                self.assertTrue(held.lost.wait(30))

        add("job")
        self.assertEqual(self.work(handler, limit=1, attempts=1), [])

    @mock.patch("leasekit.holds.effects.protocol.MAX_OUTAGE_SECONDS", 0)
    def test_caught_outage_requeues_the_job_without_counting(self):
        def handler(held):
            if held.epoch > 1:
                return self.mailer(held, repeat=True)("ada")
            outage = mock.patch.object(held._gate.session, "call", side_effect=ServerBusy("down"))
            with outage, suppress(ServerBusy):
                self.mailer(held, repeat=True)("ada")
            return "Sorry"

        add("job")
        self.work(handler, attempts=1)
        self.assertEqual(result("job"), "sent hello")

    @mock.patch("leasekit.holds.effects.protocol.MAX_OUTAGE_SECONDS", 0)
    def test_outage_inside_a_repeatable_tool_decides(self):
        def nested_effect():
            with mock.patch.object(held._gate.session, "call", side_effect=ServerBusy("down")):
                held.effect("nested", self.send)

        with self.assertRaises(ServerBusy), self.hold() as held, suppress(ServerBusy):
            self.mailer(held, nested_effect, repeat=True)("ada")

    def test_error_of_a_repeatable_tool_decides_nothing(self):
        with self.hold() as held:
            self.assertRaises(OSError, self.mailer(held, OSError(), repeat=True), "ada")
            self.assertEqual(self.mailer(held, repeat=True)("ada"), "sent hello")
        self.assertEqual(self.job().state, "done")


class DefinitionTest(ToolTestCase):
    def test_framework_sees_the_function_without_its_key(self):
        async def post(context, key: str, letter: Letter, *, copies: int = 1, **rest) -> list:
            """Post a letter."""
            return [len(key), letter.lines, copies, rest]

        with self.hold() as held:
            tool = held.tool(once_per=[], ignore=["context"], key="key")(post)
            self.assertRaises(TypeError, asyncio.run, tool(None, Letter([]), key="forged"))
            for _ in range(2):
                self.assertEqual(
                    asyncio.run(tool(object(), Letter([]), a=2)), [32, [], 1, {"a": 2}]
                )
        self.assertEqual((tool.__name__, tool.__doc__), ("post", "Post a letter."))
        self.assertTrue(inspect.iscoroutinefunction(tool))
        self.assertEqual(
            [*inspect.signature(tool).parameters], ["context", "letter", "copies", "rest"]
        )
        self.assertEqual(
            typing.get_type_hints(tool), {"letter": Letter, "copies": int, "return": list}
        )

    def test_asynchronous_tool_behaves_as_a_function(self):
        with self.hold() as held:

            class Mailer:
                @held.tool(once_per=[], ignore=["self"])
                async def post(self):
                    return type(self).__name__

            @functools.wraps(Mailer.post)
            def post_and_wait(mailer):
                return asyncio.run(Mailer.post(self=mailer))

            mailer = Mailer()
            self.assertEqual([asyncio.run(mailer.post()), post_and_wait(mailer)], ["Mailer"] * 2)
        self.assertTrue(inspect.isfunction(Mailer.post))
        self.assertTrue(inspect.iscoroutinefunction(Mailer().post))
        self.assertFalse(inspect.iscoroutinefunction(post_and_wait))
        self.assertIs(copy.deepcopy(Mailer.post), Mailer.post)
        Mailer.post.__doc__ = "Post it."
        self.assertEqual(inspect.getdoc(Mailer.post), "Post it.")

    def test_invalid_definitions(self):
        def send_email(to, *rest):
            pass

        with self.hold() as held:
            for error, options in (
                (TypeError, {"once_per": "to"}),
                (TypeError, {"refusals": Retry}),
                (TypeError, {"refusals": [KeyboardInterrupt]}),
                (TypeError, {"repeat": "yes"}),
                (ValueError, {"once_per": ["too"]}),
                (ValueError, {"ignore": ["to"]}),
                (ValueError, {"key": "rest"}),
            ):
                with self.subTest(options), self.assertRaises(error):
                    held.tool(**{"once_per": ["to"], **options})(send_email)
            self.assertRaises(TypeError, held.tool(once_per=[]), lambda: None)
            self.mailer(held)
            self.assertRaisesRegex(ValueError, "rename", held.tool(once_per=[]), send_email)
        with hold("recurring") as held:
            self.assertRaisesRegex(ValueError, "once=True", held.tool, once_per=[])

    def test_another_process_cannot_call_it(self):
        with self.hold() as held:
            send = self.mailer(held)
            with mock.patch.object(held._gate, "pid", 0):
                self.assertRaisesRegex(RuntimeError, "forked", send, "ada")

    def test_tool_that_calls_its_own_step_does_not_wait_for_itself(self):
        with self.assertRaisesRegex(ValueError, "already used"), self.hold() as held:
            self.mailer(held, lambda: self.mailer(held)("ada"))("ada")
