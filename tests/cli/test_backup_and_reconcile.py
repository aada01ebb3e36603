"""`leases backup` of a database in use, and `leases reconcile` after it was put back.

python3 -m unittest tests.cli.test_backup_and_reconcile
"""

from __future__ import annotations

import os
import sqlite3
import sys
from contextlib import closing

from leases import FencedSink, LeaseTable
from tests.support.commands import CHANGED, LIMIT, CommandTest


class BackupTest(CommandTest):
    """Copies, and what they may not replace."""

    def setUp(self) -> None:
        super().setUp()
        self.here("run", "a", "--once", "true")
        self.copy = self.folder / "copy.db"

    def test_a_database_in_use_is_copied_whole(self) -> None:
        self.db.chmod(0o640)
        with LeaseTable(self.db) as busy:
            for name in "b", "c":
                busy.claim(name, "B", now=0, ttl=1)
                self.assertEqual(self.leases("backup", "copy.db"), (0, "", ""))
                with closing(sqlite3.connect(self.copy)) as plain:
                    found = plain.execute("SELECT epoch FROM lease WHERE resource = ?", (name,))
                    self.assertEqual(found.fetchall(), [(1,)])
        self.assertEqual(self.copy.stat().st_mode & 0o777, 0o640)
        self.assertEqual({path.name for path in self.folder.iterdir()}, {"jobs.db", "copy.db"})

    def test_it_replaces_nothing_but_a_backup(self) -> None:
        os.link(self.db, self.folder / "hard.db")
        (self.folder / "soft.db").symlink_to("jobs.db")
        (self.folder / "report.md").write_text("All is well.")
        rows = self.stored("SELECT * FROM lease")
        with LeaseTable(self.folder / "other.db"):
            for name, status in {
                **dict.fromkeys(("jobs.db", "./hard.db", "soft.db", "jobs.db-wal"), 2),
                **dict.fromkeys(("report.md", "other.db", "no folder/copy.db"), 125),
            }.items():
                found, _, complained = self.leases("backup", name)
                self.assertEqual((found, complained.count("\n")), (status, 1), complained)
        self.assertEqual(self.stored("SELECT * FROM lease"), rows)
        self.assertEqual((self.folder / "report.md").read_text(), "All is well.")

    def test_an_older_one_never_replaces_a_newer(self) -> None:
        stopped = """
from leasekit.cli import backup; copy = backup._copy
def slow(database, file): copy(database, file); print("copied", flush=True); input()
backup._copy = slow"""
        program = sys.executable, "-c", CHANGED.format(stopped)
        older = self.start("backup", "copy.db", program=program)
        assert older.stdout
        self.assertEqual(older.stdout.readline(), "copied\n")
        status, _, complained = self.here("backup", "copy.db")
        self.assertEqual(status, 75)
        self.assertRegex(complained, "^leases: .*copy.db' is held by .*\n$")
        with closing(sqlite3.connect(self.db)) as plain, plain:
            plain.execute("UPDATE lease SET deadline = 0 WHERE result IS NULL")
        self.assertEqual(self.here("backup", "copy.db"), (0, "", ""))
        newer = self.copy.read_bytes()
        complained = older.communicate("\n", LIMIT)[1]
        self.assertEqual((older.returncode, complained.count("\n")), (76, 1))
        self.assertEqual(self.copy.read_bytes(), newer)

    def test_a_damaged_database_leaves_the_last_backup(self) -> None:
        self.here("backup", "copy.db")
        before = self.copy.read_bytes()
        with closing(sqlite3.connect(self.db)) as plain:
            plain.execute("CREATE TABLE ballast (text)")
            plain.execute("INSERT INTO ballast VALUES (?)", ("heavy" * 10_000,))
            plain.commit()
            plain.execute("PRAGMA wal_checkpoint(TRUNCATE)")
            (size,) = plain.execute("PRAGMA page_size").fetchone()
        with self.db.open("r+b") as file:
            file.seek(-2 * size, os.SEEK_END)
            file.write(b"\xff" * 2 * size)
        status, _, complained = self.here("backup", "copy.db")
        self.assertEqual((status, complained.count("\n")), (125, 1))
        self.assertEqual(self.copy.read_bytes(), before)

    def test_no_database_is_made_where_none_is(self) -> None:
        self.db.unlink()
        for verb in ("backup", "copy.db"), ("reconcile",):
            status, _, complained = self.here(*verb)
            self.assertEqual((status, self.db.exists()), (125, False))
            self.assertIn(str(self.db), complained)


class ReconcileTest(CommandTest):
    """A backup that was put back."""

    def epoch(self, name: str) -> int:
        return int(self.here("run", name, "--", "sh", "-c", 'echo "$LEASE_EPOCH"')[1])

    def test_no_epoch_is_granted_twice_after_a_restore(self) -> None:
        self.epoch("a")
        self.here("backup", "copy.db")
        lost = [self.epoch("a") for _ in range(2)]
        (self.folder / "copy.db").rename(self.db)
        status, told, complained = self.here("reconcile", "--margin", "5")
        self.assertEqual((status, complained), (0, ""))
        self.assertIn("Make a new backup", told)
        self.assertGreater(self.epoch("a"), max(lost))

    def test_it_says_what_was_behind(self) -> None:
        with LeaseTable(self.db) as leases, FencedSink(self.db) as sink:
            sink.seal("older lease", 3)
            leases.advance("older\nfence", 4)
            done = leases.claim("value", "A", now=0, ttl=9)
            assert done
            leases.complete(done, "x", now=1)
            leases.advance("worn out", 2**63 - 1)
        told = [line.split(": ") for line in self.here("reconcile")[1].splitlines()]
        names = ["'older\\nfence'", "'older lease'", "'value'", "'value'", "'worn out'"]
        self.assertEqual([line[0] for line in told[:5]], names)
        self.assertRegex(told[0][1], "^fence 0 was below the lease epoch; both are now 1004$")
        self.assertRegex(told[1][1], "^lease epoch 0 was below the fence; both are now 1003$")
        calm = self.here("reconcile", "-q")[1].splitlines()
        self.assertEqual([line.split(":")[0] for line in calm], names[3:])
