"""A temporary PostgreSQL server for service rounds, and its faults. Requires psycopg."""

import itertools
import os
import threading
from contextlib import contextmanager
from unittest import mock

import psycopg

from tests.integration.support.postgres import commit_reply_proxy
from tools import servers

CUT_CONNECTIONS = """
SELECT pg_terminate_backend(pid) FROM pg_stat_activity
WHERE datname = current_database() AND backend_type = 'client backend' AND pid <> pg_backend_pid()
"""


@contextmanager
def faulty_server():
    """Start a server, and point libpq's environment variables at a proxy in front of it."""
    with (
        servers.postgres() as server,
        connect(server, "postgres") as connection,
        commit_reply_proxy(connection.info) as (variables, lose_reply),
        mock.patch.dict(os.environ, {**server.environment, **variables}),
    ):
        connection.close()
        yield FaultyServer(server, lose_reply)


@contextmanager
def healthy_server():
    """Start a server, and point libpq's environment variables at it."""
    with servers.postgres() as server, mock.patch.dict(os.environ, server.environment):
        yield FaultyServer(server, threading.Event())  # nothing injects its faults


def connect(server, database):
    """Connect without the proxy."""
    variables = server.environment
    return psycopg.connect(
        host=variables["PGHOST"],
        port=variables["PGPORT"],
        user=variables["PGUSER"],
        dbname=database,
        autocommit=True,
    )


class FaultyServer:
    def __init__(self, server, lose_reply):
        self._server = server
        self._lose_reply = lose_reply
        self._numbers = itertools.count(1)

    def create_database(self):
        name = f"round_{next(self._numbers)}"
        self._lose_reply.clear()  # from the previous round; the setup does not retry
        with connect(self._server, "postgres") as connection:
            connection.execute(f"CREATE DATABASE {name}")
        return PostgresDatabase(self._server, self._lose_reply, name)


class PostgresDatabase:
    """The database of one service round.

    Attributes:
        faults: The name of each fault, its mean interval in seconds, and a function that injects
            it.
    """

    def __init__(self, server, lose_reply, name):
        self.url = f"postgresql:///{name}"
        self.faults = (
            # Reads end with COMMIT too, so only some of these hide the outcome of a write.
            ("lost reply", 0.1, lose_reply.set),
            ("cut connections", 2.0, lambda: self.try_query(CUT_CONNECTIONS)),
            ("server crash", 6.0, self._crash),
        )
        self._server = server
        self._name = name
        self._connection = connect(server, name)

    def try_query(self, sql):
        """Return the rows of a query. The server is up whenever no fault is being injected."""
        return self._connection.execute(sql).fetchall()

    @contextmanager
    def inspect(self, violations):
        """Yield a function that queries the final state, and then disconnect."""
        with self._connection:
            yield self.try_query

    def _crash(self):
        self._connection.close()
        self._server.kill()
        self._server.start()
        self._connection = connect(self._server, self._name)
