"""Let the user's threads and tasks query the lease database without a connection each."""

import threading
from collections import deque
from collections.abc import Callable
from contextlib import closing
from functools import partial
lazy import concurrent.futures

from leasekit.backends.base import Backend, Session
from leasekit.backends.lazy_session import LazySession
from leasekit.backends.outage import OutageView
from leasekit.backends.retry import retry_briefly
from leasekit.util.threads import start_with_signals_blocked


class SharedSession:
    """Runs database calls for the work of one `hold` or queue worker.

    A session belongs to the thread that opened it. Calls from other threads therefore take turns on
    one background thread, which starts with the first such call and keeps its session open.

    Attributes:
        owner_session: The session of the thread that acquires the leases, once it is open.
    """

    def __init__(
        self,
        backend: Backend,
        timeout_seconds: float,
        owner_session: Session | None = None,
        outage: OutageView | None = None,
    ) -> None:
        self.backend = backend
        self.owner_session = owner_session
        self._owner_lock = threading.RLock()  # another thread can end a hold, and close its session
        self._outage = outage
        self._timeout_seconds = timeout_seconds
        self._changed = threading.Condition()  # protects the next three attributes
        self._tasks: deque[Callable[[], None]] = deque()
        self._thread: threading.Thread | None = None
        self._is_closed = False
        self._session = LazySession(backend, timeout_seconds)  # the background thread's

    def call[Result](self, operation: Callable[[Session], Result]) -> Result:
        """Call `operation` with a session, and return its result. It must be safe to repeat."""
        session = self.owner_session
        if session and session.is_usable():
            with self._owner_lock:
                if self.owner_session:
                    return self._retry_briefly(partial(operation, session))
        if self._is_closed:  # a new thread could wait for a lock that an interrupted call holds
            open_session = partial(self.backend.session, self._timeout_seconds)
            with closing(self._retry_briefly(open_session)) as session:
                return self._retry_briefly(partial(operation, session))
        future = self.submit(operation)
        if self._is_closed:  # nothing else would wait for the thread to close its session
            self.close()
        return future.result()

    def submit[Result](
        self, operation: Callable[[Session], Result]
    ) -> concurrent.futures.Future[Result]:
        """Like `call`, but always use the background thread, and do not wait."""
        future: concurrent.futures.Future[Result] = concurrent.futures.Future()
        with self._changed:
            if self._thread is None:
                thread = threading.Thread(target=self._run, name="leasekit-session", daemon=True)
                start_with_signals_blocked(thread)
                self._thread = thread
            self._tasks.append(partial(self._resolve, future, operation))
            self._changed.notify()
        return future

    def close(self) -> None:
        """Wait for the submitted calls, and stop the thread. A later `submit` restarts it."""
        with self._owner_lock:
            self.owner_session = None
        with self._changed:
            self._is_closed = True
            self._changed.notify()
            thread = self._thread
        if thread:
            thread.join()

    def _run(self) -> None:
        while task := self._wait_for_task():
            task()

    def _wait_for_task(self) -> Callable[[], None] | None:
        """Return the next task. Once closed and idle, close the session and return None."""
        with self._changed:
            self._changed.wait_for(lambda: self._tasks or self._is_closed)
            if self._tasks:
                return self._tasks.popleft()
            self._session.close()
            self._thread = None
            return None

    def _resolve[Result](
        self, future: concurrent.futures.Future[Result], operation: Callable[[Session], Result]
    ) -> None:
        if not future.set_running_or_notify_cancel():
            return
        try:
            result = self._retry_briefly(lambda: operation(self._open_session()))
        except BaseException as error:
            future.set_exception(error)
        else:
            future.set_result(result)

    def _retry_briefly[Result](self, operation: Callable[[], Result]) -> Result:
        observed = partial(self._outage.observe, operation) if self._outage else operation
        return retry_briefly(observed, self._timeout_seconds)

    def _open_session(self) -> Session:
        if not self._session.open().is_usable():  # the SQLite file was replaced
            self._session.close()
        return self._session.open()
