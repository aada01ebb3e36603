"""SIGTERM and Ctrl-C in a real process whose worker runs Python handlers."""

import os
import signal
import subprocess
import sys
import threading
import unittest

from leasekit import JobUnfinished, add, result, status
from tests.support.holds import ROOT, TIMEOUT_SECONDS
from tests.support.queues import QueueTestCase
from tests.support.slow import slow

# A handler runs until the file `go` exists. Unless it is stubborn, it also stops on `held.lost`.
PRELUDE = """
import asyncio, logging, os, signal, sys, threading, time
from leasekit import coroutines, work
logging.getLogger("leasekit").addHandler(logging.NullHandler())

def say(text):
    os.write(1, f"{text}\\n".encode())

def handler(held):
    say("started")
    while not os.path.exists("go"):
        if held.lost.wait(0.01):
            say("lost")
            return "returned early"
    return "finished"

def stubborn(held):
    handler(held)
    while not os.path.exists("go"):
        time.sleep(0.01)

async def coroutine(held):
    say("started")
    try:
        while not os.path.exists("go"):
            await asyncio.sleep(0.01)
    except asyncio.CancelledError:
        say("lost" if held.lost.is_set() else "cancelled")
    return "finished"

signal.signal(signal.SIGINT, signal.default_int_handler)  # background processes ignore SIGINT
"""
LATE_REQUESTS = """
from contextlib import contextmanager, suppress
from leasekit import GiveUp, Retry
from leasekit.agents import tool
logging.basicConfig(stream=sys.stdout)

def give_up_then_clean_up(held):
    try:
        raise GiveUp
    finally:
        handler(held)

def postpone_when_stopped(held):
    handler(held)
    raise Retry(3600)

def exit_after_tool_decision(held):
    @tool(once_per=[], repeat=True)
    def postpone():
        postpone_when_stopped(held)

    with suppress(Retry):
        postpone()
    sys.exit()

async def give_up_then_await(held):
    try:
        raise GiveUp
    finally:
        say("started")
        await asyncio.Event().wait()

@contextmanager
def give_up_in_hook(held):
    try:
        yield
    except ZeroDivisionError:
        give_up_then_clean_up(held)
"""
# Each call, and the number of jobs that it runs at once.
CALLS = (
    ("work(handler, {})", 1),
    ("work(handler, concurrency=2, {})", 2),
    ("asyncio.run(coroutines.work(coroutine, concurrency=2, {}))", 2),
)


