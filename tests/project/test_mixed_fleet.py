"""Queue workers of earlier releases run beside those of this checkout."""

import os
import pickle
import sys
import unittest
from collections import Counter

from leasekit import Retry, ToolConflict, add, resolve, result, retry, status
from leasekit.testing import run_job
from tests.jobs.support import SchemaTestCase
from tests.support.commands import TIMEOUT_SECONDS
from tests.support.releases import LATEST_RELEASE
from tests.support.slow import slow

# The releases take turns with each job. Its first attempt fails, and its second ends as it is told.
ALTERNATING_WORKER = """
import logging, os, sys
from leasekit import GiveUp, Retry, work
logging.disable()
side = int(sys.argv[1])
def handle(held):
    def send(key):
        os.write(1, f"{held.name}\\n".encode())
        return side
    if (int(held.name) + held.attempt) % 2 != side:
        raise Retry(after=0.05)
    sender = held.effect("mail", send)
    if held.attempt == 1:
        raise ValueError
    if held.payload:
        raise GiveUp(held.payload)
    return [sender, side]
work(handle, concurrency=int(sys.argv[2]))"""
# It is told to stop, and is killed once it has uncounted its attempt.
KILLED_WORKER = """
import os, signal, time
from leasekit import status, work
def handle(held):
    signal.raise_signal(signal.SIGTERM)
    while status(held.name).jobs[0].attempts:
        time.sleep(0.01)
    os._exit(0)
work(handle, grace=600, attempts=1)"""
SOUND_WORKER = "import leasekit; leasekit.work(lambda held: held.attempt, attempts=1)"

TOOL_ATTEMPT = """
import dataclasses, enum, logging, os, sys
from leasekit import Retry
from leasekit.testing import run_job
logging.disable()
Letter = dataclasses.make_dataclass("Letter", [("lines", list)])
Room = enum.IntEnum("Room", "SMALL")
def handle(held):
    is_typed = held.name in ("typed", "checked")
    check = lambda key: Letter(["sent"])
    @held.tool(once_per=["to", "letter"], refusals=[LookupError], check=check)
    def send(to, letter, body, *rest, options={2: 1.0, 1: (None, "é" * 200)}) -> Letter | str:
        print(body)
        if body == "bad":
            raise LookupError("no")
        if is_typed and not refused:  # the old release must not replay this refusal
            refused.append(body)
            raise LookupError("later")
        if held.name == "checked":
            raise TimeoutError
        return Letter(["sent"]) if held.name == "typed" else "sent"
    replies, refused = [], []
    for body in ["good", "good"] if is_typed else ["bad", "good"]:
        try:
            replies.append(str(send("ada" * 50, Letter([Room.SMALL, 2.5]), body, True)))
        except LookupError as error:
            replies.append(str(error))
    if held.epoch == 1 + (held.name == "checked"):
        raise Retry
    return replies
try:
    print(run_job(handle, name=sys.argv[1], db=os.environ["LEASES_DB"]))
except Exception as error:
    print(type(error).__name__)"""


