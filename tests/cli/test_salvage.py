"""`leases salvage` copies the readable contents of a damaged database to a new file."""

from __future__ import annotations

import re
import shutil

from leasekit import ResultUnavailable, add, forget, hold, result, work
from tests.cli.databases import PAGE_SIZE, DatabaseTestCase
from tests.support.slow import slow

LEAF_TYPES = 10, 13  # the first byte of a leaf page of an index, and of a table


class SalvageTest(DatabaseTestCase):
    def salvage(self):
        before = self.db.read_bytes()
        status, _, warnings = self.run_in_process("salvage", "-q", "new.db")
        self.assertEqual((status, self.db.read_bytes()), (0, before), warnings)
        self.db = self.folder / "new.db"
        self.assertEqual([*self.folder.glob("new.db-*")], [])  # also with Apple's SQLite
        self.assertEqual(self.query("PRAGMA integrity_check"), [("ok",)])
        return warnings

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
        self.populate(2000)
        self.zero_pages(b"name1000")
        for ending in 'FROM "sink" NOT INDEXED', "WHERE _rowid_ = ?":
            with self.failing_read(ending):
                status, _, stderr = self.run_in_process("salvage", "-q", "new.db")
            self.assertEqual((status, (self.folder / "new.db").exists()), (125, False))
            self.assertIn("disk I/O error", stderr)

    def zero_pages(self, *texts):
        """Overwrite each leaf page that contains one of the texts, and return the old bytes."""
        data, lost = bytearray(self.db.read_bytes()), b""
        for start in range(0, len(data), PAGE_SIZE):
            page = data[start : start + PAGE_SIZE]
            if page[0] in LEAF_TYPES and any(text in page for text in texts):
                lost += page
                data[start : start + PAGE_SIZE] = bytes(PAGE_SIZE)
        self.db.write_bytes(data)
        return lost

    @slow
    def test_every_row_of_an_intact_page_is_kept(self):
        self.execute("""
            CREATE TABLE app (id INTEGER PRIMARY KEY, text);
            WITH RECURSIVE n(i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n WHERE i < 1999)
            INSERT INTO app SELECT (i - 1000) * 1000000007, printf('row%04d', i) FROM n""")
        self.populate(2000)
        self.execute("""
            UPDATE lease SET owner = printf('%.9000c', 'é'), epoch = 1 << 40, result = ''
            WHERE resource = 'name1001'; VACUUM""")
        tables = {"lease": 0, "sink": 0, "app": 1}  # the index of a column that identifies a row
        before = {table: self.query(f"SELECT * FROM {table}") for table in tables}
        numbers = 300, 450, 1500  # the first two are on adjacent pages of the lease table
        texts = [b"name%04dworker" % n for n in numbers] + [b"row%04d" % n for n in numbers]
        lost_pages = {"lease": self.zero_pages(*texts[:3]), "app": self.zero_pages(*texts[3:])}
        lost_pages["sink"] = self.zero_pages(b"\x09\x08\x08\x00name0300", b"\x08\x00name1500")
        self.assertEqual(self.salvage().count("partly unreadable"), 3)
        for table, column in tables.items():
            lost = self.keys_on(lost_pages[table])
            intact = {row for row in before[table] if row[column] not in lost}
            self.assertLessEqual(intact, set(self.query(f"SELECT * FROM {table}")), table)
        self.assertEqual({path.name for path in self.folder.glob("tmp*")}, set())

    def keys_on(self, pages):
        return {key.decode() for key in re.findall(rb"(?:name|row)\d{4}", pages)}

    def test_job_whose_row_was_lost_has_no_result_until_it_runs_again(self):
        add("job", payload="marker", db=self.db)
        work(lambda held: "first", db=self.db)
        self.zero_pages(b'"marker"')
        self.salvage()
        for _ in range(2):
            add("job", payload="marker", db=self.db)
            self.assertRaises(ResultUnavailable, result, "job", db=self.db)
            work(self.fail, db=self.db)
        forget("job", db=self.db)
        add("job", db=self.db)
        with hold("job", once=True, db=self.db):
            pass
        self.assertIsNone(result("job", db=self.db))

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
