"""Let the user's threads and tasks query the lease database without a connection each."""

import threading
from collections import deque
from collections.abc import Callable
from functools import partial
lazy import concurrent.futures

from leasekit.backends.base import Backend, Session
from leasekit.backends.connection_pool import ConnectionPool, can_wait
from leasekit.backends.lazy_session import LazySession
from leasekit.backends.outage import OutageView
from leasekit.backends.retry import retry_briefly
from leasekit.util.threads import start_with_signals_blocked


class SharedSession:
    """Runs database calls for the work of one `hold` or queue worker.

    The thread that acquires the leases uses its own session. All others take turns on one
    connection, which opens with the first such call.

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
        self._tasks: deque[Callable[[], None]] = deque()  # including the one in progress
        self._thread: threading.Thread | None = None
        self._is_closed = False
        self._pool = ConnectionPool(backend, 1, timeout_seconds)

    def call[Result](self, operation: Callable[[Session], Result]) -> Result:
        """Call `operation` with a session, and return its result. It must be safe to repeat."""
        session = self.owner_session
        if session and session.is_usable():
            with self._owner_lock:
                if self.owner_session:
                    return self._retry_briefly(partial(operation, session))
        if self._tasks and can_wait():  # it must not overtake them
            return self.submit(operation).result()
        return self._borrow(operation)

    def submit[Result](
        self, operation: Callable[[Session], Result]
    ) -> concurrent.futures.Future[Result]:
        """Like `call`, but on a background thread, which makes the calls in order."""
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
        """Wait for the calls in progress. Each later call closes its connection again."""
        with self._owner_lock:
            self.owner_session = None
        with self._changed:
            self._is_closed = True
            self._changed.notify()
            thread = self._thread
        if thread and can_wait():
            thread.join()
        self._pool.close()

    def _run(self) -> None:
        while True:
            with self._changed:
                self._changed.wait_for(lambda: self._tasks or self._is_closed)
                if not self._tasks:
                    self._thread = None
                    return
            self._tasks[0]()
            self._tasks.popleft()

    def _resolve[Result](
        self, future: concurrent.futures.Future[Result], operation: Callable[[Session], Result]
    ) -> None:
        if future.set_running_or_notify_cancel():
            try:
                future.set_result(self._borrow(operation))
            except BaseException as error:
                future.set_exception(error)

    def _retry_briefly[Result](self, operation: Callable[[], Result]) -> Result:
        observed = partial(self._outage.observe, operation) if self._outage else operation
        return retry_briefly(observed, self._timeout_seconds)

    def _borrow[Result](self, operation: Callable[[Session], Result]) -> Result:
        def call(lent: LazySession) -> Result:
            return self._retry_briefly(lambda: operation(lent.resume() or lent.open()))

        try:
            return self._pool.run(call)
        finally:
            if self._is_closed:
                self._pool.close()