@slow
@unittest.skipUnless(os.name == "posix", "it requires POSIX signals")
class SigtermTest(QueueTestCase):
    def start(self, program, started=0):
        """Start a program, and wait until that many handlers have started."""
        process = subprocess.Popen(
            [sys.executable, "-c", PRELUDE + program],
            cwd=self.folder,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdout=subprocess.PIPE,
            bufsize=0,
        )
        self.addCleanup(process.__exit__, None, None, None)
        self.addCleanup(process.kill)
        watchdog = threading.Timer(TIMEOUT_SECONDS, process.kill)
        watchdog.start()
        self.addCleanup(watchdog.cancel)
        self.expect(process, *["started"] * started)
        return process

    def expect(self, process, *lines):
        self.assertEqual([process.stdout.readline().decode().strip() for _ in lines], [*lines])

    def end(self, process):
        """Return the exit status and the rest of the output."""
        output = process.stdout.read().decode().split()
        return process.wait(), output

    def test_running_jobs_finish_during_the_grace_period_and_no_more_start(self):
        for index, (call, slots) in enumerate(CALLS):
            with self.subTest(call):
                names = [f"{index}/{number}" for number in range(slots + 1)]
                add(*names, queue=str(index))
                process = self.start(call.format(f"grace=600, queue='{index}'"), slots)
                process.terminate()
                (self.folder / "go").touch()
                self.assertEqual(self.end(process), (143, []))
                (self.folder / "go").unlink()
                self.assertEqual([*map(result, names[:slots])], ["finished"] * slots)
                self.assertRaises(JobUnfinished, result, names[-1])

    def test_repeated_signal_does_not_end_the_grace_period(self):
        add("a")
        program = """
def signal_twice(held):
    for _ in range(2):
        signal.raise_signal(signal.SIGTERM)
    for thread in threading.enumerate():
        if thread.name == "leasekit-grace":
            thread.join(0.2)
            return thread.is_alive()
work(signal_twice, grace=600)
"""
        self.assertEqual((self.end(self.start(program)), result("a")), ((143, []), True))

    def test_job_claimed_as_the_grace_period_ends_does_not_start(self):
        add("a")
        program = """
from leasekit.records.jobs.store import JobStore
def claim(*arguments, original=JobStore.complete_and_claim):
    step = original(*arguments)
    signal.raise_signal(signal.SIGTERM)
    while any(thread.name == "leasekit-grace" for thread in threading.enumerate()):
        time.sleep(0.01)
    return step
JobStore.complete_and_claim = claim
work(lambda held: say("started"), grace=0)
"""
        self.assertEqual(
            (self.end(self.start(program)), self.jobs("attempts")), ((143, []), [(0,)])
        )

    def test_coroutine_is_interrupted_before_it_is_cancelled(self):
        add("a")
        program = """
from leasekit.queue.worker.attempt import Attempt
def slow_interrupt(attempt, original=Attempt.interrupt):
    if threading.current_thread().name == "leasekit-grace":
        time.sleep(0.3)
    original(attempt)
Attempt.interrupt = slow_interrupt
asyncio.run(coroutines.work(coroutine, forever=True))
"""
        process = self.start(program, 1)
        process.terminate()
        self.assertEqual((self.end(process), self.jobs()), ((0, ["lost"]), [("a", "open", 0)]))

    def test_idle_worker_does_not_spend_its_grace_period_on_an_outage(self):
        program = """
from leasekit import ServerBusy
from leasekit.records.jobs.store import JobStore
def fail(*arguments, **options):
    signal.raise_signal(signal.SIGTERM)
    raise ServerBusy("restarting")
JobStore.poll = fail
work(handler, grace=600, ttl=0.1)
"""
        self.assertEqual(self.end(self.start(program)), (143, []))

    def test_jobs_are_requeued_when_the_grace_period_ends(self):
        add("a", "b")
        for call, slots in CALLS:
            with self.subTest(call):
                process = self.start(f"say({call.format('grace=0.05, forever=True')})", slots)
                process.terminate()
                self.assertEqual(self.end(process), (0, ["lost"] * slots + ["[]"]))
                self.assertEqual(self.jobs("state, attempts, result"), [("open", 0, None)] * 2)
                self.assert_released("a")

    def test_hook_does_not_commit_for_a_handler_that_returns_early(self):
        add("a", "b")
        setup = """
from contextlib import contextmanager
@contextmanager
def transaction(held):
    try:
        yield
    except Exception as error:
        say(type(error).__name__)
        raise
    say("commit")
"""
        for call, slots in CALLS:
            with self.subTest(call):
                process = self.start(setup + call.format("forever=True, around=transaction"), slots)
                process.terminate()
                code, output = self.end(process)
                self.assertEqual(
                    (code, sorted(output)), (0, ["LeaseLost"] * slots + ["lost"] * slots)
                )
                self.assertEqual(self.jobs("state, attempts"), [("open", 0)] * 2)

    def test_hook_is_told_to_stop_a_ttl_after_its_handler_has_returned(self):
        add("a")
        setup = """
from contextlib import contextmanager
@contextmanager
def stuck(held):
    yield
    handler(held)
"""
        for slots in 1, 2:
            call = f"work(lambda held: None, around=stuck, ttl=1, grace=0, concurrency={slots})"
            process = self.start(setup + call, 1)
            process.terminate()
            self.assertEqual(
                (self.end(process), self.jobs()), ((143, ["lost"]), [("a", "open", 0)])
            )

    def test_attempt_is_not_counted_if_the_stopping_worker_is_killed(self):
        add("a")
        for call in (
            "work(stubborn, grace=0.05)",
            "work(stubborn, concurrency=2)",
            "asyncio.run(coroutines.work(blocking, grace=0.05))",
        ):
            with self.subTest(call):
                process = self.start(f"async def blocking(held): stubborn(held)\n{call}", 1)
                process.terminate()
                self.wait_until(lambda: self.jobs() == [("a", "open", 0)])
                self.assertEqual(status("a").jobs[0].state, "running")
                process.kill()
                process.wait()
                self.expire_leases()
        self.assertEqual(self.work(lambda held: held.attempt, attempts=1), [])
        self.assertEqual(result("a"), 1)

    def test_result_that_sigterm_discards_is_reported_with_advice(self):
        add("a")
        setup = "logging.basicConfig(stream=sys.stdout)\n"
        process = self.start(setup + "work(handler, forever=True)", 1)
        process.terminate()
        self.assertRegex(" ".join(self.end(process)[1]), "WARNING.*'a' will run again.*grace")

    def test_request_that_sigterm_discards_is_reported(self):
        add("a")
        for call, is_reported in (
            ("work(give_up_then_clean_up, forever=True)", True),
            ("work(postpone_when_stopped, concurrency=2)", True),
            ("asyncio.run(coroutines.work(give_up_then_await, forever=True))", True),
            ("work(lambda held: 1 / 0, around=give_up_in_hook, forever=True)", True),
            ("work(lambda held: int(handler(held)), forever=True)", False),
            ("work(exit_after_tool_decision, forever=True)", True),
        ):
            with self.subTest(call):
                process = self.start(LATE_REQUESTS + call, 1)
                process.terminate()
                output = " ".join(self.end(process)[1])
                self.assertEqual("GiveUp or Retry" in output, is_reported, output)
                self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_concurrent_worker_without_grace_stops_its_handlers_at_once(self):
        add("a", "b")
        for call, slots in CALLS[1:]:
            process = self.start(call.format(""), slots)
            process.terminate()
            self.assertEqual(self.end(process), (143, ["lost"] * slots))
            self.assertEqual(self.jobs("attempts"), [(0,)] * 2)

    def test_worker_without_grace_forever_or_concurrency_is_killed(self):
        add("a", "b")
        for call in "work(handler)", "asyncio.run(coroutines.work(coroutine))":
            process = self.start(call, 1)
            process.terminate()
            self.assertEqual(self.end(process), (-signal.SIGTERM, []))

    def test_programs_own_handler_runs_after_the_grace_period_or_else_at_once(self):
        add("a")
        setup = "signal.signal(signal.SIGTERM, lambda *_: (say('handled'), sys.exit(7)))\n"
        for options, output in ("grace=0", ["lost", "handled"]), ("", ["handled", "lost"]):
            process = self.start(f"{setup}work(handler, concurrency=2, {options})", 1)
            process.terminate()
            self.assertEqual((self.end(process), self.jobs("attempts")), ((7, output), [(0,)]))

    def test_all_workers_of_a_process_stop(self):
        add("a")
        add("b", queue="other")
        program = """
async def main():
    queues = "default", "other", "idle"
    await asyncio.gather(*(coroutines.work(coroutine, queue=q, forever=True) for q in queues))
asyncio.run(main())
say(signal.getsignal(signal.SIGTERM) == signal.SIG_DFL)
"""
        process = self.start(program, 2)
        process.terminate()
        self.assertEqual(self.end(process), (0, ["lost", "lost", "True"]))

    def test_process_forked_by_a_handler_can_be_terminated(self):
        add("a")
        program = """
import warnings
warnings.simplefilter("ignore")  # about forking with threads
def fork(held):
    if not (pid := os.fork()):
        os.kill(os.getpid(), signal.SIGTERM)
        os._exit(0)
    return os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
work(fork, grace=600)
"""
        self.assertEqual(self.end(self.start(program)), (0, []))
        self.assertEqual(result("a"), -signal.SIGTERM)

    def test_second_ctrl_c_does_not_release_a_job_whose_handler_is_running(self):
        add("a")
        process = self.start("sys.excepthook = lambda *_: None; work(stubborn, concurrency=2)", 1)
        process.send_signal(signal.SIGINT)
        self.expect(process, "lost")
        process.send_signal(signal.SIGINT)
        self.assertEqual(self.end(process), (-signal.SIGINT, []))
        self.assertEqual(self.rows("SELECT count(*) FROM lease WHERE deadline > 0"), [(1,)])

    def test_grace_is_refused_outside_the_main_thread(self):
        errors = []

        def run():
            self.work(lambda held: None, concurrency=2)
            try:
                self.work(self.fail, grace=1)
            except ValueError as error:
                errors.append(str(error))

        thread = threading.Thread(target=run)
        thread.start()
        thread.join(TIMEOUT_SECONDS)
        self.assertRegex(str(errors), "grace requires the main thread")
