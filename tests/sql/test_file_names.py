"""`fence` finds the application's SQLite file, whatever the encoding of its path."""

import os
import sys
import unittest

from tests.project.documentation import requires_leasekit_sql
from tests.support.commands import CommandTest
from tests.support.slow import slow

# Runs in the folder that the first argument gives in hexadecimal. Prints each call's outcome.
PROGRAM = """
import os, sqlite3, sys
from contextlib import closing
from leasekit import add, hold, sql
from leasekit.sql.adapters import for_sqlite3

for_sqlite3._decode = bytes.decode  # strictly, as with Django, SQLAlchemy and aiosqlite
os.chdir(bytes.fromhex(sys.argv[1]))
for file in "app.db", "jobs.db":
    with hold("job", db="jobs.db") as held, closing(sqlite3.connect(file)) as connection:
        sql.create_tables(connection)
        try:
            with connection:
                sql.fence(connection, held)
                add("other", db="jobs.db")
            print("added")
        except RuntimeError as error:
            print("refused" if "own fenced transaction" in str(error) else ascii(error))
"""


@slow
@requires_leasekit_sql
@unittest.skipUnless(sys.platform == "linux", "it requires Linux")
class FileNameTest(CommandTest):
    def test_file_is_found_in_a_locale_other_than_utf8(self):
        self.environment |= {"LC_ALL": "C", "PYTHONUTF8": "0"}  # the one that every system has
        for encoding in "utf-8", "gbk":
            folder = os.path.join(bytes(self.folder), "数据".encode(encoding))
            os.mkdir(folder)
            result = self.leases(folder.hex(), program=(sys.executable, "-c", PROGRAM))
            self.assertEqual(result, (0, "added\nrefused\n", ""), encoding)
