"""A tool acts once across a question and a kill, whichever option decides when its node runs.

The table has each such parameter of `add_node`, `interrupt` and `task`. The others only name,
describe or trace a node, or choose its input.
"""

import asyncio
import logging
import multiprocessing
import os
import signal
from functools import partial
from itertools import product
from pathlib import Path

from langgraph.cache.sqlite import SqliteCache
from langgraph.checkpoint.sqlite.aio import AsyncSqliteSaver
from langgraph.func import task
from langgraph.graph import START, StateGraph
from langgraph.types import CachePolicy, Command, RetryPolicy, interrupt

from leasekit import add, coroutines, history, result
from leasekit.agents import tool
from leasekit.langgraph import turn
from tests.integration.agents.models import ModelTestCase
from tests.integration.agents.turns import State, in_sequence, reply
from tests.support.supervisor import WorkerProcess

PROCESSES = multiprocessing.get_context("forkserver")
PROCESSES.set_forkserver_preload([__name__])  # importing it takes seconds
RETRY = RetryPolicy(retry_on=Exception, initial_interval=0, jitter=False, max_attempts=10)
TIMEOUT = {"timeout": 0.5, "retry_policy": RETRY}


@tool(once_per=[])
async def refund():
    with open("ledger", "a") as ledger:
        ledger.write("refund\n")


async def fail(state=None):
    raise OSError


async def hang(state=None):
    await asyncio.sleep(3600)


def as_node(node, **options):
    return StateGraph(State).add_node("node", node, **options).add_edge(START, "node")


def as_task(node, **options):
    async def caller(state):
        return await task(**options)(node)(state)

    return as_node(caller)


def as_deferred(node):
    return in_sequence(reply, reply).add_node(node, defer=True).add_edge(START, node.__name__)


def as_handler(node, failing=fail, **options):
    return as_node(failing, error_handler=node, **options)


# How to build a graph around the node, what ends the node's first try, and its question's options.
OPTIONS = {
    "none": (as_node, None, {}),
    "cache_policy": (partial(as_node, cache_policy=CachePolicy()), None, {}),
    "defer": (as_deferred, None, {}),
    "retry_policy": (partial(as_node, retry_policy=RETRY), fail, {}),
    "timeout": (partial(as_node, **TIMEOUT), hang, {}),
    "error_handler": (as_handler, None, {}),
    "error_handler after a timeout": (partial(as_handler, failing=hang, timeout=0.1), None, {}),
    "error_handler in a subgraph": (lambda node: as_node(as_handler(node).compile()), None, {}),
    "error_handler after a subgraph": (
        partial(as_handler, failing=in_sequence(reply, fail).compile()),
        None,
        {},
    ),
    "response_schema": (as_node, None, {"response_schema": int}),
    "task": (as_task, None, {}),
    "task's cache_policy": (partial(as_task, cache_policy=CachePolicy()), None, {}),
    "task's retry_policy": (partial(as_task, retry_policy=RETRY), fail, {}),
    "task's timeout": (partial(as_task, **TIMEOUT), hang, {}),
}


def run_worker(option, folder, db, is_killed):
    """A worker that is killed dies after the tool, and after the answer if its job has one."""
    build, fault, question_options = OPTIONS[option]
    faults = [fault] if fault else []

    async def handler(held):
        async def refund_and_ask(state):
            await refund()
            answer = interrupt("how much?", **question_options) if held.payload else None
            if faults:
                await faults.pop()()
            if is_killed:
                os.kill(os.getpid(), signal.SIGKILL)
            return {"log": [answer or interrupt("how much?", **question_options)]}

        held.require_replay()
        message = Command(resume=held.payload) if held.payload else {"log": ["order"]}
        async with (
            AsyncSqliteSaver.from_conn_string("graph.db") as saver,
            turn(saver, held, "thread") as this,
        ):
            cache = SqliteCache(path="cache.db")
            graph = build(refund_and_ask).compile(this.checkpointer, cache=cache)
            message = None if this.has_started else message
            state = await graph.ainvoke(message, this.config, durability="sync")
        return [each.id for each in state.get("__interrupt__", ())] or state["log"][-1]

    os.chdir(folder)
    logging.disable()
    asyncio.run(coroutines.work(handler, db=db, attempts=2))


class NodeOptionTest(ModelTestCase):
    def run_turn(self, name, payload, option, *, has_kill):
        add(name, payload=payload)
        for is_killed in [True, False] if has_kill else [False]:
            arguments = option, self.folder, self.db, is_killed
            worker = WorkerProcess(PROCESSES.Process(target=run_worker, args=arguments))
            self.addCleanup(worker.close)
            self.assertEqual(worker.wait(), -signal.SIGKILL if is_killed else 0, history(name))
            self.expire_leases()
        return result(name)

    def test_tool_acts_once(self):
        for option, has_kill in product(OPTIONS, [False, True]):
            with self.subTest(option, has_kill=has_kill):
                self.setUp()
                (question,) = self.run_turn("ask", None, option, has_kill=has_kill)
                answer = self.run_turn("answer", {question: 10}, option, has_kill=has_kill)
                self.assertEqual(
                    (answer, Path(self.folder, "ledger").read_text()), (10, "refund\n")
                )
