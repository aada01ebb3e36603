"""A job that answers an interrupt resumes the tasks of an earlier turn."""

import gc
import sqlite3
import threading
import weakref
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from functools import partial
from unittest import mock

from langgraph.func import task
from langgraph.graph import START, StateGraph
from langgraph.types import Command, RetryPolicy, Send, interrupt

from leasekit import (
    GiveUp,
    cancel,
    forget,
    retry,
    sql,
)
from leasekit.agents import current, tool
from leasekit.langgraph import turn
from leasekit.records.events.logger import warn_once
from tests.integration.agents.graphs import CONFIG
from tests.integration.agents.models import URL
from tests.integration.agents.turns import State, TurnTestCase, failing_once, in_sequence, reply
from tests.integration.support.backend import PostgresMixin
from tests.support.holds import TIMEOUT_SECONDS


class AnswerTest(TurnTestCase):
    """Each answer reaches its own question once, whatever fails."""

    def list_questions(self):
        return self.builder.compile(self.saver).get_state(CONFIG).interrupts

    def test_retried_answer_does_not_reach_the_next_question(self):
        def ask_twice(state):
            first = interrupt("first?")
            self.fail_between(state)
            return {"log": [first, interrupt("second?")]}

        builders = {
            "node": in_sequence(ask_twice),
            "subgraph": in_sequence(in_sequence(ask_twice).compile()),
        }
        for kind, self.builder in builders.items():
            for form in "plain", "with ID":
                with self.subTest(kind=kind, form=form):
                    self.saver.delete_thread("thread")
                    self.fail_between, name = failing_once(), f"{kind} {form}"
                    self.run_turn(f"{name} 1")
                    answer = {self.list_questions()[0].id: "yes"} if form == "with ID" else "yes"
                    self.assertRaises(OSError, self.run_turn, f"{name} 2", Command(resume=answer))
                    self.attempt(
                        lambda h, a=answer: self.handler(h, Command(resume=a)), name=f"{name} 2"
                    )
                    log = self.run_turn(f"{name} 2", Command(resume=answer))
                    self.assertEqual(log[-1], "second?")
                    log = self.run_turn(f"{name} 3", Command(resume="no"))
                    self.assertEqual(log[-2:], ["yes", "no"])

    def test_answer_survives_a_failure_before_its_question(self):
        def ask(state):
            self.fail_before(state)
            return {"log": [interrupt("sure?")]}

        self.builder = in_sequence(ask)
        for form in "plain", "with ID":
            self.fail_before = lambda state: None
            self.run_turn(f"{form} 1")
            self.fail_before = failing_once()
            answer = {self.list_questions()[0].id: form} if form == "with ID" else form
            self.assertRaises(OSError, self.run_turn, f"{form} 2", Command(resume=answer))
            self.assertEqual(self.run_turn(f"{form} 2", Command(resume=answer))[-1], form)

    def test_answer_survives_when_only_its_sibling_was_saved(self):
        builder = self.builder = StateGraph(State)
        builder.add_node("ask", lambda state: {"log": [interrupt(state["log"][0])]})
        builder.add_conditional_edges(START, lambda _: [Send("ask", {"log": [x]}) for x in "AB"])
        self.run_turn("first")
        answers = Command(resume={each.id: f"yes {each.value}" for each in self.list_questions()})
        with (
            self.losing_writes("put"),
            self.losing_writes("put_writes", lambda _, writes, *more: "yes B" in str(writes)),
        ):
            self.assertRaises(OSError, self.run_turn, "second", answers)
        self.assertEqual(self.run_turn("second", answers), ["first", "yes A", "yes B"])

    def ask_in_sequence(self, *questions):
        return in_sequence(*(lambda s, each=each: {"log": [interrupt(each)]} for each in questions))

    def test_second_command_of_one_checkpoint_survives_a_failure(self):
        def ask_twice(state):
            first = interrupt("first?")
            self.fail_between(state)
            return {"log": [first, interrupt("second?")]}

        self.builder, self.fail_between = in_sequence(ask_twice), lambda state: None
        self.run_turn("a")
        self.run_turn("b", Command(resume="yes", update={"log": ["b"]}))
        self.fail_between, answer = failing_once(), Command(resume="no", update={"log": ["c"]})
        with self.losing_writes("put_writes", lambda _, writes, *more: "'c'" not in str(writes)):
            self.assertRaises(OSError, self.run_turn, "c", answer)
        self.assertEqual(self.run_turn("c", answer), ["a", "b", "c", "yes", "no"])

    def test_answer_is_used_once_by_a_subgraph_that_saves_on_exit(self):
        self.builder = in_sequence(self.ask_in_sequence("first?", "second?").compile())
        self.run_turn("a", durability="exit")
        self.attempt(partial(self.handler, question=Command(resume="yes"), durability="exit"))
        log = self.run_turn("job", Command(resume="yes"), durability="exit")
        self.assertEqual(log, ["a", "second?"])

    def test_answer_is_used_by_a_subgraph_that_finishes_without_a_write(self):
        self.builder = in_sequence(self.ask_in_sequence("inner?").compile())
        self.builder.add_node("other", lambda state: interrupt("outer?")).add_edge(START, "other")
        self.run_turn("a", durability="exit")
        answer = {each.id: "yes" for each in self.list_questions() if each.value == "inner?"}
        log = self.run_turn("b", Command(resume=answer), durability="exit")
        self.assertEqual(log[-2:], ["yes", "outer?"])

    def test_questions_stay_open_after_a_failure_outside_the_run(self):
        def fail_after_run(held):
            with turn(self.saver, held, "thread") as this:
                self.builder.compile(this.checkpointer).invoke({"log": ["a"]}, this.config)
                raise GiveUp

        def ask_after_error(state):
            with suppress(ZeroDivisionError):
                task(lambda: 1 / 0)().result()
            return {"log": [interrupt("sure?")]}

        self.builder = in_sequence(ask_after_error).add_node("other", ask_after_error)
        self.builder.add_edge(START, "other")
        self.assertRaises(GiveUp, self.run_job, fail_after_run)
        self.assertRaises(RuntimeError, self.run_turn, "without ID", Command(resume="yes"))
        cancel("without ID")
        answers = Command(resume={each.id: "yes" for each in self.list_questions()})
        self.assertEqual(self.run_turn("with IDs", answers), ["a", "yes", "yes"])

    def test_answer_to_a_breakpoint_does_not_reach_a_later_question(self):
        self.builder = in_sequence(lambda state: None, lambda state: {"log": [interrupt("sure?")]})
        self.run_turn("a", interrupt_before=["n0"])
        self.attempt(partial(self.handler, question=Command(resume="go")), name="b")
        self.assertEqual(self.run_turn("b"), ["a", "sure?"])

    def test_failure_between_answered_questions_keeps_their_answers(self):
        def ask_three_times(state):
            first = interrupt("name?")
            self.fail_between(state)
            return {"log": [first, interrupt("city?"), interrupt("pay?")]}

        self.builder, self.fail_between = in_sequence(ask_three_times), lambda state: None
        self.run_turn("a")
        for answer in "Ada", "Paris":
            self.run_turn(answer, Command(resume=answer))
        self.fail_between = failing_once()
        self.assertRaises(OSError, self.run_turn, "b", Command(resume="yes"))
        self.assertEqual(self.run_turn("b"), ["a", "Ada", "Paris", "yes"])

    def test_answer_without_its_question_gives_up(self):
        self.builder = self.ask_in_sequence("sure?")
        self.run_turn("a")
        outdated = Command(resume={self.list_questions()[0].id: "yes"})
        self.run_turn("b")
        self.assertRaisesRegex(GiveUp, "no open question", self.run_turn, "c", outdated)
        self.assertRaisesRegex(
            GiveUp, "earlier question", self.run_turn, "?", Command(resume="yes")
        )
        answer = Command(resume={self.list_questions()[0].id: "no"})
        self.assertEqual(self.run_turn("d", answer), ["a", "b", "no"])
        self.assertRaisesRegex(GiveUp, "no open question", self.run_turn, "e", Command(resume="no"))

    def test_turn_that_was_abandoned_is_resumed_only_by_its_own_job(self):
        def swallow_failure(held):
            with turn(self.saver, held, "thread") as this, suppress(OSError):
                self.builder.compile(this.checkpointer).invoke(yes, this.config)

        yes, no = Command(resume="yes"), Command(resume="no")
        self.builder = in_sequence(failing_once(lambda state: {"log": [interrupt("sure?")]}))
        self.run_turn("a")
        self.assertRaises(OSError, self.run_turn, "b", yes)
        cancel("b")
        self.assertRaisesRegex(GiveUp, "cannot be resumed", self.run_turn, "c", no)
        retry("b")
        self.assertEqual(self.run_turn("b", yes), ["a", "yes"])

        self.builder = in_sequence(failing_once(lambda state: {"log": [interrupt("sure?")]}))
        self.run_turn("d")
        self.run_job(swallow_failure)
        self.assertRaisesRegex(GiveUp, "cannot be resumed", self.run_turn, "e", no)
        self.assertEqual(self.run_turn("f")[-2:], ["f", "sure?"])


