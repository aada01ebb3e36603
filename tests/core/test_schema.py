"""The columns and constraints of the `lease` and `sink` tables, which other programs rely on."""

import sqlite3

from tests.support.core import TOP, DatabaseTest


class TableSchemaTest(DatabaseTest):
    def test_sink_does_not_create_a_lease_table(self):
        self.assertEqual(self.sink().write("r", 7, "x"), "written")
        self.assertEqual(
            self.stored("SELECT name FROM sqlite_master WHERE type = 'table'"), [("sink",)]
        )

    def test_column_declarations_are_stable(self):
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
            sql = f"SELECT name, type, \"notnull\", pk FROM pragma_table_info('{table}')"
            self.assertEqual(self.stored(sql), columns)

    def test_constraints_reject_invalid_rows(self):
        self.table()
        self.sink()
        plain = self.plain()
        sql = dict(self.stored("SELECT name, sql FROM sqlite_master WHERE type = 'table'"))
        self.assertIn("WITHOUT ROWID", sql["lease"])
        self.assertNotIn("WITHOUT ROWID", sql["sink"])
        check, null = "CHECK constraint", "NOT NULL constraint failed: "
        good = {"lease": ["r", "A", 1, 0, None], "sink": ["r", 2, 1, 0, "v"]}
        wrong = [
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
