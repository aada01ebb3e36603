"""`leases salvage` copies the readable contents of a damaged database to a new file."""

from __future__ import annotations

import shutil

from tests.cli.databases import PAGE_SIZE, DatabaseTestCase
from tests.support.slow import slow


class SalvageTest(DatabaseTestCase):
    def salvage(self):
        before = self.db.read_bytes()
        status, _, warnings = self.run_in_process("salvage", "-q", "new.db")
        self.assertEqual((status, self.db.read_bytes()), (0, before), warnings)
        self.db = self.folder / "new.db"
        self.assertEqual(self.query("PRAGMA integrity_check"), [("ok",)])
        return warnings

    def damage_middle_page(self):
        self.populate(2000)
        data = bytearray(self.db.read_bytes())
        page_start = data.rindex(b"name1000worker") // PAGE_SIZE * PAGE_SIZE
        data[page_start] = 0  # an invalid page type
        self.db.write_bytes(data)

    def test_latest_version_of_a_duplicate_row_is_kept(self):
        self.populate()
        self.execute("UPDATE lease SET epoch = 5 WHERE resource = 'name0001'")
        self.execute("UPDATE sink SET fence = 5 WHERE resource = 'name0001'")
        for table in "lease", "sink":
            for name in b"name0000", b"name0002":
                self.replace_bytes(table, name, b"name0001")
        self.salvage()
        self.assertEqual(self.query("SELECT lease.epoch, fence FROM lease, sink"), [(5, 5)])

    def test_latest_version_of_a_duplicate_effect_is_kept(self):
        self.run_in_process("add")
        self.execute("""INSERT INTO leases_effect VALUES
            ('job', 'step0', 'key', 'cleared', 1, 1, 0, 0, 0, 1, 'id', NULL, NULL),
            ('job', 'step1', 'key', 'open', 2, 2, 0, 0, 0, 2, 'id', NULL, NULL)""")
        self.replace_bytes("leases_effect", b"step0", b"step1")
        self.salvage()
        self.assertEqual(self.query("SELECT state, attempt FROM leases_effect"), [("open", 2)])

    def test_result_of_a_forgotten_effect_does_not_come_back(self):
        self.run_in_process("add")
        self.execute("""INSERT INTO leases_effect VALUES
            ('job', 'step0', 'key', 'done', 1, 1, 0, 0, 1, 1, 'id', NULL, '1'),
            ('job', 'step1', 'key', 'forgotten', 1, 1, 0, 0, 1, 1, 'id', NULL, NULL)""")
        self.replace_bytes("leases_effect", b"step0", b"step1")
        self.salvage()
        self.assertEqual(self.query("SELECT state FROM leases_effect"), [("forgotten",)])

    def test_invalid_rows_are_skipped(self):
        self.populate(4)
        self.replace_bytes("lease", b"name0000", b"\0")
        self.replace_bytes("lease", b"name0001w", b"name0001\xff")
        self.execute("""PRAGMA ignore_check_constraints = ON;
            UPDATE lease SET epoch = 0 WHERE resource = 'name0002'""")
        self.assertIn("3 invalid rows", self.salvage())
        self.assertEqual(self.query("SELECT resource FROM lease"), [("name0003",)])

    @slow
    def test_read_error_is_not_taken_for_lost_rows(self):
        self.damage_middle_page()
        for ending in 'FROM "sink" NOT INDEXED', "ORDER BY resource DESC":
            with self.failing_read(ending):
                status, _, stderr = self.run_in_process("salvage", "-q", "new.db")
            self.assertEqual((status, (self.folder / "new.db").exists()), (125, False))
            self.assertIn("disk I/O error", stderr)

    def test_rows_around_an_unreadable_page_are_kept(self):
        self.damage_middle_page()
        self.assertIn("partly unreadable", self.salvage())
        self.assertGreater(len(self.query("SELECT * FROM lease")), 1700)

    def test_rows_of_a_truncated_file_are_kept(self):
        self.populate()
        self.db.write_bytes(self.db.read_bytes()[:-PAGE_SIZE])
        self.salvage()
        self.assertEqual(len(self.query("SELECT * FROM lease")), 3)

    def test_queue_application_data_and_settings_are_kept(self):
        self.run_in_process("add", "b", "a")
        self.execute("""
            CREATE TABLE "a b" (id INTEGER PRIMARY KEY AUTOINCREMENT);
            INSERT INTO "a b" VALUES (1), (7); DELETE FROM "a b" WHERE id = 7;
            CREATE TRIGGER t AFTER INSERT ON "a b" BEGIN DELETE FROM leases_queue; END;
            CREATE VIEW v AS SELECT 1; PRAGMA user_version = 4""")
        self.db.chmod(0o640)
        queries = [f'SELECT * FROM "{name}"' for name in ("a b", "leases_queue", "sqlite_sequence")]
        queries += [
            "SELECT sql FROM sqlite_master ORDER BY name",
            "PRAGMA journal_mode",
            "PRAGMA user_version",
        ]
        before = list(map(self.query, queries))
        self.assertEqual(self.salvage(), "")
        self.assertEqual(list(map(self.query, queries)), before)
        self.assertEqual(self.db.stat().st_mode & 0o777, 0o640)

    def test_unsupported_objects_are_reported(self):
        self.populate()
        self.execute("CREATE TABLE a (x COLLATE custom); CREATE VIRTUAL TABLE b USING fts5(x)")
        self.assertRegex(self.salvage(), "'a' was not copied.*\n.*'b' was not copied")

    def test_no_file_is_overwritten(self):
        self.populate()
        shutil.copy(self.db, self.folder / "copy.db")
        self.assert_refused("salvage", "copy.db", message="File exists")
        self.assert_refused("salvage", "jobs.db-wal", message="database itself", status=2)

    def test_failure_leaves_no_output(self):
        self.populate()
        self.execute("PRAGMA journal_mode = DELETE")
        data = self.db.read_bytes()
        for old, new in (b"SQLite", b"xxxxxx"), (b"TABLE", b"TA\xffLE"), (b"TABLE", b"TAXLE"):
            self.db.write_bytes(data.replace(old, new))
            self.assert_refused("salvage", "new.db", message="restore a backup")
