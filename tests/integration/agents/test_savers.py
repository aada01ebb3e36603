"""`fenced` with each of LangGraph's savers. The synchronous ones run on threads."""

import asyncio
import inspect
import operator
import signal
import sqlite3
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import AsyncExitStack, closing, suppress
from contextvars import copy_context
from functools import wraps
from typing import Annotated, TypedDict
from unittest import mock

import psycopg
from langgraph.checkpoint.base import BaseCheckpointSaver, empty_checkpoint
from langgraph.checkpoint.conformance import checkpointer_test, validate
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.checkpoint.postgres import PostgresSaver
from langgraph.checkpoint.postgres.aio import AsyncPostgresSaver
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.checkpoint.sqlite.aio import AsyncSqliteSaver
from langgraph.errors import GraphInterrupt
from langgraph.graph import StateGraph
from langgraph.types import Command, interrupt
from psycopg_pool import AsyncConnectionPool, ConnectionPool

from leasekit import (
    EffectUnknown,
    LeaseLost,
    Retry,
    add,
    cancel,
    coroutines,
    history,
    hold,
    result,
    sql,
    status,
    work,
)
from leasekit.langgraph import fenced
from leasekit.records.events.logger import warn_once
from tests.integration.support.backend import PostgresMixin
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase

UNDER_GEVENT = """
from gevent import monkey
monkey.patch_all()
import asyncio, sys
from langgraph.checkpoint.postgres.aio import AsyncPostgresSaver
from leasekit import hold
from leasekit.langgraph import fenced

async def main(held):
    async with AsyncPostgresSaver.from_conn_string(sys.argv[1]) as saver:
        await saver.setup()
        await fenced(saver, held).adelete_thread("job")

with hold("job") as held:
    asyncio.run(main(held))
"""


class State(TypedDict):
    steps: Annotated[list, operator.add]


def thread(name="job"):
    return {"configurable": {"thread_id": name, "checkpoint_ns": ""}}


def compile_graph(checkpointer, first=lambda state: {"steps": [1]}):
    nodes = [("first", first), ("second", lambda state: {"steps": [2]})]
    return StateGraph(State).add_sequence(nodes).set_entry_point("first").compile(checkpointer)


def as_async(saver):
    """The conformance suite calls only the asynchronous methods."""
    if "Async" in type(saver).__name__:
        return saver

    async def alist(_, *args, **options):
        for item in await asyncio.to_thread(lambda: list(saver.list(*args, **options))):
            yield item

    def on_thread(name):
        return lambda _, *args, **options: asyncio.to_thread(getattr(saver, name), *args, **options)

    names = {"get_tuple", "put", "put_writes", "delete_thread", "prune"} & {*vars(type(saver))}
    methods = {f"a{name}": on_thread(name) for name in names}
    return type("OnThreads", (BaseCheckpointSaver,), {**methods, "alist": alist})()


def put(saver):
    return as_async(saver).aput(thread(), empty_checkpoint(), {}, {})


async def list_all(saver):
    return [each async for each in as_async(saver).alist(None)]


def with_saver(test):
    @wraps(test)
    def run(self):
        async def main():
            async with AsyncExitStack() as stack:
                saver = await self.open_saver(stack)
                if isinstance(self, PostgresMixin) and (setup := saver.setup()):
                    await setup
                await test(self, saver)

        asyncio.run(main())

    return run


