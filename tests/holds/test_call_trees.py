"""Run random trees of nested and parallel calls, and compare the real calls with the stored steps.

A seed fixes a tree and its faults, which all happen in the first attempt. The properties must hold
however the calls interleave.
"""

import asyncio
import itertools
import logging
import random
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from leasekit import Retry, add, cancel, coroutines
from tests.holds.effects.support import EffectTestCase
from tests.support.slow import slow

SEEDS = range(80)
MAX_DEPTH = 3
MAX_RETRIES = 10  # inside a call that has failed, every further one raises the same exception
PAUSES_SECONDS = 0, 0.002, 0.02
FUNCTION_FAULTS = "refusal", "retry", "error"


class Refused(Exception):
    """Every tool lists it, and raises it only before it acts."""


@dataclass
class Node:
    number: int
    is_tool: bool
    repeat: bool
    fault: str | None
    pause: float
    children: list[Node]  # that it calls after it has acted
    is_parallel: bool
    catches: bool  # as a framework does: it calls again after a refusal, and apologizes otherwise

    @property
    def step(self):
        return f"act(number={self.number})" if self.is_tool else str(self.number)

    def walk(self):
        yield self
        for child in self.children:
            yield from child.walk()


def generate(seed):
    """Return the handler's own node."""
    rng, numbers = random.Random(seed), itertools.count()

    def new_node(depth):
        is_tool = depth <= 1 or rng.random() < 0.7
        count = rng.randint(2, 3) if depth == 0 else rng.randint(0, 2)
        faults = [*FUNCTION_FAULTS, "cancellation", "shutdown"] if is_tool else ["error"]
        return Node(
            number=next(numbers),
            is_tool=is_tool,
            repeat=rng.random() < 0.25,
            fault=rng.choice(faults) if depth and rng.random() < 0.3 else None,
            pause=rng.choice(PAUSES_SECONDS),
            children=[new_node(depth + 1) for _ in range(count * (is_tool and depth < MAX_DEPTH))],
            is_parallel=rng.random() < 0.7,
            catches=rng.random() < 0.5,
        )

    return new_node(0)


class Run:
    """One job, and what its functions have really done."""

    def __init__(self, root):
        self.root = root
        self.nodes = {node.number: node for node in root.walk() if node is not root}
        self.actions = Counter()
        self.started = {number: asyncio.Event() for number in self.nodes}
        self.returned = {}  # the latest value of each function
        self.raised = {}  # and its latest exception
        self._faulted = set()
        self._worker = None
        self._was_stopped = False

    async def work(self):
        for _ in range(2):  # a shutdown ends the first worker
            self._worker = asyncio.create_task(coroutines.work(self._handle, attempts=1))
            with suppress(asyncio.CancelledError):
                await self._worker

    async def _handle(self, held):
        async def act(number):
            return await self._act(held, call, self.nodes[number])

        def call(node):
            if not node.is_tool:
                function = partial(self._act, held, call, node)
                return held.effect(node.step, function, repeat=node.repeat)
            tool = held.tool(once_per=["number"], refusals=[Refused, Retry], repeat=node.repeat)
            return tool(act)(node.number)

        return await self._call_children(held, call, self.root)

    async def _act(self, held, call, node, key=None):
        self.started[node.number].set()
        fault = node.fault if held.epoch == 1 and node.number not in self._faulted else None
        self._faulted.add(node.number)
        try:
            await asyncio.sleep(node.pause)
            if fault in ("refusal", "retry"):
                raise Refused if fault == "refusal" else Retry(after=0)
            self.actions[node.number] += 1
            if fault == "error":
                raise TimeoutError
            if fault == "shutdown" and not self._was_stopped:
                self._was_stopped = True  # a second cancellation would end the wait for the calls
                self._worker.cancel()
            await asyncio.sleep(node.pause)
            self.returned[node.number] = await self._call_children(held, call, node)
        except BaseException as error:
            self.raised[node.number] = error
            raise
        return self.returned[node.number]

    async def _call_children(self, held, call, node):
        """Return the names of the exceptions that the node has caught."""

        async def call_child(child, retries=MAX_RETRIES):
            try:
                if child.fault == "cancellation" and held.epoch == 1:
                    return await self._cancel_caller(call(child), self.started[child.number])
                await call(child)
            except Exception as error:
                if not node.catches:
                    raise
                if isinstance(error, Refused) and child.is_tool and retries:
                    return await call_child(child, retries - 1)
                return type(error).__name__
            return None

        if node.is_parallel:
            caught = await asyncio.gather(*map(call_child, node.children))
        else:
            caught = [await call_child(child) for child in node.children]
        return [name for name in caught if name]

    async def _cancel_caller(self, coroutine, started):
        caller, waiter = asyncio.create_task(coroutine), asyncio.create_task(started.wait())
        try:
            await asyncio.wait([caller, waiter], return_when=asyncio.FIRST_COMPLETED)
        finally:
            waiter.cancel()
            caller.cancel()
        await asyncio.wait([caller])
        if caller.cancelled():
            return "CancelledError"
        caller.result()
        return None


@slow
class CallTreeTest(EffectTestCase):
    def test_stored_steps_agree_with_the_real_calls(self):
        logging.disable()
        self.addCleanup(logging.disable, logging.NOTSET)
        states = Counter()
        for seed in SEEDS:
            with self.subTest(seed=seed):
                add(name := f"seed/{seed}")
                run = Run(generate(seed))
                asyncio.run(run.work())
                job = self.job(name)
                if job.state != "done":
                    cancel(name)  # so that no later worker takes it
                states[job.state] += 1
                self.check(run, job)
        self.assertLessEqual({"done", "unknown"}, states.keys())

    def check(self, run, job):
        steps = {step.step: step for step in job.details.steps}
        for number, node in run.nodes.items():
            step, actions = steps.get(node.step), run.actions[number]
            state = step.state if step else "absent"
            where = f"{node.step} is {state} after {run.raised.get(number)!r}"
            if not node.repeat:
                self.assertLessEqual(actions, 1, f"it acted twice: {where}")
                if state in ("absent", "cleared"):
                    self.assertEqual(actions, 0, f"it acted without an intent: {where}")
            if state == "done":
                self.assertEqual(step.result, run.returned[number], where)
                self.assertNotIn("Retry", step.result, f"an apology is recorded: {where}")
            is_healthy = not any(each.fault in FUNCTION_FAULTS for each in node.walk())
            if is_healthy and run.started[number].is_set():
                self.assertEqual(state, "done", f"a healthy call was cut off: {where}")
        if job.state == "done":
            self.assertNotIn("Retry", job.details.result)
            if not (job.details.result or any(step.result for step in steps.values())):
                self.assertEqual(run.actions.keys(), run.nodes.keys(), "a call was skipped")
        if not any(node.fault in FUNCTION_FAULTS for node in run.nodes.values()):
            self.assertEqual(job.state, "done", job.reason)
