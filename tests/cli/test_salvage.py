"""`leases salvage` copies the readable contents of a damaged database to a new file."""

import errno
import os
import random
import re
import shutil
import sqlite3
import unittest
from contextlib import closing

from leasekit import JobFailed, ResultUnavailable, add, forget, hold, resolve, result, work
from tests.cli.databases import PAGE_SIZE, DatabaseTestCase
from tests.support.slow import slow
from tests.support.wal_files import remove_kept_files

LEAF_TYPES = 10, 13  # the first byte of a leaf page of an index, and of a table


def has_fts5():
    with closing(sqlite3.connect(":memory:")) as connection:
        return ("ENABLE_FTS5",) in connection.execute("PRAGMA compile_options").fetchall()


class SalvageTest(DatabaseTestCase):
    def salvage(self):
        before = self.db.read_bytes()
        status, _, warnings = self.run_in_process("salvage", "-q", "--db", str(self.db), "new.db")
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
            ('job', 'step0', 'key', 'cleared', 1, 1, 0, 0, 0, 1, 'id', NULL, NULL, NULL),
            ('job', 'step1', 'key', 'open', 2, 2, 0, 0, 0, 2, 'id', NULL, NULL, NULL)""")
        self.replace_bytes("leases_effect", b"step0", b"step1")
        self.salvage()
        self.assertEqual(self.query("SELECT state, attempt FROM leases_effect"), [("open", 2)])

    def test_result_of_a_forgotten_effect_does_not_come_back(self):
        self.run_in_process("add")
        self.execute("""INSERT INTO leases_effect VALUES
            ('job', 'step0', 'key', 'done', 1, 1, 0, 0, 1, 1, 'id', NULL, NULL, '1'),
            ('job', 'step1', 'key', 'forgotten', 1, 1, 0, 0, 1, 1, 'id', NULL, NULL, NULL)""")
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

    @unittest.skipUnless(has_fts5(), "it requires SQLite's FTS5")
    def test_unsupported_objects_are_reported(self):
        self.populate()
        self.execute("CREATE TABLE a (x COLLATE custom); CREATE VIRTUAL TABLE b USING fts5(x)")
        self.assertRegex(self.salvage(), "'a' was not copied.*\n.*'b' was not copied")

    def test_no_file_is_overwritten(self):
        self.populate()
        shutil.copy(self.db, self.folder / "copy.db")
        self.assert_refused("salvage", "copy.db", message=os.strerror(errno.EEXIST))
        self.assert_refused("salvage", "jobs.db-wal", message="database itself", status=2)

    def test_failure_leaves_no_output(self):
        self.populate()
        self.execute("PRAGMA journal_mode = DELETE")
        data = self.db.read_bytes()
        for old, new in (
            (b"SQLite", b"xxxxxx"),
            (b"TABLE", b"TA\xffLE"),
            (b"TABLE", b"TAXLE"),
            (b"TABLE", b"TA\0LE"),
            (b"epoch >= 1", b"epock >= 1"),
            (b"typeof", b"typeog"),
            (b"result", b"resulu"),
            (b"TABLE sink", b"TABLE sinc"),
        ):
            self.db.write_bytes(data.replace(old, new))
            self.assert_refused("salvage", "new.db", message="restore a backup")

    def test_schema_entry_without_text_is_unreadable(self):
        self.populate()
        self.execute("PRAGMA journal_mode = DELETE")
        data = bytearray(self.db.read_bytes())
        data[data.index(b"tablesinksink") - 1] ^= 1  # the type of its SQL is now BLOB
        self.db.write_bytes(data)
        self.assert_refused("salvage", "new.db", message="restore a backup")

    def test_table_whose_kind_is_garbled_is_reported(self):
        self.populate()
        self.db.write_bytes(self.db.read_bytes().replace(b"tablesinksink", b"tabmesinksink"))
        self.assertIn("'sink' was not copied", self.salvage())

    def zero_overflow_pages(self, text):
        """Overwrite each page that contains the text, and is not part of a B-tree."""
        data = bytearray(self.db.read_bytes())
        for start in range(0, len(data), PAGE_SIZE):
            if data[start] == 0 and text in data[start : start + PAGE_SIZE]:
                data[start : start + PAGE_SIZE] = bytes(PAGE_SIZE)
        self.db.write_bytes(data)

    def test_job_with_an_erased_payload_is_kept_and_reported(self):
        add(*"abcdefg", payload="x" * 6000 + "END", db=self.db)
        add("intact", payload="\0" * 6000, db=self.db)
        self.zero_overflow_pages(b"END")
        self.assertRegex(self.salvage(), "'leases_queue': .* 'a', .*'e' and 2 more .* erased")
        self.assertEqual(len(self.query("SELECT * FROM leases_queue")), 8)

    def test_job_with_an_erased_name_is_skipped(self):
        add("damaged", "intact", db=self.db)
        self.execute("UPDATE leases_queue SET name = 'dam' || char(0) WHERE name = 'damaged'")
        self.assertIn("'leases_queue': 1 invalid rows", self.salvage())
        self.assertEqual(self.query("SELECT name FROM leases_queue"), [("intact",)])

    def test_erased_result_of_a_job_is_unavailable(self):
        add("job", db=self.db)
        work(lambda held: "x" * 6000 + "END", db=self.db)
        self.zero_overflow_pages(b"END")
        self.assertIn("'job'", self.salvage())
        self.assertRaises(ResultUnavailable, result, "job", db=self.db)

    def test_row_that_an_index_cannot_evaluate_is_skipped(self):
        self.populate()
        self.execute("""
            CREATE TABLE app (a); INSERT INTO app VALUES (1), (-9223372036854775808);
            CREATE INDEX by_size ON app (abs(a + 1))""")
        self.db.write_bytes(self.db.read_bytes().replace(b"abs(a + 1)", b"abs(a + 0)"))
        self.assertIn("'app': 1 invalid rows", self.salvage())

    def test_effect_with_an_erased_result_is_not_repeated(self):
        results = {
            "end": "x" * 20_000 + "MARK",
            "middle": "x" * 10_000 + "MARK" + "x" * 10_000,
            "repeat": "x" * 10_000 + "MARK" + "x" * 10_000,
        }
        calls = []

        def perform(held):
            def call(key):
                calls.append(held.name)
                return results[held.name]

            return len(held.effect("step", call, repeat=held.name == "repeat"))

        add(*results, db=self.db)
        work(lambda held: perform(held) / 0, attempts=1, db=self.db)
        self.zero_overflow_pages(b"MARK")
        self.assertRegex(self.salvage(), "'leases_effect': .* 'end', 'middle' is partly erased")
        self.run_in_process("retry", "--all", "--db", str(self.db))
        work(perform, db=self.db)
        self.assertRaises(JobFailed, result, "end", db=self.db)
        for name in "end", "middle":
            resolve(name, "step", attempt=1, done="found", db=self.db)
        work(perform, db=self.db)
        self.assertEqual([result(name, db=self.db) for name in results], [5, 5, 20_004])
        self.assertEqual(calls, [*results, "repeat"])

    def test_page_of_another_table_is_not_taken_for_a_later_version(self):
        add(*"abcdef", db=self.db)
        self.execute("""
            CREATE TABLE one_row (id INTEGER PRIMARY KEY, x); INSERT INTO one_row VALUES (9, 1);
            CREATE TABLE one_column (name); INSERT INTO one_column SELECT name FROM leases_queue""")
        roots = self.query("SELECT name, rootpage FROM sqlite_master")
        starts = {name: (page - 1) * PAGE_SIZE for name, page in roots}
        data, target = bytearray(self.db.read_bytes()), starts["leases_schema"]
        for table in "leases_queue", "one_row", "one_column":
            data[target : target + PAGE_SIZE] = data[starts[table] : starts[table] + PAGE_SIZE]
            self.db = self.folder / f"{table}.db"
            self.db.write_bytes(data)
            self.assertIn("'leases_schema'", self.salvage())
            work(lambda held: None, db=self.db)
            self.assertEqual(self.query("SELECT state FROM leases_queue"), [("done",)] * 6)
            remove_kept_files(self.db)
            self.db.unlink()

    def test_later_version_is_refused_even_with_more_rows_and_columns(self):
        add("job", db=self.db)
        self.execute("""PRAGMA journal_mode = DELETE;
            ALTER TABLE leases_schema ADD note; INSERT INTO leases_schema VALUES (99, 'x')""")
        self.assert_refused("salvage", "new.db", message="upgrade leases")


@slow
class RandomDamageTest(DatabaseTestCase):
    CASES = 25  # of each kind of damage

    def setUp(self):
        super().setUp()
        self.random = random.Random(152)
        for length in 10, 3000, 9000:
            add(*(f"job/{length}/{n}" for n in range(4)), payload="x" * length, db=self.db)
        add("long name " * 600, db=self.db)
        work(lambda held: held.effect("step", lambda key: held.payload), db=self.db)
        self.populate(300)
        self.names = self.read_names()
        self.data = self.db.read_bytes()

    def read_names(self):
        columns = self.query("""
            SELECT t.name, c.name FROM sqlite_master AS t, pragma_table_info(t.name) AS c
            WHERE t.type = 'table' AND c.name IN ('name', 'resource')""")
        selects = [f"SELECT {column} FROM {table}" for table, column in columns]
        return set(self.query(" UNION ".join(selects))) if selects else set()

    def salvage_each(self, damage):
        """Salvage files that `damage` has changed, and yield while `self.db` is a new copy."""
        copy_count = 0
        for number in range(self.CASES):
            damage(data := bytearray(self.data))
            source, self.db = self.folder / f"{number}.db", self.folder / f"new-{number}.db"
            source.write_bytes(data)
            code, _, errors = self.run_in_process("salvage", "--db", str(source), str(self.db))
            self.assertNotIn("Traceback", errors, number)
            self.assertEqual(source.read_bytes(), data, number)
            self.assertEqual(code, 0 if self.db.exists() else 125, number)
            if code:  # recent versions of SQLite cannot read the end of a partial overflow page
                self.assertRegex(errors, "restore a backup|upgrade leases|disk I/O error", number)
            else:
                copy_count += 1
                yield number
        self.assertGreater(copy_count, self.CASES / 4)

    def assert_no_name_is_invented(self, damage):
        for number in self.salvage_each(damage):
            self.assertEqual(self.read_names() - self.names, set(), number)

    def test_zeroed_pages_invent_no_name(self):
        def zero_pages(data):
            for start in self.random.sample(range(0, len(data), PAGE_SIZE), 5):
                data[start : start + PAGE_SIZE] = bytes(PAGE_SIZE)

        self.assert_no_name_is_invented(zero_pages)

    def test_truncation_invents_no_name(self):
        def truncate(data):
            del data[self.random.randrange(len(data)) :]

        self.assert_no_name_is_invented(truncate)

    def test_flipped_bits_give_a_sound_copy_or_advice(self):
        def flip_bits(data):
            in_schema = self.random.sample(range(PAGE_SIZE), self.random.randrange(2))
            for offset in *in_schema, *self.random.sample(range(len(data)), 30):
                data[offset] ^= 1 << self.random.randrange(8)

        for number in self.salvage_each(flip_bits):
            self.assertEqual(self.query("PRAGMA integrity_check"), [("ok",)], number)