class SqliteSaverTest(HoldTestCase):
    async def open_saver(self, stack):
        return stack.enter_context(SqliteSaver.from_conn_string(self.folder / "graph.db"))

    def connect(self):
        return closing(sqlite3.connect(self.folder / "graph.db"))

    async def invoke(self, graph, value, name="job"):
        if "Async" in type(graph.checkpointer).__name__:
            return await graph.ainvoke(value, thread(name))
        return await asyncio.to_thread(graph.invoke, value, thread(name))

    @with_saver
    async def test_conformance(self, saver):
        @checkpointer_test(name=self.id())
        async def factory():
            async with coroutines.hold("job") as held:
                yield as_async(fenced(saver, held))

        report = await validate(factory)
        self.assertEqual([text for each in report.results.values() for text in each.failures], [])
        self.assertTrue(report.passed_all_base())
        self.assertEqual(report.results["prune"].detected, "prune" in vars(type(saver)))

    @with_saver
    async def test_stale_holder_changes_nothing(self, saver):
        writes = {
            "put": lambda stale, config: stale.put(config, empty_checkpoint(), {}, {}),
            "put_writes": lambda stale, config: stale.put_writes(config, [("steps", [0])], "task"),
            "delete_thread": lambda stale, config: stale.delete_thread("job"),
            "prune": lambda stale, config: stale.prune(["job"]),
        }
        for name in writes.keys() & vars(type(saver)):
            with self.subTest(name), suppress(LeaseLost), hold("job", ttl=600) as held:
                stale = fenced(saver, held)
                config = await put(stale)
                cancel("job")
                before = await list_all(saver)
                with self.assertRaises(LeaseLost):
                    await asyncio.to_thread(writes[name], stale, config)
                self.assertEqual(await list_all(saver), before)
        kinds = [event.event for event in history("job")]
        self.assertEqual(kinds.count("transaction_rejected"), kinds.count("started"))

    @with_saver
    async def test_write_that_fails_midway_is_rolled_back_with_its_fence(self, saver):
        name = "aput" if "Async" in type(saver).__name__ else "put"
        original = getattr(type(saver), name)

        async def fail_after(coroutine):
            await coroutine
            raise OSError

        def write_and_fail(*args):
            if inspect.isawaitable(value := original(*args)):
                return fail_after(value)
            raise OSError

        with hold("job") as held:
            checkpointer = fenced(saver, held)
            with mock.patch.object(type(saver), name, write_and_fail), self.assertRaises(OSError):
                await put(checkpointer)
        self.assertEqual(await list_all(saver), [])

    @with_saver
    async def test_first_read_waits_for_the_last_transaction_of_an_earlier_holder(self, saver):
        with self.connect() as connection:
            with suppress(LeaseLost), hold("job") as earlier:
                await put(fenced(saver, earlier))
                sql.fence(connection, earlier)
                connection.execute("DELETE FROM checkpoints")
                cancel("job")
            with hold("job") as held:
                asyncio.get_running_loop().call_later(0.3, connection.commit)
                self.assertIsNone(await as_async(fenced(saver, held)).aget_tuple(thread()))

    @with_saver
    async def test_concurrent_jobs_share_it_while_some_lose_their_lease(self, saver):
        async def handler(held):
            def first(state):
                if held.payload:
                    cancel(held.name)
                return {"steps": [held.name]}

            graph = compile_graph(fenced(saver, held), first)
            return await self.invoke(graph, {"steps": []}, held.name)

        for number in range(24):
            add(str(number), payload=number % 3 == 0)
        self.assertEqual(await coroutines.work(handler, attempts=1), [])
        for number in range(24):
            state = await asyncio.to_thread(compile_graph(saver).get_state, thread(str(number)))
            self.assertEqual(state.values.get("steps", []), [str(number), 2] if number % 3 else [])

    @with_saver
    async def test_cancelled_write_leaves_it_usable(self, saver):
        async with coroutines.hold("job") as held:
            checkpointer = fenced(saver, held)
            await put(checkpointer)
            for turns in range(30):
                task = asyncio.create_task(put(checkpointer))
                for _ in range(turns):
                    await asyncio.sleep(0)
                while task.cancel():  # repeatedly, as AnyIO does
                    await asyncio.sleep(0)
                config = await put(checkpointer)
        with self.connect() as connection:
            stored = connection.execute("SELECT checkpoint_id FROM checkpoints").fetchall()
        self.assertIn((config["configurable"]["checkpoint_id"],), stored)

    @with_saver
    async def test_tool_waits_for_an_approval_with_interrupt(self, saver):
        async def handler(held):
            @held.tool(once_per=[], refusals=[GraphInterrupt])
            def refund():
                return interrupt("approve?")

            graph = compile_graph(fenced(saver, held), lambda state: {"steps": [refund()]})
            value = {"steps": []} if held.epoch == 1 else Command(resume="yes")
            if "__interrupt__" in (state := await self.invoke(graph, value)):
                raise Retry(after=0.01)
            return state["steps"]

        add("job")
        await coroutines.work(handler, attempts=1)
        self.assertEqual(result("job"), ["yes", 2])

    @with_saver
    async def test_node_can_block_the_event_loop_to_fence_during_a_checkpoint(self, saver):
        def write(state):
            with self.connect() as connection:
                sql.fence(connection, held)
                connection.commit()
            return {"steps": [1]}

        async def block_loop(state):
            await asyncio.sleep(0.001 * len(state["steps"]))
            return write(state)

        node = block_loop if "Async" in type(saver).__name__ else write
        builder = StateGraph(State).add_sequence([(f"n{number}", node) for number in range(12)])
        with hold("job", ttl=1, limit=20) as held:
            graph = builder.set_entry_point("n0").compile(fenced(saver, held))
            self.assertEqual(await self.invoke(graph, {"steps": []}), {"steps": [1] * 12})

    @with_saver
    async def test_graph_inside_its_holders_transaction_is_refused(self, saver):
        async def handler(held):
            await put(fenced(saver, held))
            with self.connect() as connection:
                sql.fence(connection, held)
                await self.invoke(compile_graph(fenced(saver, held)), {"steps": []})

        if not isinstance(self, PostgresMixin):
            await self.shorten_timeout(saver)
        add("job")
        self.assertEqual(await coroutines.work(handler, attempts=1, ttl=0.5, limit=20), ["job"])
        self.assertIn("inside a fenced transaction", status("job").jobs[0].reason)

    async def shorten_timeout(self, saver):
        if inspect.isawaitable(cursor := saver.conn.execute("PRAGMA busy_timeout = 200")):
            await cursor

    @with_saver
    async def test_unknown_or_changed_saver_is_refused(self, saver):
        subclass = type("Custom", (type(saver),), {})
        with hold("job") as held:
            for other in InMemorySaver(), subclass(saver.conn), fenced(saver, held), None:
                self.assertRaisesRegex(TypeError, "must be one of", fenced, other, held)
            for change in {"writer": saver.conn}, {"conn": object()}, {"put": saver.put}:
                with mock.patch.dict(vars(saver), change):
                    self.assertRaisesRegex(TypeError, "internals", fenced, saver, held)
            del saver.lock
            self.assertRaisesRegex(TypeError, "internals", fenced, saver, held)


