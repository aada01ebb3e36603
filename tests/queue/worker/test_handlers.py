"""A job succeeds only if its handler ran and returned."""

import asyncio
import signal
import sqlite3
import sys
from contextlib import asynccontextmanager, closing, contextmanager
from functools import partial
from unittest import mock

from leasekit import add, coroutines, hold
from tests.support.holds import TIMEOUT_SECONDS, write_output
from tests.support.queues import QueueTestCase
from tests.support.slow import slow


async def coroutine(held):
    raise AssertionError("not expected to run")


def generator(held):
    yield


async def async_generator(held):
    yield


class AsyncCallable:
    async def __call__(self, held):
        raise AssertionError("not expected to run")


def uninstalling_signal_handler(number, frame):
    signal.signal(number, signal.SIG_DFL)
    sys.exit(1)


def signal_handler_without_arguments(number, frame):
    del number, frame
    sys.exit(1)


class HandlerTest(QueueTestCase):
    @slow
    def test_handler_that_did_not_run_raises_type_error_and_keeps_the_job(self):
        add("a")
        for function in (
            coroutine,
            generator,
            async_generator,
            AsyncCallable(),
            contextmanager(generator),
            asynccontextmanager(async_generator),
        ):
            for handler in function, lambda held, function=function: function(held):
                with self.subTest(function=function, handler=handler):
                    self.assertRaises(TypeError, self.work, handler)
                    self.assertEqual(self.jobs("state, attempts, owner"), [("open", 0, None)])
        self.assert_released("a")

    def test_handler_may_return_any_other_value(self):
        class AwaitableModel:
            def __await__(self):
                yield

        list(finished := generator(None))
        with closing(sqlite3.connect(":memory:")) as db:
            values = False, db.execute("SELECT 1"), finished, AwaitableModel(), mock.MagicMock()
            add(*"01234")
            self.assertEqual(self.work(lambda held: values[int(held.name)]), [])
        self.assertEqual(self.jobs("state"), [("done",)] * 5)

    def test_lazy_iterator_gives_the_job_up_at_once(self):
        next(started := generator(None))
        values = map(print, "ab"), (n for n in "ab"), started, zip("a", "b", strict=True)
        add(*"0123")
        self.assertEqual(self.work(lambda held: values[int(held.name)]), [*"0123"])
        self.assertEqual(self.jobs("attempts"), [(1,)] * 4)

    def test_long_reason_is_marked_as_truncated(self):
        add("a")
        self.work(mock.Mock(side_effect=TimeoutError("x" * 5000)), attempts=1)
        reason = ("TimeoutError: " + "x" * 5000)[:4000] + "... (truncated)"
        self.assertEqual(self.jobs("reason"), [(reason,)])

    def test_only_a_timeout_of_the_library_is_stored_without_its_type(self):
        def handler(held):
            if held.name == "own":
                raise TimeoutError(message)
            with hold("inner", limit=0.01) as inner:
                inner.lost.wait(TIMEOUT_SECONDS)

        message = "'inner' has taken longer than 0.01 s"
        add("own", "limit")
        self.work(handler, attempts=1)
        self.assertEqual(self.jobs("reason"), [(f"TimeoutError: {message}",), (message,)])

    def test_handler_that_expects_the_payload_is_told_where_it_is(self):
        def handler(held):
            items.extend([held[0], held[-1], held[:2]])
            return held["to"]

        items = []
        add("a", payload={"to": "ada"})
        self.work(handler, attempts=1)
        self.assertEqual(items, ["a", None, ("a", 1)])
        self.assertRegex(self.jobs("reason")[0][0], r"^TypeError: .*held\.payload\['to'\]")

    def test_stored_reason_has_no_url_password(self):
        add("a")
        self.work(mock.Mock(side_effect=OSError("postgresql://me:secret@db/app")), attempts=1)
        self.assertEqual(self.jobs("reason"), [("OSError: postgresql://me:***@db/app",)])

    def test_sys_exit_fails_the_attempt_and_the_worker_continues(self):
        def handler(held):
            if held.name == "a":
                sys.exit(2)

        add("a", "b")
        failed = self.work(handler, attempts=1)
        self.assertEqual(failed, ["a"])
        self.assertEqual(self.jobs(), [("a", "given up", 1), ("b", "done", 1)])
        self.assertIn("SystemExit(2)", self.jobs("reason")[0][0])

    def test_cancelled_error_fails_only_its_own_job(self):
        def handler(held):
            if held.name == "a":
                raise asyncio.CancelledError

        add("a", "b")
        self.assertEqual(self.work(handler, attempts=1), ["a"])
        self.assertEqual(self.jobs(), [("a", "given up", 1), ("b", "done", 1)])
        self.assertIn("CancelledError", self.jobs("reason")[0][0])

    @slow
    def test_exception_that_stops_the_worker_counts_and_is_logged(self):
        class Panic(BaseException):
            pass

        errors = SystemExit(), SystemExit(0), SystemExit(143), Panic()
        add(*"0123", "last")

        def handler(held):
            write_output(held, "partial")
            raise errors[int(held.name)]

        for error in errors:
            with self.assertLogs("leasekit", "WARNING"), self.assertRaises(type(error)):
                self.work(handler, attempts=1, output=self.folder / "{name}.md")
        self.assertEqual(self.jobs("state, attempts"), [("given up", 1)] * 4 + [("open", 0)])
        self.assertEqual(list(self.folder.glob("*.md")), [])

    @slow
    def test_shutdown_by_a_signal_handler_does_not_count(self):
        add("a")
        self.addCleanup(signal.signal, signal.SIGTERM, signal.getsignal(signal.SIGTERM))

        def handler(held):
            write_output(held, "partial")
            try:
                signal.raise_signal(signal.SIGTERM)
            except KeyboardInterrupt:  # as command line frameworks do
                sys.exit(1)

        for signal_handler in (
            lambda *_: sys.exit(143),
            partial(lambda status, *_: sys.exit(status), 1),
            uninstalling_signal_handler,
            signal_handler_without_arguments,
            signal.default_int_handler,
        ):
            signal.signal(signal.SIGTERM, signal_handler)
            with self.assertLogs("leasekit", "WARNING") as logs, self.assertRaises(SystemExit):
                self.work(handler, attempts=1, output=self.folder / "{name}.md")
            self.assertEqual(self.jobs(), [("a", "open", 0)], signal_handler)
            self.assertIn("not published", logs.output[0])


