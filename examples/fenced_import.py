"""Import payments into a SQLite database, and store each one once although an attempt fails.

    python3 -m examples.fenced_import /tmp/leases-import

The table has no unique key, so without `record_once` the retry would duplicate two payments.
"""

import argparse
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path

from leasekit import Done, hold
from leasekit.sql import create_tables, fence, record_once, seal

Payment = tuple[str, int]  # the invoice and the amount
PAYMENTS = [("A-1", 100), ("A-2", 250), ("A-3", 75)]


def interrupted_download() -> Iterator[Payment]:
    """Yield the first two payments, and then fail."""
    yield from PAYMENTS[:2]
    raise ConnectionError("the download was interrupted")


def import_payments(shop: sqlite3.Connection, payments: Iterable[Payment], lease_db: Path) -> None:
    """Store the payments that no earlier attempt has stored, and record the import as done."""
    with hold("import/2026-12-24", once=True, db=lease_db) as held:
        seal(shop, held)  # from here on, no earlier holder can commit a fenced transaction
        for invoice, amount in payments:
            with shop:  # the step and its row commit together
                fence(shop, held)  # raises LeaseLost if another worker has taken over
                is_new = record_once(shop, held, f"payment/{invoice}")
                if is_new:
                    shop.execute("INSERT INTO payment VALUES (?, ?)", (invoice, amount))
            print(f"{invoice}: {'stored' if is_new else 'skipped'}")


def main() -> None:
    """Run an import that fails midway, and retry it."""
    parser = argparse.ArgumentParser(description="Import payments, and store each one once.")
    parser.add_argument("directory", type=Path, help="where to keep the two databases")
    directory = parser.parse_args().directory
    directory.mkdir(parents=True, exist_ok=True)

    with closing(sqlite3.connect(directory / "shop.db")) as shop:
        create_tables(shop)
        shop.execute("CREATE TABLE IF NOT EXISTS payment (invoice TEXT, amount INTEGER)")
        try:
            import_payments(shop, interrupted_download(), directory / "jobs.db")
        except ConnectionError as error:
            print(f"{error}; retrying")
            import_payments(shop, PAYMENTS, directory / "jobs.db")
        except Done:
            print("already done")
        (count,) = shop.execute("SELECT count(*) FROM payment").fetchone()
        print(f"rows: {count}")


if __name__ == "__main__":
    main()
