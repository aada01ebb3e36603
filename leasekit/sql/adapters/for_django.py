"""The adapter for Django 4.2 and later."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import TypeVar

from django.db import transaction
from django.db.backends.base.base import BaseDatabaseWrapper

from leasekit.backends.base import Parameters, Row
from leasekit.sql.adapters.base import (
    PERCENT_PARAMETERS,
    Adapter,
    DriverConnection,
    describe_libpq,
    describe_sqlite,
)

_Result = TypeVar("_Result")


class DjangoAdapter(Adapter):
    """Adapts `django.db.connection`, or an item of `django.db.connections`."""

    def __init__(self, connection: BaseDatabaseWrapper) -> None:
        super().__init__(connection.vendor)
        self._connection = connection

    async def execute(self, template: str, parameters: Parameters) -> list[Row]:
        """Run a statement."""
        with self._connection.cursor() as cursor:
            cursor.execute(template.format_map(PERCENT_PARAMETERS), parameters or None)
            return cursor.fetchall() if cursor.description else []

    async def describe_connection(self) -> DriverConnection:
        """Describe the driver's connection."""
        return self._describe()

    def _describe(self) -> DriverConnection:
        self._connection.ensure_connection()
        describe = describe_sqlite if self.engine == "sqlite" else describe_libpq
        return describe(self._connection.connection)

    def has_transaction(self) -> bool:
        """Return whether the caller is in an `atomic` block or a manual transaction."""
        return self._connection.in_atomic_block or self._describe().is_in_transaction

    async def run_in_transaction(self, operation: Callable[[], Awaitable[_Result]]) -> _Result:
        """Run `operation` in an `atomic` block."""
        try:
            with transaction.atomic(using=self._connection.alias, savepoint=False):
                result = await operation()
        except BaseException:
            await self.abort()
            raise
        self._connection.commit()  # if autocommit is turned off, `atomic` does not commit
        return result

    async def abort(self) -> None:
        """Mark the `atomic` block for rollback, which also refuses its further queries."""
        if self._connection.in_atomic_block:
            self._connection.set_rollback(True)
        else:
            self._connection.rollback()