class AsyncHandlerTest(HandlerTest):
    def work(self, function, **options):
        async def handler(held):
            return function(held)

        return asyncio.run(coroutines.work(handler, concurrency=1, **options))

    def test_task_that_never_started_is_refused(self):
        add("a")
        self.assertRaises(TypeError, self.work, lambda held: asyncio.create_task(coroutine(held)))
        self.assertEqual(self.jobs(), [("a", "open", 0)])

    def test_handler_that_cancels_its_own_task_fails_its_attempt(self):
        add("a")
        self.assertEqual(self.work(lambda held: asyncio.current_task().cancel(), attempts=1), ["a"])

    def test_cancelling_all_tasks_does_not_count(self):
        add("a")

        async def main():
            running = asyncio.Queue()

            async def handler(held):
                running.put_nowait(asyncio.current_task())
                await asyncio.sleep(TIMEOUT_SECONDS)

            worker = asyncio.create_task(coroutines.work(handler, concurrency=1))
            (await running.get()).cancel()  # asyncio.run() cancels them in any order
            worker.cancel()
            await worker

        self.assertRaises(asyncio.CancelledError, asyncio.run, main())
        self.assertEqual(self.jobs(), [("a", "open", 0)])


class InvalidHandlerTest(QueueTestCase):
    def test_invalid_handler_is_refused_before_the_database_is_opened(self):
        for handler in None, generator, async_generator:
            self.assertRaises(TypeError, self.work, handler)
        self.assertFalse(self.db.exists())

    def test_handler_or_hook_that_cannot_take_the_job_is_refused_too(self):
        async def without_parameter():
            pass

        def work_async(handler, **options):
            asyncio.run(coroutines.work(handler, **options))

        for work, valid, invalid in (
            (self.work, str, lambda: None),
            (work_async, coroutine, without_parameter),
        ):
            self.assertRaisesRegex(TypeError, "one argument", work, invalid)
            self.assertRaisesRegex(TypeError, "'mail'", work, {"other": valid, "mail": invalid})
            self.assertRaisesRegex(TypeError, "around", work, valid, around=lambda: None)
        self.assertFalse(self.db.exists())