class HandoverTest(TurnTestCase):
    """A task that runs again after its interrupt does not repeat its calls."""

    def setUp(self):
        super().setUp()

        @tool(once_per=["to"])
        def send(to, body):
            self.calls.append(to)

        def draft_send_and_ask(state):
            draft = self.ask_model(state)["log"][0]
            send(state["log"][-1], draft)
            return {"log": [draft, interrupt(draft), interrupt("really?")]}

        self.send, self.node = send, draft_send_and_ask
        self.builder = in_sequence(self.node)

    def test_answers_replay_the_calls_although_their_jobs_are_forgotten(self):
        draft = self.run_turn("a")[-1]
        forget("a")
        self.attempt(partial(self.handler, question=Command(resume="yes")), name="b")
        self.run_turn("b")
        forget("b")
        self.assertEqual(self.run_turn("b", Command(resume="sure")), ["a", draft, "yes", "sure"])
        self.assertEqual((self.calls, len(self.requests)), (["a"], 1))

    def loop_over_answers(self, call, ask=interrupt):
        def chat(state):
            while ask("anything else?"):
                call()

        warn_once.cache_clear()
        self.builder = in_sequence(chat)
        self.run_turn("a")
        self.run_turn("b", Command(resume="again"))
        self.run_turn("c", Command(resume="again"))

    def test_node_that_makes_an_equal_call_after_another_answer_gives_up(self):
        with self.assertRaisesRegex(GiveUp, "again after an answer"):
            self.loop_over_answers(partial(self.send, "ada", "hello"))
        self.assertEqual(self.calls, ["ada"])

    def test_equal_call_after_the_answer_to_a_subgraph_logs_a_warning(self):
        subgraph = in_sequence(lambda state: {"log": [interrupt("ok?")]}).compile()
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.loop_over_answers(
                partial(self.send, "ada", "hello"), lambda _: subgraph.invoke({"log": []})
            )
        self.assertIn("only replays", logs.output[0])

    def test_repeatable_tool_that_a_loop_calls_again_logs_a_warning(self):
        @tool(once_per=[], repeat=True)
        def now():
            return "9:00"

        with self.assertLogs("leasekit", "WARNING") as logs:
            self.loop_over_answers(now)
        self.assertIn("only replays", logs.output[0])

    def test_equal_call_in_another_rounds_tool_logs_a_warning(self):
        @tool(once_per=["number"], repeat=True)
        def delegate(number):
            self.send("ada", "hello")

        @task
        def ask(question):
            return interrupt(question)

        numbers = iter([1, 1, 2])  # the last job replays the first round
        with self.assertLogs("leasekit", "WARNING") as logs:
            self.loop_over_answers(lambda: delegate(next(numbers)), lambda q: ask(q).result())
        self.assertIn("only replays", logs.output[0])

    def test_call_after_a_new_answer_logs_a_warning_but_one_that_precedes_it_does_not(self):
        @tool(once_per=[], repeat=True)
        def now():
            return "9:00"

        def confirm(state):
            if "moved" not in self.calls:
                now()
            interrupt("ok?")
            if "moved" in self.calls:
                now()

        warn_once.cache_clear()
        self.builder = in_sequence(lambda state: {"log": [now()]}, confirm)
        self.run_turn("a")
        with self.assertNoLogs("leasekit", "WARNING"):
            self.run_turn("b", Command(resume="yes"))
        self.run_turn("c")
        self.calls.append("moved")
        with self.assertLogs("leasekit", "WARNING"):
            self.run_turn("d", Command(resume="yes"))

    def test_retried_node_uses_its_copies_afresh(self):
        def send_and_ask(state):
            self.send("ada", "hello")
            fail(interrupt("ok?"))
            self.send("bob", "hello"), self.send("bob", "hello")  # which is this job's own

        fail, policy = (
            failing_once(),
            RetryPolicy(retry_on=OSError, initial_interval=0, jitter=False),
        )
        self.builder = StateGraph(State).add_node("ask", send_and_ask, retry_policy=policy)
        self.builder.set_entry_point("ask")
        self.run_turn("a")
        warn_once.cache_clear()
        with self.assertNoLogs("leasekit", "WARNING"):
            self.run_turn("b", Command(resume="yes"))

    def test_answer_does_not_approve_another_draft(self):
        ask = in_sequence(lambda state: {"log": [interrupt("ok?")]}).compile()

        def draft_and_ask(state):
            draft = self.ask_model(state, f"Write to {current().name}.")["log"][0]
            ask.invoke(state)
            self.send("ada", draft)

        self.builder = in_sequence(draft_and_ask)
        self.run_turn("a")
        self.assertRaisesRegex(GiveUp, "nobody has seen", self.run_turn, "b", Command(resume="yes"))
        self.assertEqual(self.calls, [])

    def test_request_after_the_answer_is_new_although_a_cache_has_skipped_one(self):
        def draft_and_ask(state):
            if current().name == "a":
                self.ask_model(state)
            return self.ask_model(state, interrupt("ok?"))

        self.builder = in_sequence(draft_and_ask)
        self.run_turn("a")
        self.run_turn("b", Command(resume="yes"))

    def test_inherited_tool_can_have_continued_its_nodes_conversation(self):
        @tool(once_per=[], repeat=True)
        def draft(plan):
            return chat(("user", "plan"), ("assistant", plan), ("user", "draft"))

        def chat(*messages):
            messages = [{"role": role, "content": text} for role, text in messages]
            return self.client().post(f"{URL}/messages", json={"messages": messages}).json()["id"]

        self.builder = in_sequence(lambda _: {"log": [interrupt(draft(chat(("user", "plan"))))]})
        self.run_turn("a")
        self.assertEqual(self.run_turn("b", Command(resume="yes")), ["a", "yes"])

    def test_parallel_tasks_that_are_answered_one_at_a_time(self):
        def ask_together(state, ask_model=self.ask_model):
            reply = ask_model(state)
            both_have_asked.wait()  # an equal request after an action counts as a second run
            return reply

        both_have_asked = threading.Barrier(2, timeout=TIMEOUT_SECONDS)
        builder = self.builder = StateGraph(State).add_node("ask", self.node)
        builder.add_conditional_edges(START, lambda _: [Send("ask", {"log": [x]}) for x in "AB"])
        with mock.patch.object(self, "ask_model", ask_together):
            self.run_turn("first")
        for number in range(4):
            question = builder.compile(self.saver).get_state(CONFIG).interrupts[0]
            log = self.run_turn(str(number), Command(resume={question.id: "yes"}))
        self.assertEqual((log.count("yes"), sorted(self.calls)), (4, ["A", "B"]))

    def test_edited_state_is_resumed_unless_the_node_would_repeat_its_calls(self):
        def edit(select=lambda state: state.config, **options):
            graph = self.builder.compile(self.saver)
            graph.update_state(select(graph.get_state(CONFIG, subgraphs=True)), None, **options)

        yes = Command(resume="yes")
        self.builder = in_sequence(self.node, reply)
        self.run_turn("a")
        edit(as_node=START)
        self.assertRaisesRegex(GiveUp, "update_state", self.run_turn, "b", yes)
        edit(as_node="n0")
        self.assertEqual(self.run_turn("c", yes)[-1], "re: a")

        self.builder = in_sequence(in_sequence(self.node).compile())
        self.run_turn("d")
        edit(lambda state: state.tasks[0].state.config, as_node=START)
        self.assertRaisesRegex(GiveUp, "update_state", self.run_turn, "e", yes)
        self.assertEqual(self.calls, ["a", "d"])

    def test_calls_of_the_handler_belong_to_each_job(self):
        def handler(held):
            with turn(self.saver, held, "thread") as this:
                question = {"log": ["a"]} if held.name == "a" else Command(resume="yes")
                for _ in self.builder.compile(this.checkpointer).stream(question, this.config):
                    self.send("reader", "text")

        for name in "abc":
            self.run_job(handler, name=name)
        self.assertEqual(self.calls, ["a", "reader", "reader", "reader"])

    def test_retried_answer_replays_its_own_round_of_a_loop(self):
        @tool(once_per=[])
        def quote():
            self.calls.append(len(self.calls))
            return self.calls[-1]

        self.builder = in_sequence(lambda s: {"log": [interrupt(quote())]}).add_edge("n0", "n0")
        self.run_turn("a")
        self.attempt(partial(self.handler, question=Command(resume="no")), name="b")
        self.assertEqual((self.run_turn("b")[-1], self.calls), (1, [0, 1]))

    def test_finished_tasks_of_a_subgraph_are_not_passed_on_for_good(self):
        def remind(state):
            self.send("ada", "reminder")
            interrupt("paid?")

        self.builder = in_sequence(in_sequence(remind).add_edge("n0", "n0").compile())
        self.run_turn("first")
        for name in "abcd":
            self.run_turn(name, Command(resume="no"))
        self.assertLessEqual(len(self.job("d").details.steps), 3)

    def test_retry_of_a_node_keeps_the_reply_that_its_own_job_has_had_approved(self):
        def draft_and_ask(state):
            draft = self.ask_model(state, f"It is 12:0{len(self.calls)}.")
            return fail({**draft, "answer": interrupt("sure?")})

        fail, policy = (
            failing_once(dict),
            RetryPolicy(retry_on=OSError, initial_interval=0, jitter=False),
        )
        self.builder = StateGraph(State).add_node("n", draft_and_ask, retry_policy=policy)
        self.builder.add_edge(START, "n")

        def resume(held):
            with turn(self.saver, held, held.name) as this:
                self.builder.compile(this.checkpointer).invoke(Command(resume="yes"), this.config)

        for name in "ab":
            self.attempt(partial(self.handler, thread_id=name), name=name)
        self.run_job(resume, name="a")
        self.calls.append("the time passes")
        self.assertRaisesRegex(GiveUp, "times", self.run_job, resume, name="b")
        self.assertEqual(len(self.requests), 2)

    def test_call_that_an_earlier_node_has_made_is_replayed_too(self):
        def send(state):
            self.send("ada", "text")

        self.builder = in_sequence(send, lambda state: {"log": [send(state), interrupt("sure?")]})
        self.run_turn("a")
        self.run_turn("b", Command(resume="yes"))
        self.assertEqual(self.calls, ["ada"])

    def test_job_that_has_acted_without_a_write_has_abandoned_its_turn(self):
        self.builder = in_sequence(lambda state: self.send("ada", interrupt("sure?")))
        self.run_turn("a")
        with self.losing_writes("put"), self.losing_writes("put_writes"):
            self.assertRaises(OSError, self.run_turn, "b", Command(resume="yes"))
        cancel("b")
        self.assertRaisesRegex(
            GiveUp, "cannot be resumed", self.run_turn, "c", Command(resume="yes")
        )
        self.assertEqual(self.calls, ["ada"])

    def test_finished_job_leaves_nothing_in_memory(self):
        def handler(held):
            events.append(weakref.ref(held.lost))
            self.handler(held)

        events = []
        self.run_job(handler)
        gc.collect()
        self.assertIsNone(events[0]())

    def test_new_message_replays_nothing(self):
        for name in "a", "b":
            self.run_turn(name, {"log": ["ada"]})
        self.assertEqual(self.calls, ["ada", "ada"])

    def test_loop_that_returns_to_the_node_makes_new_calls(self):
        def remind(state):
            self.send("ada", "reminder")
            interrupt("paid?")

        loop = in_sequence(remind).add_edge("n0", "n0")
        for name, self.builder in ("graph", loop), ("subgraph", in_sequence(loop.compile())):
            self.calls.clear()
            self.saver.delete_thread("thread")
            self.run_turn(name)
            for number in range(2):
                self.run_turn(f"{name} {number}", Command(resume="no"))
            self.assertEqual(self.calls, ["ada"] * 3)

    def test_call_without_the_context_or_from_an_earlier_attempt_is_replayed(self):
        def send_on_thread(state):
            held = current()
            if held.epoch == 2:
                interrupt("go on?")
            with ThreadPoolExecutor() as pool:
                pool.submit(held.effect, "mail", self.calls.append).result()
            fail(state)

        fail, self.builder = failing_once(), in_sequence(send_on_thread)
        self.assertRaises(OSError, self.run_turn, "a")
        self.run_turn("a")
        self.run_turn("b", Command(resume="yes"))
        self.assertEqual(len(self.calls), 1)

    def test_reply_that_was_shown_for_approval_is_not_replaced(self):
        def draft_and_ask(state):
            interrupt(self.ask_model(state, f"It is 12:0{len(self.requests)}."))

        self.builder = in_sequence(draft_and_ask)
        self.run_turn("a")
        self.assertRaisesRegex(GiveUp, "times", self.run_turn, "b", Command(resume="yes"))
        self.assertEqual([each.discardable for each in self.job("b").details.steps], [False])

    def test_retry_of_a_node_replaces_its_reply_unless_a_tool_has_acted_on_it(self):
        def draft_and_ask(state):
            draft = self.ask_model(state)["log"][0]
            if state["log"][-1] == "acts":
                self.send("ada", draft)
            self.fail_once(state)
            return {"log": [draft, interrupt(draft)]}

        policy = RetryPolicy(retry_on=OSError, initial_interval=0, jitter=False)
        self.builder = StateGraph(State).add_node("n", draft_and_ask, retry_policy=policy)
        self.builder.add_edge(START, "n")
        for name, request_count in ("asks", 2), ("acts", 3):
            self.fail_once = failing_once()
            shown = self.run_turn(name)[-1]
            self.assertEqual(self.run_turn(f"{name} 2", Command(resume="yes"))[-2], shown)
            self.assertEqual(len(self.requests), request_count)

    def test_retry_of_a_node_replaces_a_reply_that_follows_its_answer(self):
        def ask_and_draft(state):
            interrupt("sure?")
            return fail(self.ask_model(state))

        fail = failing_once(dict)
        policy = RetryPolicy(retry_on=OSError, initial_interval=0, jitter=False)
        self.builder = StateGraph(State).add_node("n", ask_and_draft, retry_policy=policy)
        self.builder.add_edge(START, "n")
        self.run_turn("a")
        self.run_turn("b", Command(resume="yes"))
        self.assertEqual(len(self.requests), 2)

    def test_call_that_an_answer_does_not_reach_is_passed_on(self):
        def send_and_ask(state):
            if current().name != "b":
                self.send("ada", "text")
            return {"log": [interrupt("sure?"), interrupt("really?")]}

        self.builder = in_sequence(send_and_ask)
        self.run_turn("a")
        for name in "bc":
            self.run_turn(name, Command(resume="yes"))
        self.assertEqual(self.calls, ["ada"])

    def test_edit_between_two_runs_of_the_answer_repeats_no_call(self):
        def handler(held):
            with turn(self.saver, held, "thread") as this:
                graph = self.builder.compile(this.checkpointer)
                graph.invoke(Command(resume="yes"), this.config)
                graph.update_state(this.config, None, as_node=START)
                graph.invoke(None, this.config)

        self.run_turn("a")
        self.assertRaisesRegex(GiveUp, "update_state", self.run_job, handler)
        self.assertEqual(self.calls, ["a"])

    def test_record_once_is_not_repeated(self):
        def record_and_ask(state):
            with closing(sqlite3.connect(self.folder / "app.db")) as connection:
                sql.create_tables(connection)
                with connection:
                    sql.fence(connection, current())
                    self.calls.append(sql.record_once(connection, current(), "pay"))
            interrupt("sure?")

        self.builder = in_sequence(record_and_ask)
        self.run_turn("a")
        self.assertRaisesRegex(GiveUp, "record_once", self.run_turn, "b", Command(resume="yes"))
        self.assertEqual(self.calls, [True])

    def test_answer_in_the_same_job_replays_the_calls(self):
        def handler(held):
            with turn(self.saver, held, "thread") as this:
                graph = self.builder.compile(this.checkpointer)
                state = graph.invoke({"log": ["a"]}, this.config)
                while "__interrupt__" in state:
                    state = graph.invoke(Command(resume="yes"), this.config)

        self.run_job(handler)
        self.assertEqual((self.calls, len(self.requests)), (["a"], 1))


class PostgresAnswerTest(PostgresMixin, AnswerTest):
    pass


class PostgresHandoverTest(PostgresMixin, HandoverTest):
    pass
