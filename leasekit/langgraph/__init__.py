"""Keep a stale worker from replacing its successor's LangGraph checkpoints.

    from leasekit.langgraph import fenced

    graph = builder.compile(checkpointer=fenced(saver, held))

LangGraph is not a dependency of this package. Install it with `langgraph-checkpoint-sqlite` or
`langgraph-checkpoint-postgres`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from leasekit.blocks.held import Held
from leasekit.langgraph.access import FencedAccess
from leasekit.langgraph.checkpointer import new_checkpointer

if TYPE_CHECKING:
    from langgraph.checkpoint.base import BaseCheckpointSaver

__all__ = ["fenced"]


def fenced(saver: BaseCheckpointSaver[str], held: Held) -> BaseCheckpointSaver[str]:
    """Return a checkpointer that makes each write of `saver` in a fenced transaction.

    Before its first read or write, it calls `leasekit.sql.create_tables` and `leasekit.sql.seal`.
    Those calls and every write can raise the exceptions of `leasekit.sql.fence`. Once a tool has
    decided the work, a write raises that exception instead. If the graph runs inside a fenced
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
