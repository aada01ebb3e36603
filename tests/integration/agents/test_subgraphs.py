"""A replay does not pass one step's subgraph or `@task` to other code of its LangGraph task."""

import asyncio
import os
import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import Context
from inspect import iscoroutinefunction
from unittest import mock

from langchain_core.runnables.config import ContextThreadPoolExecutor
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.func import task
from langgraph.types import Command, RetryPolicy, interrupt

from leasekit import GiveUp, NotPerformed, Retry
from leasekit.agents.replay import stored_calls
from leasekit.records.steps import store
from leasekit.testing import run_job
from tests.holds.effects.support import EffectTestCase
from tests.integration.agents.graphs import CONFIG, graph_of
from tests.support.holds import TIMEOUT_SECONDS


class SubgraphTest(EffectTestCase):
    """The refund of B fails once. `calls` has the refunds that were paid."""

    def setUp(self):
        super().setUp()
        self.failures = {"B": ConnectionError()}

    def refund(self, order):
        if error := self.failures.pop(order, None):
            raise error
        self.calls.append(order)
        return f"paid {order}"

    def new_subgraph(self):
        return graph_of(lambda state: {"text": self.refund(state["text"])})

    def run_attempts(self, new_node, answer=None, retry_policy=None, failures=1):
        """Return the graph's text after the attempts that fail, and one more."""
        saver = InMemorySaver()

        def handler(held):
            graph = graph_of(node := new_node(held), checkpointer=saver)
            graph.retry_policy = [retry_policy] if retry_policy else []
            start = {"text": ""} if held.epoch == 1 else answer
            if iscoroutinefunction(node):
                state = asyncio.run(graph.ainvoke(start, CONFIG))
            else:
                state = graph.invoke(start, CONFIG)
            if "__interrupt__" in state:
                raise Retry(after=0)
            return state["text"]

        for _ in range(failures):
            with suppress(ConnectionError, Retry):
                run_job(handler, db=os.environ["LEASES_DB"])
        return run_job(handler, db=os.environ["LEASES_DB"])

    def assert_both_are_paid(self, new_node):
        self.assertEqual(self.run_attempts(new_node), ["paid A", "paid B"])
        self.assertCountEqual(self.calls, "AB")

    def test_subgraph_after_a_replayed_step(self):
        def new_node(held):
            def delegate(order):
                return self.new_subgraph().invoke({"text": order})["text"]

            wrapped = held.tool(once_per=["order"], repeat=True)(delegate)
            return lambda state: {"text": [wrapped("A"), delegate("B")]}

        self.assert_both_are_paid(new_node)

    def test_step_whose_stored_key_is_from_another_installation(self):
        def new_node(held):
            def delegate(order):
                return self.new_subgraph().invoke({"text": order})["text"]

            if held.epoch == 1:
                self.assertRaises(NotPerformed, held.effect, "A", self.refuse)
                self.execute("UPDATE leases_effect SET operation_id = 'salvaged'")
            return lambda state: {
                "text": [held.effect("A", lambda _: delegate("A")), delegate("B")]
            }

        self.assert_both_are_paid(new_node)

    def test_parallel_steps_that_start_in_another_order(self):
        def new_node(held):
            @held.tool(once_per=["order"], repeat=True)
            async def delegate(order):
                await asyncio.sleep(0.2 if (order, held.epoch) == ("B", 1) else 0)
                return (await self.new_subgraph().ainvoke({"text": order}))["text"]

            async def node(state):
                return {"text": await asyncio.gather(delegate("A"), delegate("B"))}

            return node

        self.assert_both_are_paid(new_node)

    def test_task_after_a_replayed_effect(self):
        def new_node(held):
            @task
            async def refund(order):
                return self.refund(order)

            async def refund_a(key):
                return await refund("A")

            async def node(state):
                return {"text": [await held.effect("A", refund_a), await refund("B")]}

            return node

        self.assert_both_are_paid(new_node)

    def test_step_on_a_plain_thread_finds_the_config_in_its_closure(self):
        def new_node(held):
            def node(state, config):
                @held.tool(once_per=["order"], repeat=True)
                def delegate(order):
                    return self.new_subgraph().invoke({"text": order}, config)["text"]

                with ThreadPoolExecutor(1) as pool:
                    return {"text": list(pool.map(delegate, "AB"))}

            return node

        self.assert_both_are_paid(new_node)

    def test_subgraph_that_a_step_runs_on_a_plain_thread(self):
        def new_node(held):
            def node(state, config):
                @held.tool(once_per=["order"], repeat=True)
                def delegate(order):
                    with ThreadPoolExecutor(1) as pool:
                        run = pool.submit(self.new_subgraph().invoke, {"text": order}, config)
                    return run.result()["text"]

                return {"text": list(map(delegate, "AB"))}

            return node

        self.assert_both_are_paid(new_node)

    def test_graph_on_a_plain_thread_keeps_the_subgraph_of_a_parallel_tool(self):
        def handler(held):
            has_started, has_run = threading.Event(), threading.Event()

            def send(key):
                has_started.set()
                has_run.wait(TIMEOUT_SECONDS)

            def node(state):
                with ContextThreadPoolExecutor(1) as pool:
                    sent = pool.submit(held.effect, "send", send)
                    has_started.wait(TIMEOUT_SECONDS) if held.epoch == 1 else sent.result()
                    first = self.new_subgraph().invoke({"text": "A"})["text"]
                    has_run.set()
                return {"text": [first, self.new_subgraph().invoke({"text": "B"})["text"]]}

            start = {"text": ""} if held.epoch == 1 else None
            return Context().run(graph_of(node, checkpointer=saver).invoke, start, CONFIG)["text"]

        saver, db = InMemorySaver(), os.environ["LEASES_DB"]
        self.assertRaises(ConnectionError, run_job, handler, db=db)
        self.assertEqual((run_job(handler, db=db), self.calls), (["paid A", "paid B"], ["A", "B"]))

    def test_effect_with_a_subgraph_is_not_taken_for_a_tool_of_the_same_name(self):
        def new_node(held):
            @held.tool(once_per=["order"], repeat=True)
            def refund(order):
                return self.refund(order)

            def delegate(key):
                return self.new_subgraph().invoke({"text": "A"})["text"]

            def node(state):
                first = held.effect("refund", delegate)
                if error := self.failures.pop("B", None):
                    raise error
                return {"text": [first, refund("B")]}

            return node

        self.assert_both_are_paid(new_node)

    def test_subgraph_that_takes_the_position_of_a_step_gives_up(self):
        def new_node(held):
            def delegate(order):
                return self.new_subgraph().invoke({"text": order})["text"]

            calls = [lambda: held.effect("A", lambda _: delegate("A")), lambda: delegate("B")]
            return lambda state: {
                "text": [each() for each in calls[:: 1 if held.epoch == 1 else -1]]
            }

        self.assertRaisesRegex(GiveUp, "before step 'A'", self.run_attempts, new_node)

    def test_check_gets_neither_the_subgraph_of_its_function_nor_that_of_an_earlier_check(self):
        def new_node(held):
            def send(key):
                graph_of(lambda state: {"text": "draft"}).invoke({"text": ""})
                self.refund("B")
                raise ConnectionError

            def check(key):
                search = graph_of(lambda state: {"text": "paid B" if self.calls else None})
                return search.invoke({"text": key})["text"]

            return lambda state: {"text": held.effect("B", send, check=check, repeat=True)}

        self.assertEqual((self.run_attempts(new_node, failures=2), self.calls), ("paid B", ["B"]))

    def test_check_keeps_its_subgraph_although_an_outage_has_delayed_storing_the_position(self):
        def new_node(held):
            def check(key):
                outage = sqlite3.OperationalError("database is locked")
                with mock.patch.object(stored_calls, "add_positions", side_effect=outage):
                    return self.new_subgraph().invoke({"text": "A"})["text"]

            def node(state):
                first = held.effect("A", lambda key: self.refund("first"), check=check)
                return {"text": [first, self.new_subgraph().invoke({"text": "B"})["text"]]}

            return node

        self.failures["first"] = ConnectionError()
        self.assertEqual(self.run_attempts(new_node, failures=2), ["paid A", "paid B"])

    def test_repeated_step_does_not_get_the_subgraph_that_followed_its_refusal(self):
        def new_node(held):
            @held.tool(once_per=[], repeat=True)
            def refund():
                if refusals:
                    raise refusals.pop()
                return held.epoch > 1 and self.new_subgraph().invoke({"text": "C"})["text"]

            def node(state):
                with suppress(NotPerformed):
                    return {"text": refund()}
                self.new_subgraph().invoke({"text": "A"})
                with mock.patch.object(store, "record", side_effect=ConnectionError):
                    return {"text": refund()}

            return node

        refusals = [NotPerformed()]
        self.assertEqual(self.run_attempts(new_node), "paid C")

    def test_step_that_was_cut_off_after_its_subgraph_and_is_confirmed_by_check(self):
        def new_node(held):
            def delegate(key):
                self.new_subgraph().invoke({"text": "A"})
                raise SystemExit  # after which, as after SIGKILL, nothing is stored

            def node(state):
                try:
                    first = held.effect("A", delegate, check=lambda key: "paid A")
                except SystemExit:
                    raise ConnectionError from None
                return {"text": [first, self.new_subgraph().invoke({"text": "B"})["text"]]}

            return node

        self.failures.clear()
        self.assert_both_are_paid(new_node)

    def test_task_keeps_its_position_after_a_retry_of_the_node(self):
        def new_node(held):
            refund = task(lambda order: self.refund(order))

            def node(state):
                if failures:
                    raise failures.pop()
                first = held.effect("A", lambda key: refund("A").result())
                interrupt("go on?")
                return {"text": [first, refund("B").result()]}

            return node

        failures, self.failures = [ConnectionError()], {}
        policy = RetryPolicy(initial_interval=0, jitter=False)
        text = self.run_attempts(new_node, Command(resume="yes"), retry_policy=policy)
        self.assertEqual((text, self.calls), (["paid A", "paid B"], ["A", "B"]))

    def test_task_before_a_step_that_succeeds_in_a_retry_of_the_node(self):
        def new_node(held):
            echo = task(lambda text: text)

            def node(state):
                order = echo("B").result()
                paid = held.effect("pay", lambda key: self.refund(order), repeat=True)
                interrupt("go on?")
                return {"text": [paid, echo("next").result()]}

            return node

        policy = RetryPolicy(initial_interval=0, jitter=False)
        text = self.run_attempts(new_node, Command(resume="yes"), retry_policy=policy)
        self.assertEqual(text, ["paid B", "next"])

    def test_subgraph_has_the_same_namespace_inside_a_step_and_resumes_there(self):
        def new_node(held):
            def pay(state, config):
                self.assertRegex(config["configurable"]["checkpoint_ns"], r"^n0:[^|]+\|n0:")
                return {"text": self.refund("A")}

            subgraph = graph_of(pay, lambda state: {"text": interrupt("more?")})
            return lambda state: held.effect("agent", lambda _: subgraph.invoke(state), repeat=True)

        text = self.run_attempts(new_node, Command(resume="no"))
        self.assertEqual((text, self.calls), ("no", ["A"]))
