"""A waiting worker starts a job as soon as that is due, without waiting for its next poll."""

import asyncio
import sys
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from queue import SimpleQueue
from unittest import mock

from leasekit import add, add_many, cancel, connect, coroutines, result, retry, wake, work
from leasekit.backends.urls import locate
from leasekit.queue.worker import loop
from leasekit.queue.worker.polling import MAX_FALSE_ALARMS, Poller
from leasekit.util.threads import wait_until_readable
from tests.support.groups import without_room
from tests.support.holds import TIMEOUT_SECONDS, HoldTestCase

NEVER_SECONDS = 2 * TIMEOUT_SECONDS


@unittest.skipUnless(sys.platform == "linux", "it requires inotify")
class AnnouncementTest(HoldTestCase):
    def handler(self, held):
        self.started.put(held.name)
        if held.name == "long":
            self.may_end.wait(TIMEOUT_SECONDS)
        if held.name == "stop":
            raise KeyboardInterrupt

    def work_inline(self):
        work(self.handler, forever=True)

    def work_on_threads(self):
        work(self.handler, forever=True, concurrency=3)

    def work_on_loop(self):
        async def handler(held):
            await asyncio.to_thread(self.handler, held)

        asyncio.run(coroutines.work(handler, forever=True, concurrency=3))

    @contextmanager
    def worker(self, run, poll_seconds=NEVER_SECONDS):
        """Run a worker on a thread. By default, it never polls again once it is waiting."""

        def wait(*arguments, wait=loop.Worker._wait):
            self.is_waiting.set()
            wait(*arguments)
            self.is_waiting.clear()

        def run_until_stopped():
            with suppress(KeyboardInterrupt):
                run()

        self.started = SimpleQueue()
        self.is_waiting, self.may_end = threading.Event(), threading.Event()
        intervals = {"FILE_POLL_SECONDS": poll_seconds, "SERVER_POLL_SECONDS": poll_seconds}
        with (
            mock.patch.multiple(loop, **intervals),
            mock.patch.object(loop.Worker, "_wait", wait),
            ThreadPoolExecutor(1) as thread,
        ):
            stopped = thread.submit(run_until_stopped)
            try:
                yield
            finally:
                self.may_end.set()
                add("stop")
            stopped.result()

    def assert_starts(self, name, call):
        self.assertTrue(self.is_waiting.wait(TIMEOUT_SECONDS))
        call()
        self.assertEqual(self.started.get(timeout=TIMEOUT_SECONDS), name)
        if name != "long":
            result(name, wait=TIMEOUT_SECONDS)

    def test_each_call_that_makes_a_job_due_wakes_the_worker(self):
        add("delayed", "cancelled", delay=3600)
        cancel("cancelled")
        with self.worker(self.work_inline):
            self.assert_starts("one", lambda: add("one"))
            self.assert_starts("batch", lambda: add_many({"one": None, "batch": 1}))
            with connect() as db, without_room():
                add(db=db)
                self.assert_starts("grouped", lambda: add("grouped", db=db))
            self.assert_starts("delayed", lambda: wake("delayed"))
            self.assert_starts("cancelled", lambda: retry("cancelled"))

    def check_busy_slot(self, run):
        with self.worker(run):
            self.assert_starts("long", lambda: add("long"))
            for name in "first", "second":  # the end of each must wake the worker too
                self.assert_starts(name, lambda name=name: add(name))

    def test_worker_with_a_busy_thread_wakes(self):
        self.check_busy_slot(self.work_on_threads)

    def test_worker_with_a_busy_task_wakes(self):
        self.check_busy_slot(self.work_on_loop)

    def test_worker_that_cannot_listen_polls(self):
        with self.unable_to_listen(), self.worker(self.work_on_threads, poll_seconds=0.01):
            self.assert_starts("job", lambda: add("job"))

    def test_only_a_new_job_that_is_due_is_announced(self):
        def is_announced(seconds):
            return session.wait_for_job(["default"], lambda fd: wait_until_readable([fd], seconds))

        with closing(locate().session(TIMEOUT_SECONDS)) as session, connect() as db:
            add("old", db=db)
            cancel("old", db=db)
            self.assertFalse(is_announced(0))  # this call starts to listen
            add("old", db=db)
            add("delayed", delay=3600, db=db)
            self.assertFalse(is_announced(0.02))
            add("new", db=db)
            self.assertTrue(is_announced(TIMEOUT_SECONDS))
            self.assertFalse(is_announced(0))

    def unable_to_listen(self):
        return mock.patch("leasekit.backends.sqlite.announcements.call_libc", side_effect=OSError)


class FalseAlarmTest(unittest.TestCase):
    def test_jobs_of_other_workers_stop_waking_it_until_a_turn_is_quiet(self):
        def wait_for_job(queues, wait):
            wait(7)
            return next(announcements)

        announcements = iter([*[True] * (MAX_FALSE_ALARMS + 2), False, True])
        poller, descriptors = Poller(is_server=False), []
        for _ in range(MAX_FALSE_ALARMS + 4):
            poller.wait_for_job(mock.Mock(wait_for_job=wait_for_job), [], descriptors.append)
        self.assertEqual(descriptors, [*[7] * MAX_FALSE_ALARMS, None, None, None, 7])