class AsyncSqliteSaverTest(SqliteSaverTest):
    async def open_saver(self, stack):
        manager = AsyncSqliteSaver.from_conn_string(self.folder / "graph.db")
        return await stack.enter_async_context(manager)


class PostgresSaverTest(PostgresMixin, SqliteSaverTest):
    async def open_saver(self, stack):
        return stack.enter_context(PostgresSaver.from_conn_string(self.url))

    def connect(self):
        return psycopg.connect(self.url)


class PooledSaverTest(PostgresSaverTest):
    async def open_saver(self, stack):
        pool = ConnectionPool(self.url, min_size=2, kwargs={"autocommit": True})
        return PostgresSaver(stack.enter_context(pool))


class AsyncPostgresSaverTest(PostgresSaverTest):
    async def open_saver(self, stack):
        return await stack.enter_async_context(AsyncPostgresSaver.from_conn_string(self.url))

    @with_saver
    async def test_other_tasks_can_share_its_connection(self, saver):
        async def query():
            while not writing.done():
                await saver.conn.execute("SELECT pg_sleep(0.001)")

        async def write():
            for _ in range(20):
                await put(checkpointer)

        with hold("job") as held:
            checkpointer = fenced(saver, held)
            writing = asyncio.create_task(write())
            await asyncio.wait_for(asyncio.gather(writing, query(), query()), TIMEOUT_SECONDS)
        self.assertEqual(len(await list_all(saver)), 20)


