"""Test a PostgreSQL handle under uvloop.

python3 -m unittest tests.integration.drivers.test_uvloop
"""

from tests.backends.support import HandleTestCase
from tests.integration.support.backend import PostgresQueueTestCase

UVLOOP = """
import asyncio, os, psycopg, uvloop, leasekit
from leasekit import coroutines, sql

async def main():
    with leasekit.connect() as db, psycopg.connect(os.environ["LEASES_DB"]) as connection:
        sql.add(connection, "job")
        call = asyncio.create_task(coroutines.add("job", db=db))
        while not connection.execute("SELECT 1 FROM pg_locks WHERE NOT granted").fetchall():
            await asyncio.sleep(0.01)
        await (await asyncio.create_subprocess_exec("true")).wait()
        connection.commit()
        assert await call == 0

leasekit.add()
uvloop.run(main())
print("job")
"""


class UvloopTest(HandleTestCase, PostgresQueueTestCase):
    def test_subprocess_under_uvloop_does_not_wait_for_a_call(self):
        self.check_program(UVLOOP)
