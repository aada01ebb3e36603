"""`PageReader` returns the rows that SQLite itself does."""

import random
import sqlite3
import tempfile
import unittest
from contextlib import closing
from itertools import product
from pathlib import Path

from leasekit.cli.recovery.sqlite_pages import PageReader
from tests.support.slow import slow

PAGE_SIZES = 512, 1024, 4096, 65536
ENCODINGS = "UTF-8", "UTF-16le", "UTF-16be"
ROW_COUNT = 150


@slow
class PageReaderTest(unittest.TestCase):
    def setUp(self):
        self.random = random.Random(152)
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def generate_integer(self):
        """Return a number at either end of the range of some number of bits."""
        magnitude = 2 ** self.random.randrange(64) - self.random.choice([0, 1])
        return self.random.choice([min(magnitude, 2**63 - 1), -magnitude])

    def generate_text(self, page_size):
        """Return a text that is short, or near a size at which it needs another overflow page."""
        length = self.random.choice([0, 0, 0, page_size // 8, page_size // 4, page_size])
        start = "".join(self.random.choices("aé会\U0001f600", k=4))
        return start + "x" * max(0, length + self.random.randint(-60, 20))

    def populate(self, connection, page_size):
        connection.execute("CREATE TABLE keyed (key TEXT PRIMARY KEY, a, b) WITHOUT ROWID")
        connection.execute("CREATE TABLE plain (id INTEGER PRIMARY KEY, a)")
        for _ in range(ROW_COUNT):
            key, text = self.generate_text(page_size), self.generate_text(page_size)
            values = self.random.sample([None, "", text, self.generate_integer()], 2)
            connection.execute("REPLACE INTO keyed VALUES (?, ?, ?)", (key, *values))
            connection.execute("REPLACE INTO plain VALUES (?, ?)", (self.generate_integer(), text))
        connection.execute("DELETE FROM plain WHERE id % 5 = 0")
        connection.commit()

    def test_rows_are_the_same_for_each_page_size_and_encoding(self):
        for page_size, encoding in product(PAGE_SIZES, ENCODINGS):
            path = self.folder / "pages.db"
            with closing(sqlite3.connect(path)) as connection:
                connection.executescript(f"""
                    PRAGMA page_size = {page_size}; PRAGMA encoding = '{encoding}';
                    PRAGMA synchronous = OFF""")
                self.populate(connection, page_size)
                roots = dict(connection.execute("SELECT name, rootpage FROM sqlite_master"))
                records = connection.execute("SELECT * FROM keyed ORDER BY key").fetchall()
                rowids = [key for (key,) in connection.execute("SELECT id FROM plain ORDER BY id")]
            with self.subTest(page_size=page_size, encoding=encoding), path.open("rb") as file:
                reader = PageReader(file)
                self.assertEqual(list(reader.list_rowids(roots["plain"])), rowids)
                # `assertEqual` would take minutes to show the difference.
                self.assertTrue(list(reader.list_records(roots["keyed"])) == records)
            path.unlink()