class AsyncPooledSaverTest(PostgresSaverTest):
    async def open_saver(self, stack):
        pool = AsyncConnectionPool(self.url, min_size=2, kwargs={"autocommit": True}, open=False)
        return AsyncPostgresSaver(await stack.enter_async_context(pool))


class ConnectionModeTest(PostgresMixin, HoldTestCase):
    def test_connection_whose_commits_are_not_ours_is_refused(self):
        with hold("job") as held:
            with PostgresSaver.from_conn_string(self.url, pipeline=True) as saver:
                self.assertRaisesRegex(ValueError, "pipeline", fenced, saver, held)
            with psycopg.connect(self.url) as connection:
                saver = PostgresSaver(connection)
                self.assertRaisesRegex(ValueError, "autocommit", fenced, saver, held)
                connection.autocommit = True
                with connection.transaction(), self.assertRaisesRegex(ValueError, "open"):
                    fenced(saver, held).delete_thread("job")


class LostConnectionTest(PostgresMixin, HoldTestCase):
    def write(self, saver, held):
        fenced(saver, held).delete_thread(held.name)

    def lose_connection(self, saver):
        """A saver writes in pipeline mode, which a lost connection cannot leave."""
        with suppress(psycopg.OperationalError), saver.conn.pipeline():
            saver.conn.execute("SELECT pg_terminate_backend(pg_backend_pid())")

    def test_job_that_loses_a_saver_of_its_own_fails_as_usual(self):
        def handler(held):
            with PostgresSaver.from_conn_string(self.url) as saver:
                saver.setup()
                self.write(saver, held)
                self.lose_connection(saver)
                self.write(saver, held)

        add("a", "b")
        self.assertEqual(work(handler, attempts=1), ["a", "b"])


class GeventTest(PostgresMixin, HoldTestCase):
    def test_asynchronous_saver_works_in_a_patched_process(self):
        command = [sys.executable, "-c", UNDER_GEVENT, self.url]
        subprocess.run(command, env=self.environment, check=True, timeout=TIMEOUT_SECONDS)


class ShutdownTest(HoldTestCase):
    def test_running_tool_can_finish_a_graph_of_its_own(self):
        def handler(held):
            @held.tool(once_per=[])
            def delegate():
                signal.raise_signal(signal.SIGTERM)
                self.wait_until(held.lost.is_set)
                return compile_graph(fenced(saver, held)).invoke({"steps": []}, thread())

            return delegate()

        add("job")
        with SqliteSaver.from_conn_string(self.folder / "graph.db") as saver:
            work(handler, forever=True)
            work(handler, attempts=1)
        self.assertEqual(result("job"), {"steps": [1, 2]})


