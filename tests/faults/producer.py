"""A process whose threads and coroutines add jobs through one handle, and the check of its answers.

Each call is reported after it has ended. Most names are the caller's own. The others are contested:
every caller of every process can add them, with one of two payloads.
"""

import asyncio
import json
import random
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import NamedTuple

import leasekit
from leasekit import coroutines
from leasekit.backends.retry import is_transient
from leasekit.tasks import Tasks

THREADS = 5  # besides the main one
COROUTINES = 10
CONTESTED = "contested/"
LIST_JOBS = "SELECT name, queue, priority, payload FROM leases_queue"

# The answers besides 0 and 1.
CONFLICT = "conflict"
REFUSED = "refused"  # with an error which says that nothing was committed
UNKNOWN = "unknown"


class Call(NamedTuple):
    name: str  # empty if a task's call has failed
    queue: str
    priority: int
    payload: dict
    answer: object = None


class Interrupt(BaseException):
    """What a signal handler raises."""


class Producer:
    def __init__(self, db, report, current_round=lambda: 0):
        """`current_round` returns a number that selects the contested names."""
        self._db = leasekit.connect(db)
        self._report = report
        self._current_round = current_round
        self._task = Tasks(self._db).task(name="task", queue="tasks")(lambda value: None)

    def run(self, calls, main_thread):
        """Let each caller make a call for each item of `calls()`, while `main_thread` runs."""

        def add_in_loop():
            for _ in calls():
                self.add()

        async def add_in_coroutine():
            for _ in calls():
                await self.add_async()

        async def add_in_coroutines():
            await asyncio.gather(*(add_in_coroutine() for _ in range(COROUTINES)))

        with self._db, ThreadPoolExecutor(THREADS + 1) as threads:
            callers = [threads.submit(add_in_loop) for _ in range(THREADS)]
            callers.append(threads.submit(asyncio.run, add_in_coroutines()))
            main_thread(callers)
            for caller in callers:
                caller.result()

    def add(self):
        call, add = self._choose(leasekit.add, "add")
        try:
            answer = add()
        except Exception as error:
            answer = error
        self._finish(call, answer)

    async def add_async(self):
        call, add = self._choose(coroutines.add, "add_async")
        task = asyncio.ensure_future(add())
        if random.random() < 0.02:
            asyncio.get_running_loop().call_later(random.uniform(0, 0.002), task.cancel)
        (answer,) = await asyncio.gather(task, return_exceptions=True)
        self._finish(call, answer)

    def _choose(self, add, task_method):
        priority, value, kind = random.randint(-1, 1), uuid.uuid4().hex, random.random()
        if kind < 0.3:
            add_task = getattr(self._task.using(priority=priority), task_method)
            return Call("", "tasks", priority, {"value": value}), partial(add_task, value)
        call = Call(f"own/{value}", random.choice("ab"), priority, {"value": value})
        if kind < 0.45:
            name = f"{CONTESTED}{self._current_round()}/{random.randrange(4)}"
            call = Call(name, "a", 0, {"value": random.choice("xxxy")})
        options = {"queue": call.queue, "priority": call.priority, "payload": call.payload}
        return call, partial(add, call.name, db=self._db, **options)

    def _finish(self, call, answer):
        match answer:
            case str():
                call, answer = call._replace(name=answer), 1
            case leasekit.JobConflict():
                answer = CONFLICT
            case leasekit.OutcomeUnknown() | asyncio.CancelledError():
                answer = UNKNOWN
            case Exception() if is_transient(answer):
                answer = REFUSED
            case BaseException():
                raise answer
        self._report(json.dumps(call._replace(answer=answer)))


def parse_calls(reports):
    return [Call(*json.loads(report)) for report in reports]


def check_answers(calls, rows):
    """Yield the violations, given the rows of LIST_JOBS. Nothing here uses the library."""
    stored = {name: (*options, json.loads(payload)) for name, *options, payload in rows}
    own_values = Counter(job[2]["value"] for name, job in stored.items() if CONTESTED not in name)
    added = Counter(call.name for call in calls if call.answer == 1)
    yield from (f"job stored twice: {value}" for value, count in own_values.items() if count > 1)
    yield from (f"job added twice: {name}" for name, count in added.items() if count > 1)
    for call in calls:
        is_stored = stored.get(call.name) == (call.queue, call.priority, call.payload)
        if call.answer in (0, 1) and not is_stored:
            yield f"lost add: {call}"
        if call.answer == CONFLICT and (is_stored or call.name not in stored):
            yield f"conflict without another job: {call}"
        if call.answer == 0 and CONTESTED not in call.name:
            yield f"new job reported as a duplicate: {call}"
        if call.answer == REFUSED and call.payload["value"] in own_values:
            yield f"refused job stored: {call}"
