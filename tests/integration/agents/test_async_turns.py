"""An asynchronous turn ends only after its run's writes and tools."""

import asyncio
from contextlib import asynccontextmanager, suppress
from unittest import mock

from langgraph.checkpoint.sqlite.aio import AsyncSqliteSaver
from langgraph.graph import START
from langgraph.types import Command, interrupt

from leasekit import coroutines
from leasekit.agents import current, tool
from leasekit.agents.graphs.thread_lease import ThreadLease
from leasekit.langgraph import turn
from tests.integration.agents.turns import TurnTestCase, in_sequence, reply


class AsyncTurnTest(TurnTestCase):
    @asynccontextmanager
    async def open_turn(self, held):
        """Yield a graph and its config. The job goes on for a while afterwards."""
        async with AsyncSqliteSaver.from_conn_string(str(self.folder / "graph.db")) as saver:
            try:
                async with turn(saver, held, "thread") as this:
                    yield self.builder.compile(this.checkpointer), this.config
            finally:
                await asyncio.sleep(0.3)

    def test_stream_that_is_left_early_keeps_its_reply(self):
        async def handler(held):
            async with self.open_turn(held) as (graph, config):
                streams.append(graph.astream({"log": ["a"]}, config, stream_mode="values"))
                async for state in streams[0]:
                    if len(state["log"]) == 2:
                        return

        streams, self.builder = [], in_sequence(reply, lambda state: None)
        self.run_job(handler)
        self.assertEqual(self.run_turn("b"), ["a", "re: a", "b", "re: b"])

    def test_stream_that_is_left_at_an_interrupt_beside_a_running_node_can_be_answered(self):
        async def wait_once(state):
            await asyncio.sleep(60 if current().name == "a" else 0)

        async def handler(held):
            async with self.open_turn(held) as (graph, config):
                if held.name == "b":
                    return (await graph.ainvoke(Command(resume="yes"), config))["log"]
                await anext(graph.astream({"log": []}, config))
                return None

        self.builder = in_sequence(lambda state: {"log": [interrupt("sure?")]}).add_node(wait_once)
        self.builder.add_edge(START, "wait_once")
        self.run_job(handler, name="a")
        self.assertEqual(self.run_job(handler, name="b"), ["yes"])

    def test_stream_that_is_left_before_its_answer_is_used_fails_the_attempt(self):
        async def ask_slowly(state):
            await asyncio.sleep(60 if current().name == "b" else 0)
            interrupt("slow?")

        async def handler(held):
            async with self.open_turn(held) as (graph, config):
                if held.name == "a":
                    await graph.ainvoke({"log": []}, config)
                    return
                questions = (await graph.aget_state(config)).interrupts
                answers = {each.id: "yes" for each in questions if each.value == "slow?"}
                await anext(graph.astream(Command(resume=answers), config))

        self.builder = in_sequence(lambda state: interrupt("fast?")).add_node(ask_slowly)
        self.builder.add_edge(START, "ask_slowly")
        self.run_job(handler, name="a")
        self.assertRaisesRegex(RuntimeError, "used its answer", self.run_job, handler, name="b")

    def test_tool_beside_an_interrupt_acts_once(self):
        """It is still running when the block ends, or starts afterwards."""

        @tool(once_per=[])
        async def send():
            has_started.set()
            self.calls.append("sent")
            await asyncio.sleep(0.2)

        async def send_later():
            if not is_running and not is_answer:
                await has_left.wait()
            await send()

        async def send_and_ask(state):
            sending = asyncio.create_task(send_later())
            if is_running and not is_answer:
                await has_started.wait()
            interrupt("sure?")
            await sending

        async def handler(held):
            async with self.open_turn(held) as (graph, config):
                await graph.ainvoke(Command(resume="yes") if is_answer else {"log": []}, config)
                asyncio.get_running_loop().call_later(0.1, has_left.set)

        self.builder = in_sequence(send_and_ask)
        for is_running in True, False:
            for is_answer in False, True:
                has_started, has_left = asyncio.Event(), asyncio.Event()
                self.run_job(handler, name=f"{is_running} {is_answer}")
            self.assertEqual(self.calls, ["sent"])
            self.calls.clear()

    def test_cancelled_entry_frees_the_thread(self):
        async def acquire_and_cancel(*arguments):
            holder = await acquire(*arguments)
            tasks[0].cancel()
            await asyncio.sleep(0.05)
            return holder

        async def handler(held):
            tasks.append(asyncio.current_task())
            async with AsyncSqliteSaver.from_conn_string(str(self.folder / "graph.db")) as saver:
                with suppress(asyncio.CancelledError):
                    await turn(saver, held, "thread").__aenter__()
                async with coroutines.hold("thread"):
                    return "free"

        acquire, tasks = ThreadLease.acquire, []
        with mock.patch.object(ThreadLease, "acquire", acquire_and_cancel):
            self.assertEqual(self.run_job(handler), "free")

    def test_job_can_finish_after_its_own_timeout_has_ended_the_turn(self):
        @tool(once_per=[])
        async def delegate():
            has_started.set()
            await asyncio.sleep(0.1)
            return await in_sequence(reply).compile().ainvoke({"log": ["inner"]})

        async def node(state):
            return await delegate()

        async def run(held):
            async with self.open_turn(held) as (graph, config):
                await graph.ainvoke({"log": []}, config)

        async def handler(held):
            running = asyncio.create_task(run(held))
            await has_started.wait()
            running.cancel()
            with suppress(asyncio.CancelledError):
                await running
            return "too slow"

        has_started, self.builder = asyncio.Event(), in_sequence(node)
        self.assertEqual(self.run_job(handler), "too slow")
