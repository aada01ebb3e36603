"""`turn`: one job is one turn of a thread."""

import time
from contextlib import suppress
from functools import partial
from unittest import mock

from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt

from leasekit import (
    EffectUnknown,
    GiveUp,
    LeaseLost,
    Retry,
    Taken,
    add,
    cancel,
    forget,
    history,
    hold,
    resolve,
    result,
    retry,
    work,
)
from leasekit.agents import tool
from leasekit.agents.graphs.thread_lease import ThreadLease
from leasekit.langgraph import fenced, turn
from tests.integration.agents.graphs import CONFIG
from tests.integration.agents.turns import State, TurnTestCase, failing_once, in_sequence, reply
from tests.integration.support.backend import PostgresMixin


class TurnTest(TurnTestCase):
    def test_concurrent_jobs_take_turns_without_using_attempts(self):
        self.builder = in_sequence(lambda state: time.sleep(0.1), reply)
        for name in "abc":
            add(name)
        self.assertEqual(work(self.handler, concurrency=3, attempts=1), [])
        log = max((result(name)["log"] for name in "abc"), key=len)
        self.assertCountEqual(log[::2], "abc")
        self.assertEqual(log[1::2], [f"re: {name}" for name in log[::2]])

    def test_retry_continues_the_turn_and_a_forgotten_name_begins_another(self):
        self.builder = in_sequence(reply, failing_once())
        self.assertRaises(OSError, self.run_turn, "a", thread_id="a")
        self.assertEqual(self.run_turn("a", thread_id="a"), ["a", "re: a"])
        forget("a")
        self.assertEqual(self.run_turn("a", thread_id="a"), ["a", "re: a"] * 2)

    def test_thread_that_is_named_after_a_finished_job_has_further_turns(self):
        self.run_turn("a", thread_id="a")
        self.assertEqual(self.run_turn("b", thread_id="a"), ["a", "re: a", "b", "re: b"])

    def test_failed_tool_is_owed_before_the_turn_saves_its_node(self):
        @tool(once_per=[], key="key", repeat=True)
        def refund(key):
            raise TimeoutError

        def apologize(state):
            with suppress(TimeoutError):
                refund()

        def look(state):
            events.extend(each.event for each in history("a"))

        events = []
        self.builder = in_sequence(apologize, look)
        with self.assertRaisesRegex(RuntimeError, "may have taken effect"):
            self.run_turn("a", durability="sync")
        self.assertIn("effect_unknown", events)

    def test_turn_keeps_the_thread_while_its_job_is_open_or_unknown(self):
        @tool(once_per=[])
        def send():
            raise TimeoutError

        def before_graph(held):
            with turn(self.saver, held, "thread"):
                raise OSError

        self.builder = in_sequence(lambda state: send(), reply)
        self.assertRaises(OSError, self.run_job, before_graph, name="a")
        for error in TimeoutError, EffectUnknown:
            self.assertRaisesRegex(Retry, "'a'", self.run_turn, "b")
            self.assertRaises(error, self.run_turn, "a")
        self.assertEqual(self.job("a").state, "unknown")
        self.assertRaisesRegex(Retry, "'a'", self.run_turn, "b")
        resolve("a", "send()", attempt=1, done=None)
        self.run_turn("a")
        self.builder = in_sequence(reply)
        self.assertEqual(self.run_turn("b"), ["a", "re: a", "b", "re: b"])

    def test_retry_does_not_wait_for_the_lease_of_its_own_dead_worker(self):
        self.builder = in_sequence(failing_once(reply))
        with mock.patch.object(ThreadLease, "release", mock.AsyncMock()):  # as after a crash
            self.assertRaises(OSError, self.run_turn, "a")
        self.assertEqual(self.run_turn("a"), ["a", "re: a"])

    def test_retry_leaves_the_lease_of_a_cancelled_turn(self):
        with mock.patch.object(ThreadLease, "release", mock.AsyncMock()):  # it is still running
            self.attempt(self.handler, name="a")
        cancel("a")
        for _ in range(2):
            self.assertRaisesRegex(Retry, "which holds", self.run_turn, "b")

    def test_stale_attempt_leaves_the_lease_of_its_successor(self):
        def stale(held):
            self.expire_leases()
            with mock.patch.object(ThreadLease, "release", mock.AsyncMock()):  # it is still running
                self.attempt(self.handler)
            self.handler(held)

        self.assertRaises((Retry, LeaseLost), self.run_job, stale)
        self.assertRaisesRegex(Taken, "/2 on ", hold("thread").__enter__)

    def pause_in_turn(self, meanwhile):
        """Let both leases expire before the first checkpoint, which would renew one."""

        def handler(held):
            with turn(self.saver, held, "thread") as this:
                self.expire_leases()
                meanwhile()
                graph = self.builder.compile(this.checkpointer)
                return graph.invoke({"log": ["paused"]}, this.config)["log"]

        return self.run_job(handler, name="a")

    def test_waiting_job_does_not_take_the_lease_of_a_paused_turn(self):
        log = self.pause_in_turn(lambda: self.assertRaises(Retry, self.run_turn, "b"))
        self.assertEqual(log, ["paused", "re: paused"])

    def test_stale_attempt_writes_no_checkpoint(self):
        self.assertRaises(LeaseLost, self.pause_in_turn, lambda: self.run_turn("a"))
        self.assertEqual(self.saver.get(CONFIG)["channel_values"]["log"], ["a", "re: a"])

    def test_overtaken_turn_gives_up(self):
        self.builder = in_sequence(failing_once(), reply)
        self.assertRaises(OSError, self.run_turn, "a")
        cancel("a")
        self.assertEqual(self.run_turn("b"), ["a", "b", "re: b"])
        retry("a")
        self.assertRaisesRegex(GiveUp, "another turn", self.run_turn, "a")

    def test_turn_that_other_code_has_overtaken_gives_up(self):
        self.attempt(self.handler)
        with hold("thread") as held:
            self.builder.compile(fenced(self.saver, held)).invoke({"log": ["other"]}, CONFIG)
        self.assertRaisesRegex(GiveUp, "other code", self.run_turn, "job")

    def test_unfinished_run_that_is_not_a_turn_must_finish_first(self):
        self.builder = in_sequence(failing_once(), lambda state: {"log": [interrupt("sure?")]})
        graph = self.builder.compile(self.saver)
        self.assertRaises(OSError, graph.invoke, {"log": ["old"]}, CONFIG)
        self.assertRaisesRegex(GiveUp, "unfinished run", self.run_turn, "a")
        graph.invoke(None, CONFIG)
        retry("a")
        self.assertEqual(self.run_turn("a", Command(resume="yes")), ["old", "yes"])

    def test_unfinished_run_is_found_behind_a_join(self):
        builder = self.builder = StateGraph(State).add_node("z", failing_once())
        for name in "xy":
            builder.add_node(name, lambda state: None).add_edge(START, name)
        builder.add_edge(["x", "y"], "z")
        self.assertRaises(OSError, builder.compile(self.saver).invoke, {"log": []}, CONFIG)
        self.assertRaisesRegex(GiveUp, "unfinished run", self.run_turn, "a")

    def test_retry_from_an_older_checkpoint_is_refused(self):
        def edit_message(held):
            with turn(self.saver, held, "thread") as this:
                question = None if this.has_started else {"log": ["edited"]}
                return self.builder.compile(this.checkpointer).invoke(question, older)

        self.run_turn("a")
        older = self.saver.get_tuple(CONFIG).config
        self.attempt(edit_message)
        self.assertRaisesRegex(RuntimeError, "checkpoint_id", self.run_job, edit_message)

    def test_turn_that_begins_during_the_wait_for_the_lease_keeps_the_thread(self):
        async def begin_another_first(*arguments):
            with mock.patch.object(ThreadLease, "acquire", acquire):
                self.attempt(self.handler, name="a")
            return await acquire(*arguments)

        acquire = ThreadLease.acquire
        with mock.patch.object(ThreadLease, "acquire", begin_another_first):
            self.assertRaisesRegex(Retry, "turn of 'a'", self.run_turn, "b")

    def test_turn_and_hold_exclude_each_other(self):
        with hold("thread"):
            self.assertRaises(Retry, self.run_turn, "a")
        self.builder = in_sequence(lambda state: hold("thread").__enter__())
        self.assertRaises(Taken, self.run_turn, "a")
        with hold("thread"):
            pass

    def test_block_that_is_never_left_does_not_keep_the_thread(self):
        def handler(held):
            if held.name == "forgetful":
                turn(self.saver, held, "thread").__enter__()
            else:
                self.handler(held)

        add("forgetful"), add("next")
        self.assertEqual(work(handler, ttl=1, attempts=1), [])

    def test_thread_lease_is_renewed(self):
        def outlast_ttl(state):
            time.sleep(1.5)
            self.assertRaises(Taken, hold("thread").__enter__)

        self.builder = in_sequence(outlast_ttl, reply)
        add("a")
        self.assertEqual(work(self.handler, attempts=1, ttl=1), [])

    def test_node_that_swallows_a_decision_is_not_checkpointed(self):
        @tool(once_per=[], refusals=[Retry])
        def refund():
            if not self.calls:
                self.calls.append("asked")
                raise Retry(0)
            return "paid"

        def apologize(state):
            with suppress(Retry):
                return {"log": [refund()]}
            return {"log": ["sorry"]}

        self.builder = in_sequence(apologize)
        self.assertRaises(Retry, self.run_turn, "a")
        self.assertEqual(self.run_turn("a"), ["a", "paid"])

    def test_pending_write_without_its_checkpoint_does_not_count_as_a_start(self):
        self.run_turn("a")
        with self.losing_writes("put"):
            self.assertRaises(OSError, self.run_turn, "b")
        self.assertEqual(self.run_turn("b"), ["a", "re: a", "b", "re: b"])

    def test_update_of_the_state_does_not_count_as_a_start(self):
        def handler(held):
            with turn(self.saver, held, "thread") as this:
                graph = self.builder.compile(this.checkpointer)
                graph.update_state(this.config, {"log": ["note"]})
                return graph.invoke(None if this.has_started else {"log": ["b"]}, this.config)

        self.run_turn("a")
        self.assertEqual(self.run_job(handler)["log"][-3:], ["note", "b", "re: b"])

    def test_retry_that_streams_tokens_logs_a_warning(self):
        self.attempt(self.handler)
        with self.assertNoLogs("leasekit", "WARNING"):
            self.attempt(self.handler)
        with self.assertLogs("leasekit", "WARNING"):
            self.run_job(partial(self.handler, stream_mode="messages"))

    def test_retry_does_not_pass_a_breakpoint(self):
        self.builder = in_sequence(lambda state: None, reply)
        stop = partial(self.handler, interrupt_before=["n1"])
        self.attempt(stop, name="a")
        self.assertEqual(self.run_job(stop, name="a"), {"log": ["a"]})
        approve = partial(self.handler, question=Command(resume=True), interrupt_before=["n1"])
        self.assertEqual(self.run_job(approve, name="b"), {"log": ["a", "re: a"]})
        self.attempt(stop := partial(self.handler, interrupt_after=["n0"]))
        self.assertRaisesRegex(GiveUp, "interrupt_after", self.run_job, stop)

    def test_turn_takes_the_threads_own_name_once_that_is_forgotten(self):
        self.run_turn("thread")
        self.assertRaisesRegex(Retry, "forgotten", self.pause_in_turn, lambda: forget("thread"))
        self.assertEqual(self.run_turn("a"), ["thread", "re: thread", "a", "re: a"])

    def test_stale_attempt_writes_nothing_although_its_lease_has_another_name(self):
        self.run_turn("thread")
        self.assertRaises(
            LeaseLost, self.pause_in_turn, lambda: [forget("thread"), self.run_turn("a")]
        )

    def test_langgraph_with_other_internals_is_refused(self):
        with mock.patch("leasekit.agents.langgraph_internals.find_run", return_value=None):
            self.assertRaisesRegex(TypeError, "internals", self.run_turn, "a")

    def test_misuse_is_refused(self):
        def two_messages(held):
            self.handler(held), self.handler(held)

        def other_thread(held):
            with turn(self.saver, held, "another") as this:
                self.builder.compile(this.checkpointer).invoke({"log": ["a"]}, CONFIG)

        async def other_statement(held):
            async with turn(self.saver, held, "thread"):
                pass

        def same_question_again(held):
            with turn(self.saver, held, "thread") as this:
                self.builder.compile(this.checkpointer).invoke({"log": ["a"]}, this.config)

        self.assertRaisesRegex(RuntimeError, "each message", self.run_job, two_messages)
        self.assertRaisesRegex(RuntimeError, "pass None", self.run_job, same_question_again)
        self.assertRaisesRegex(ValueError, "turn's config", self.run_job, other_thread)
        self.assertRaisesRegex(TypeError, "`with`", self.run_job, other_statement)
        with hold("once", once=True) as held:
            self.assertRaises(ValueError, turn, self.saver, held, "thread")


class PostgresTurnTest(PostgresMixin, TurnTest):
    pass
