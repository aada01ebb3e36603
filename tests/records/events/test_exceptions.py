"""The history keeps the cause and the traceback of a failure, without its secrets."""

from contextlib import suppress

from leasekit import GiveUp, NotPerformed, Retry, add, history, hold, status
from tests.support.queues import QueueTestCase
from tests.support.slow import slow


def call_service():
    raise OSError("HTTP 503 from postgresql://me:s3cret@db/jobs")


def wrap(wrapper):
    try:
        call_service()
    except OSError as error:
        raise wrapper from error


class FailureTest(QueueTestCase):
    def fail_job(self, handler, name="job"):
        add(name)
        self.work(handler, attempts=1)
        return status(name).jobs[0]

    @slow
    def test_wrappers_keep_their_cause(self):
        for wrapper in (
            NotPerformed(),
            GiveUp("no"),
            TimeoutError("late"),
            SystemExit(3),
            KeyError(),
        ):
            job = self.fail_job(lambda held, wrapper=wrapper: wrap(wrapper), repr(wrapper))
            self.assertIn("OSError: HTTP 503", job.reason)
            self.assertIn("in call_service", job.details.last_error.traceback)

    def test_retry_keeps_its_cause(self):
        self.fail_job(lambda held: len(history()) > 1 or wrap(Retry(0)))
        self.assertIn("HTTP 503", history()[1].detail)

    def test_group_names_its_first_member(self):
        def handler(held):
            raise ExceptionGroup("tasks", [OSError("HTTP 503"), KeyError()])

        self.assertIn("HTTP 503", self.fail_job(handler).reason)

    def test_long_chain_keeps_both_ends_within_the_bound(self):
        def descend(depth):
            try:
                descend(depth - 1) if depth else call_service()
            except Exception as error:
                raise RuntimeError(f"level {depth} " + "x" * 50) from error

        job = self.fail_job(lambda held: descend(50))
        for text in job.reason, job.details.last_error.traceback:
            self.assertIn("HTTP 503", text)
            self.assertIn("level 50", text)
            self.assertLessEqual(len(text), 4000)

    def test_cycle_and_broken_exception_fail_only_their_job(self):
        class ResponseError(Exception):
            def __getattr__(self, name):
                raise KeyError(name)

        def handler(held):
            error = ResponseError()
            error.__cause__ = KeyError()
            error.__cause__.__cause__ = error
            raise error

        self.assertIn("ResponseError", self.fail_job(handler).reason)

    def test_traceback_is_redacted_and_is_not_part_of_the_detail(self):
        with suppress(TypeError), hold("hold"):
            call_service(api_key="k3y")
        with suppress(KeyError), hold("hold"):
            wrap(KeyError())
        first, second = (event for event in history() if event.event == "failed")
        self.assertIn("call_service(api_key=***)", first.traceback)
        self.assertNotIn("Traceback", second.detail)
        self.assertIn("postgresql://me:***@db", second.traceback)
        self.assertNotIn("s3cret", str(self.rows("SELECT detail FROM leases_event")))

    def test_message_cannot_pose_as_a_traceback(self):
        def handler(held):
            raise GiveUp("before\fafter")

        error = self.fail_job(handler).details.last_error
        self.assertEqual((error.detail, error.traceback), ("before after", None))
