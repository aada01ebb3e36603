"""Run LangGraph threads in jobs, and keep a stale worker from replacing their checkpoints.

    from leasekit.langgraph import turn

    with turn(saver, held, thread_id) as this:
        graph = builder.compile(checkpointer=this.checkpointer)
        message = None if this.has_started else question
        state = graph.invoke(message, this.config, durability="sync")

LangGraph is not a dependency of this package. Install it with `langgraph-checkpoint-sqlite` or
`langgraph-checkpoint-postgres`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from uuid import UUID

if TYPE_CHECKING:  # optional
    from langgraph.checkpoint.base import BaseCheckpointSaver

from leasekit.agents.graphs.access import FencedAccess
from leasekit.agents.graphs.checkpointer import new_checkpointer
from leasekit.agents.graphs.turns import Turn, TurnContextManager
from leasekit.holds.held import Held

__all__ = ["Turn", "fenced", "turn"]


def turn(
    saver: BaseCheckpointSaver[str], held: Held, thread_id: str | UUID | int
) -> TurnContextManager:
    """Return a context manager in which a job runs one turn of a thread.

    Use `async with` for an asynchronous saver. Entering it records the job as the turn's owner. The
    next turn begins once that job is done, given up or cancelled. The checkpointer is `fenced` by a
    lease named `thread_id`, and writes nothing once a tool has failed the attempt.

    Args:
        saver: As for `fenced`. The table `leases_turn` is created in its database.
        held: What the queue's handler received.
        thread_id: The thread's ID, which can be the name of a job.

    Returns:
        A context manager that yields a `Turn`.

    Raises:
        Retry: On entering, if another job's turn has not finished, or the thread is held.
        GiveUp: On entering, if another turn or other code has used the thread since this job's
            turn began, or if the thread has an unfinished run that is not a turn. From the graph,
            if its input is an answer without an open question, or resumes a run that another job
            has abandoned.
        RuntimeError: On entering, if this attempt is in such a block for the same thread, or has
            left one without an exception. From the graph, if it gets a new input although
            `has_started` is true.
        TypeError: As for `fenced`, or the statement does not suit the saver.
        ValueError: As for `fenced`, or `held` is not a job's, or `thread_id` is not a valid name.
    """
    name = str(thread_id) if isinstance(thread_id, (UUID, int)) else thread_id
    return TurnContextManager(saver, held, name)


def fenced(saver: BaseCheckpointSaver[str], held: Held) -> BaseCheckpointSaver[str]:
    """Return a checkpointer that makes each write of `saver` in a fenced transaction.

    Before its first read or write, it calls `leasekit.sql.create_tables` and `leasekit.sql.seal`.
    Those calls and every write can raise the exceptions of `leasekit.sql.fence`. Once a tool has
    failed the attempt, a write raises that exception instead. If the graph runs inside a fenced
    transaction of `held` on the same database, a write raises `RuntimeError`.

    The fence is that of `held.name`, so all who write one LangGraph thread must hold the same name.

    Args:
        saver: A `SqliteSaver`, `AsyncSqliteSaver`, `PostgresSaver` or `AsyncPostgresSaver`, with a
            connection or a pool. It stays unfenced, and concurrent jobs can share it. Its SQLite
            file must not be the lease database.
        held: What a `hold` block, with or without `once`, or the queue's handler received.

    Returns:
        A checkpointer for this block or attempt.

    Raises:
        TypeError: The saver has another class, even a subclass, or its internals are not the
            expected ones.
        ValueError: Its PostgreSQL connection is in pipeline mode, or is not in autocommit mode.
    """
    checkpointer: BaseCheckpointSaver[str] = new_checkpointer(FencedAccess(saver, held))
    return checkpointer
