"""The columns and constraints of the `lease` and `sink` tables, which other programs rely on."""

import sqlite3

from leases import LeaseRow, SinkRow
from tests.support.core import DatabaseTest

LARGEST = 2**63 - 1
VALID_ROWS = {
    "lease": LeaseRow("r", owner="A", epoch=1, deadline=0, result=None),
    "sink": SinkRow("r", fence=2, epoch=1, seq=0, value="v"),
}
NOT_NULL_COLUMNS = {
    "lease": ("resource", "owner", "epoch", "deadline"),
    "sink": ("resource", "fence", "epoch", "seq"),
}
# Changes that each make the valid row violate a CHECK constraint.
CHECK_VIOLATIONS = {
    "lease": [
        *({"epoch": epoch} for epoch in (0, -1, 1.5, "x", b"1", LARGEST + 1.0)),
        *({"deadline": deadline} for deadline in (-1, 0.5, "x", b"1")),
    ],
    "sink": [
        *({"fence": fence} for fence in (1.5, "x", b"1")),
        *({"fence": fence, "epoch": 0, "value": None} for fence in (0, 0.5)),
        *({"epoch": epoch} for epoch in (3, -1, 1.5)),
        *({"fence": "x", "epoch": epoch} for epoch in ("a", b"1")),
        *({"seq": seq} for seq in (-1, 0.5, "x", b"1")),
        {"value": None},
        {"epoch": 0},
    ],
}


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
        plain = self.connect()
        sql = dict(self.stored("SELECT name, sql FROM sqlite_master WHERE type = 'table'"))
        self.assertIn("WITHOUT ROWID", sql["lease"])
        self.assertNotIn("WITHOUT ROWID", sql["sink"])
        for table, valid_row in VALID_ROWS.items():
            insert = f"INSERT INTO {table} VALUES (?, ?, ?, ?, ?)"
            for column in NOT_NULL_COLUMNS[table]:
                message = f"NOT NULL constraint failed: {table}.{column}"
                with self.subTest(table, column=column):
                    with self.assertRaisesRegex(sqlite3.IntegrityError, message):
                        plain.execute(insert, valid_row._replace(**{column: None}))
            for changes in CHECK_VIOLATIONS[table]:
                with self.subTest(table, changes=changes):
                    with self.assertRaisesRegex(sqlite3.IntegrityError, "CHECK constraint"):
                        plain.execute(insert, valid_row._replace(**changes))
            plain.execute(insert, valid_row)
            with self.assertRaisesRegex(sqlite3.IntegrityError, f"{table}.resource"):
                plain.execute(insert, valid_row)
        self.assertEqual(self.stored() + self.stored_sink_rows(), list(VALID_ROWS.values()))
        # The extreme values are accepted.
        plain.execute("INSERT INTO lease VALUES ('', '', ?, ?, '')", (LARGEST, LARGEST))
        plain.execute("INSERT INTO sink VALUES ('', 1, 0, 0, NULL)")
        plain.execute("INSERT INTO sink VALUES ('s', ?, ?, ?, '')", (LARGEST, LARGEST, LARGEST))
