"""The adapter for aiosqlite. Only `leasekit.langgraph` uses it, for transactions of its own."""

from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from typing import Any

from leasekit.backends.base import Parameters, Row
from leasekit.sql.adapters.base import (
    COLON_PARAMETERS,
    Adapter,
    DriverConnection,
    TransactionWatch,
    decode_rows,
    describe_sqlite,
)
from leasekit.sql.endings import TransactionEnding


class AiosqliteAdapter(Adapter):
    """Adapts an `aiosqlite.Connection`."""

    is_async = True

    def __init__(self, connection: Any) -> None:
        super().__init__("sqlite", connection)
        self._connection = connection

    async def execute(self, template: str, parameters: Parameters) -> list[Row]:
        """Run a statement."""
        statement = template.format_map(COLON_PARAMETERS)
        return decode_rows(await self._connection.execute_fetchall(statement, parameters))

    async def describe_connection(self) -> DriverConnection:
        """Describe the connection."""
        return describe_sqlite(self._connection)

    async def watch_transaction(self, transaction_id: int) -> TransactionWatch:
        """Watch only whether any transaction is open, because a watch cannot await a query."""
        return TransactionWatch(self.has_transaction)

    async def watch_ending(self, ending: TransactionEnding, listeners: ExitStack) -> None:
        """Install no hook, because this library ends each of its transactions."""

    def has_transaction(self) -> bool:
        """Return whether a transaction is open."""
        return bool(self._connection.in_transaction)

    async def run_in_transaction[Result](
        self, operation: Callable[[], Awaitable[Result]]
    ) -> Result:
        """Run `operation` and commit."""
        try:
            await self.execute("BEGIN", {})
            result = await operation()
            await self.execute("COMMIT", {})
        except BaseException:
            await self.abort()
            raise
        return result

    async def abort(self) -> None:
        """Roll back."""
        await self._connection.rollback()
        if self.has_transaction():  # with autocommit=True, that method does nothing
            await self.execute("ROLLBACK", {})
