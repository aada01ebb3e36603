"""The columns and constraints of the `lease` and `sink` tables, which other programs rely on."""

from __future__ import annotations

import sqlite3
from typing import Any

from tests.support.core import TOP, DatabaseTest


class TableSchemaTest(DatabaseTest):
    def test_the_sink_works_without_any_lease_table(self) -> None:
        self.assertEqual(self.sink().write("r", 7, "x"), "written")
        self.assertEqual(
            self.stored("SELECT name FROM sqlite_master WHERE type = 'table'"), [("sink",)]
        )

    def test_the_columns_are_declared_as_other_programs_rely_on(self) -> None:
        self.table()
        self.sink()
        declared = {
            "lease": [
                ("resource", "TEXT", 1, 1),
                ("owner", "TEXT", 1, 0),
                ("epoch", "INTEGER", 1, 0),
                ("deadline", "INTEGER", 1, 0),
                ("result", "TEXT", 0, 0),
            ],
            "sink": [
                ("resource", "TEXT", 1, 1),
                ("fence", "INTEGER", 1, 0),
                ("epoch", "INTEGER", 1, 0),
                ("seq", "INTEGER", 1, 0),
                ("value", "TEXT", 0, 0),
            ],
        }
        for table, columns in declared.items():
            asked = f"SELECT name, type, \"notnull\", pk FROM pragma_table_info('{table}')"
            self.assertEqual(self.stored(asked), columns)

    def test_the_schema_is_whole_and_refuses_other_types(self) -> None:
        self.table()
        self.sink()
        plain = self.plain()
        sql = dict(self.stored("SELECT name, sql FROM sqlite_master WHERE type = 'table'"))
        self.assertIn("WITHOUT ROWID", sql["lease"])
        self.assertNotIn("WITHOUT ROWID", sql["sink"])
        check, null = "CHECK constraint", "NOT NULL constraint failed: "
        good = {"lease": ["r", "A", 1, 0, None], "sink": ["r", 2, 1, 0, "v"]}
        wrong: list[tuple[str, dict[int, Any], str]] = [
            ("lease", {0: None}, f"{null}lease.resource"),
            ("lease", {1: None}, f"{null}lease.owner"),
            ("lease", {2: None}, f"{null}lease.epoch"),
            *(("lease", {2: epoch}, check) for epoch in (0, -1, 1.5, "x", b"1", TOP + 1.0)),
            ("lease", {3: None}, f"{null}lease.deadline"),
            *(("lease", {3: deadline}, check) for deadline in (-1, 0.5, "x", b"1")),
            ("sink", {0: None}, f"{null}sink.resource"),
            ("sink", {1: None}, f"{null}sink.fence"),
            *(("sink", {1: fence}, check) for fence in (1.5, "x", b"1")),
            *(("sink", {1: fence, 2: 0, 4: None}, check) for fence in (0, 0.5)),
            ("sink", {2: None}, f"{null}sink.epoch"),
            *(("sink", {2: epoch}, check) for epoch in (3, -1, 1.5)),
            *(("sink", {1: "x", 2: epoch}, check) for epoch in ("a", b"1")),
            ("sink", {3: None}, f"{null}sink.seq"),
            *(("sink", {3: seq}, check) for seq in (-1, 0.5, "x", b"1")),
            ("sink", {4: None}, check),
            ("sink", {2: 0}, check),
        ]
        for table, changed, cause in wrong:
            row = {**dict(enumerate(good[table])), **changed}
            with self.subTest(table, changed=changed):
                with self.assertRaisesRegex(sqlite3.IntegrityError, cause):
                    plain.execute(f"INSERT INTO {table} VALUES (?, ?, ?, ?, ?)", [*row.values()])
        for table, kept in good.items():
            plain.execute(f"INSERT INTO {table} VALUES (?, ?, ?, ?, ?)", kept)
            with self.assertRaisesRegex(sqlite3.IntegrityError, f"{table}.resource"):
                plain.execute(f"INSERT INTO {table} VALUES (?, ?, ?, ?, ?)", kept)
        self.assertEqual(self.stored() + self.sunk(), [*map(tuple, good.values())])
        plain.execute("INSERT INTO lease VALUES ('', '', ?, ?, '')", (TOP, TOP))
        plain.execute("INSERT INTO sink VALUES ('', 1, 0, 0, NULL), ('s', ?, ?, ?, '')", (TOP,) * 3)