@slow
class MixedFleetTest(SchemaTestCase):
    release = LATEST_RELEASE

    def start_new(self, program, *argv):
        return self.start(*argv, program=(sys.executable, "-c", program))

    def output_of(self, process):
        stdout, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual(process.returncode, 0, stderr)
        return stdout

    def test_each_release_continues_the_jobs_of_the_other(self):
        names = [str(number) for number in range(16)]
        add(*names[:8], db=self.address)
        add(*names[8:], payload="bad address", db=self.address)
        workers = [
            start(ALTERNATING_WORKER, str(side), slots)
            for side, start in enumerate((self.start_old, self.start_new))
            for slots in "14"
        ]
        self.assertCountEqual("".join(map(self.output_of, workers)).split(), names)
        jobs = Counter(self.query("SELECT state, attempts, reason FROM leases_queue"))
        self.assertEqual(jobs, {("done", 2, None): 8, ("given up", 2, "bad address"): 8})
        self.assertEqual(
            [result(name, db=self.address) for name in names[:8]], [[1, 0], [0, 1]] * 4
        )

    def test_old_release_can_show_resolve_and_forget_the_step_of_a_tool(self):
        def handler(held):
            @held.tool(once_per=[])
            def send(body):
                raise TimeoutError

            return send(held.epoch)

        def run_old(statement):
            return self.output_of(self.start_old(f"from leasekit import *; {statement}"))

        self.assertRaises(TimeoutError, run_job, handler, db=self.address)
        self.assertEqual(run_old("print(status('job').jobs[0].details.steps[0].step)"), "send()\n")
        run_old("resolve('job', 'send()', attempt=1, done='sent')")
        self.assertRaises(ToolConflict, run_job, handler, db=self.address)
        resolve("job", "send()", attempt=1, accept=True, db=self.address)
        self.assertEqual(run_job(handler, db=self.address), "sent")
        run_old("forget('job')")
        self.assertRaises(TimeoutError, run_job, handler, db=self.address)

    @unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
    def test_kill_during_a_shutdown_does_not_count_for_the_other_release(self):
        for name, first, second in (
            ("upgrade", self.start_old, self.start_new),
            ("downgrade", self.start_new, self.start_old),
        ):
            add(name, db=self.address)
            killed = first(KILLED_WORKER)
            self.output_of(killed)
            self.execute("UPDATE lease SET deadline = 1 WHERE result IS NULL")
            self.assertRegex(status(name, db=self.address).jobs[0].owner, f":{killed.pid}$")
            self.output_of(second(SOUND_WORKER))
            self.assertEqual(result(name, db=self.address), 1)


@slow
class ToolFleetTest(SchemaTestCase):
    """One release calls a tool and leaves the job waiting, and the other makes the next attempt."""

    release = "0.21.0"

    def attempt(self, is_old, name):
        """Return the tool's calls, and how the attempt ended."""
        if is_old:
            process = self.start_old(TOOL_ATTEMPT, name)
        else:
            process = self.start(name, program=(sys.executable, "-c", TOOL_ATTEMPT))
        stdout, stderr = process.communicate(timeout=TIMEOUT_SECONDS)
        self.assertEqual(process.returncode, 0, stderr)
        return stdout.splitlines()

    def test_each_release_replays_the_results_and_refusals_of_the_other(self):
        for name, is_old in ("upgrade", True), ("downgrade", False):
            self.assertEqual(self.attempt(is_old, name), ["bad", "good", "Retry"])
            self.assertEqual(self.attempt(not is_old, name), ["['no', 'sent']"])

    def test_old_release_stops_at_a_result_that_it_cannot_rebuild(self):
        self.assertEqual(self.attempt(False, "typed"), ["good", "good", "Retry"])
        self.assertEqual(self.attempt(True, "typed"), ["ToolConflict"])
        retry("typed", db=self.address)
        self.assertEqual(self.attempt(False, "typed"), [str(["Letter(lines=['sent'])"] * 2)])

    def test_old_release_stops_at_such_a_result_for_its_own_intent(self):
        self.assertEqual(self.attempt(True, "checked"), ["good", "good", "TimeoutError"])
        self.assertEqual(self.attempt(False, "checked"), ["Retry"])
        self.assertEqual(self.attempt(True, "checked"), ["ToolConflict"])

    def test_old_release_stops_at_an_owed_step(self):
        def forget_to_await(held):
            @held.tool(once_per=[])
            async def notify():
                pass

            held.effect("outer", lambda key: self.addCleanup(notify().close))
            raise Retry

        self.assertRaises(Retry, run_job, forget_to_await, name="owed", db=self.address)
        self.assertEqual(self.attempt(True, "owed")[:2], ["bad", "good"])
        self.assertEqual(status("owed", db=self.address).jobs[0].state, "unknown")


@slow
class PickledExceptionTest(SchemaTestCase):
    release = "0.22.0"

    def test_exception_of_an_effect_passes_between_releases(self):
        with self.assertRaises(ZeroDivisionError) as caught:
            run_job(lambda held: held.effect("divide", lambda key: 1 / 0), db=self.address)
        data = pickle.dumps(caught.exception)
        returned = self.run_old(f"import pickle; print(pickle.dumps(pickle.loads({data})).hex())")
        self.assertIsInstance(pickle.loads(bytes.fromhex(returned)), ZeroDivisionError)


class Release020FleetTest(MixedFleetTest):
    release = "0.20.0"