class UnfinishedNodeTest(HoldTestCase):
    def setUp(self):
        super().setUp()
        connection = sqlite3.connect(self.folder / "graph.db", check_same_thread=False)
        self.addCleanup(connection.close)
        self.saver = SqliteSaver(connection)

    def abandon_retry(self, finish_work, **options):
        """Run `finish_work(saver, node)`. The tool that `node` has left then raises Retry."""
        has_started, may_raise = threading.Event(), threading.Event()

        def refund():
            has_started.set()
            may_raise.wait(TIMEOUT_SECONDS)
            raise Retry

        def node(state):
            tool = held.tool(once_per=[], refusals=[Retry], **options)(refund)
            pool.submit(copy_context().run, tool)
            has_started.wait(TIMEOUT_SECONDS)
            return {"steps": [1]}

        with ThreadPoolExecutor(1) as pool, hold("job", once=True) as held:
            try:
                finish_work(fenced(self.saver, held), node)
            finally:
                may_raise.set()

    def test_retry_after_the_final_checkpoint_leaves_its_step_owed(self):
        def run(saver, node):
            compile_graph(saver, node).invoke({"steps": []}, thread(), durability="exit")

        self.assertRaises(EffectUnknown, self.abandon_retry, run)

    def test_running_call_is_owed_before_its_node_is_saved(self):
        def run(saver, node):
            compile_graph(saver, node).invoke({"steps": []}, thread())
            with closing(sqlite3.connect(self.db)) as connection, connection:
                connection.execute("UPDATE lease SET deadline = 1")  # as after a crash
            steps.extend(each.step for each in status("job").jobs[0].effects)

        steps = []
        self.assertRaises(EffectUnknown, self.abandon_retry, run, repeat=True)
        self.assertEqual(steps, ["refund()"])

    def test_retry_after_the_node_around_its_subgraph_is_saved_leaves_its_step_owed(self):
        def run(saver, node):
            def leave_and_fail(state):
                node(state)
                raise OSError

            def outer(state):
                with suppress(OSError):
                    compile_graph(None, leave_and_fail).invoke(state)

            builder = StateGraph(State).add_node(outer).add_node("ask", lambda _: interrupt("?"))
            builder.set_entry_point("outer").set_entry_point("ask")  # so no checkpoint follows
            builder.compile(saver).invoke({"steps": []}, thread())

        self.assertRaises(EffectUnknown, self.abandon_retry, run)

    def test_retry_of_a_node_that_has_updated_the_state_and_failed_stands(self):
        def run(saver, node):
            def leave_and_fail(state):
                compile_graph(saver).update_state(thread(), node(state), "second")
                raise Retry

            compile_graph(saver, leave_and_fail).invoke({"steps": []}, thread())

        self.assertRaises(Retry, self.abandon_retry, run)
        with hold("job", once=True):  # which an owed step would keep from completing
            pass

    def test_retry_in_a_conditional_edge_stands(self):
        def route():
            raise Retry

        with self.assertRaises(Retry), hold("job", once=True) as held:
            tool = held.tool(once_per=[], refusals=[Retry])(route)
            builder = StateGraph(State).add_node("first", lambda state: {"steps": [1]})
            builder.set_entry_point("first").add_conditional_edges("first", lambda state: tool())
            builder.compile(fenced(self.saver, held)).invoke({"steps": []}, thread())

    def test_decision_in_a_subgraph_does_not_warn_of_an_unfenced_saver(self):
        def refund(state):
            raise Retry

        def first(state):
            tool = held.tool(once_per=[], refusals=[Retry])(refund)
            compile_graph(None, lambda state: tool(state)).invoke(state)

        warn_once.cache_clear()
        with (
            self.assertLogs("leasekit") as logs,
            self.assertRaises(Retry),
            hold("job", once=True) as held,
        ):
            compile_graph(fenced(self.saver, held), first).invoke({"steps": []}, thread())
        self.assertNotIn("not fenced", repr(logs.output))


class OutageTest(HoldTestCase):
    def test_checkpoints_that_cannot_reach_the_lease_database_cost_no_attempt(self):
        def fail(*arguments):
            raise sqlite3.OperationalError("database is locked")

        def handler(held):
            checkpointer = fenced(saver, held)
            checkpointer.get(thread())
            if held.epoch == 1:
                with mock.patch.object(held._gate.session, "call", fail):
                    compile_graph(checkpointer).invoke({"steps": []}, thread())
            return held.epoch

        add("job")
        with SqliteSaver.from_conn_string(self.folder / "graph.db") as saver:
            work(handler, attempts=1)
        self.assertEqual(result("job"), 2)
