"""Run the `sqlite3` programs of the transactions guide, and check the behaviour that it describes.

tests/integration/drivers/test_sql_guide.py runs the blocks that need a driver or a server.
"""

import sqlite3
from contextlib import closing

from leasekit import forget
from tests.project.documentation import (
    ExampleTest,
    blocks_by_heading,
    code_blocks,
    requires_leasekit_sql,
)
from tests.support.slow import slow

PAGE = "docs/guides/transactions.md"
JOB = "import/2026-12-25"
JOB_ROWS = [("B-1", 70), ("B-2", 30)]


@slow
@requires_leasekit_sql
class TransactionsGuideTest(ExampleTest):
    def run_sections(self, *headings):
        for heading in headings:
            self.check_program(blocks_by_heading(PAGE, "python")[heading])

    def payments(self):
        with closing(sqlite3.connect(self.folder / "shop.db")) as shop:
            return shop.execute("SELECT * FROM payment").fetchall()

    def test_programs_run_in_order(self):
        for program in code_blocks(PAGE, "python"):
            if "import sqlite3" in program:
                self.check_program(program)
        self.assertEqual(self.payments(), JOB_ROWS)

    def test_steps_run_again_after_forget(self):
        self.run_sections("Set up", "Fence a transaction")
        forget(JOB, db=self.db)
        self.run_sections("Fence a transaction")
        self.assertEqual(self.payments(), JOB_ROWS * 2)

    def test_steps_are_skipped_after_the_rows_are_deleted_by_hand(self):
        self.run_sections("Set up", "Fence a transaction")
        with closing(sqlite3.connect(self.db)) as leases:
            leases.executescript("DELETE FROM leases_queue; DELETE FROM lease; DELETE FROM sink")
        self.run_sections("Fence a transaction")
        self.assertEqual(self.query("SELECT name, state FROM leases_queue"), [(JOB, "done")])
        self.assertEqual(self.payments(), JOB_ROWS)

    def test_steps_run_again_with_a_new_lease_database(self):
        self.run_sections("Set up", "Fence a transaction")
        self.environment["LEASES_DB"] = str(self.folder / "new.db")
        self.run_sections("Fence a transaction")
        self.assertEqual(self.payments(), JOB_ROWS * 2)
