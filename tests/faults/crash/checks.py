"""Check the files that crash_worker.py leaves behind after a fault."""

import re
import sqlite3
from contextlib import closing
from pathlib import Path
from unittest import mock

import leases
from leases import FencedSink, LeaseRow, LeaseTable
from run_experiment import write_atomically
from tests.faults.crash.crash_worker import (
    DEFAULT,
    NEW_RESULTS,
    OLD_RESULTS,
    SET_JOURNAL_MODE,
    TABLE_NAMES,
    Rows,
    expected_rows,
)
from tests.faults.crash.harness import CheckFailed
from tests.faults.crash.tracing import CrashPlan


def check_contents(plan: CrashPlan, directory: Path, acknowledged: int) -> None:
    """Check that exactly the acknowledged operations are stored, without changing any data."""
    if plan.workload == "save":
        content = (directory / "results.json").read_text(encoding="utf-8")
        if content != (NEW_RESULTS if acknowledged else OLD_RESULTS):
            raise CheckFailed("results.json does not match the last acknowledged save")
        return
    actual = read_rows(directory)
    expected = expected_rows(acknowledged)
    if actual != expected:
        difference = describe_difference(actual, expected)
        raise CheckFailed(f"after {acknowledged} operations, table {difference}")


def check_recovery(
    plan: CrashPlan,
    directory: Path,
    acknowledged: int,
    *,
    interrupted: bool = False,
    last_unsynced: bool = False,
) -> None:
    """Check that the acknowledged operations are stored, and that a new worker can write.

    If `interrupted`, the next operation may also have taken effect. If `last_unsynced`, the last
    acknowledged operation may have been lost.
    """
    if plan.workload == "save":
        check_results_file(directory / "results.json", acknowledged, interrupted)
        return
    min_steps = acknowledged - 1 if last_unsynced else acknowledged
    max_steps = acknowledged + 1 if interrupted else acknowledged
    allowed = [expected_rows(count) for count in range(min_steps, max_steps + 1)]
    path = directory / "leases.db"
    journal_pragma = leases.WRITE_AHEAD
    if plan.journal_mode != DEFAULT:
        journal_pragma = SET_JOURNAL_MODE + plan.journal_mode
    with mock.patch.object(leases, "WRITE_AHEAD", journal_pragma):
        try:
            with LeaseTable(path, timeout=0) as table, FencedSink(path, timeout=0) as sink:
                actual = read_rows(directory)
                if actual not in allowed:
                    difference = describe_difference(actual, allowed[0])
                    raise CheckFailed(
                        f"unexpected rows after {acknowledged} operations, table {difference}"
                    )
                check_takeover(table, sink, actual)
            with closing(sqlite3.connect(path)) as connection:
                if connection.execute("PRAGMA integrity_check").fetchall() != [("ok",)]:
                    raise CheckFailed("the database is damaged: integrity_check failed")
        except CheckFailed:
            raise
        except Exception as error:  # the fault is over, so any exception is a failure
            # Omit the temporary path, so that equal failures are counted together.
            message = re.sub(r"\(database.*", "", f"{type(error).__name__}: {error}")
            raise CheckFailed(f"the database is unusable after the fault: {message}") from None


def check_results_file(path: Path, acknowledged: int, interrupted: bool) -> None:
    """Check that the file holds one complete version, and that it can be saved again."""
    if interrupted:  # a power failure may restore the old version even after the save returned
        allowed = [OLD_RESULTS, NEW_RESULTS]
    else:
        allowed = [NEW_RESULTS if acknowledged else OLD_RESULTS]
    content = path.read_bytes().decode(errors="replace")
    if content not in allowed:
        raise CheckFailed(f"results.json has unexpected content ({len(content)} characters)")
    write_atomically(OLD_RESULTS, path)


def check_takeover(table: LeaseTable, sink: FencedSink, rows: Rows) -> None:
    """Check that unfinished and new resources can be claimed and sealed at the next epoch."""
    lease_rows = [LeaseRow(*row) for row in rows["lease"].values()]
    lease_rows.append(LeaseRow("new", owner="", epoch=0, deadline=0, result=None))
    for row in lease_rows:
        lease = table.claim(row.resource, "B", now=100, ttl=10)  # after every deadline
        actual_epoch = lease.epoch if lease else None
        expected_epoch = row.epoch + 1 if row.result is None else None
        if actual_epoch != expected_epoch:
            raise CheckFailed(
                f"claim of {row.resource!r} after epoch {row.epoch} wrongly returned {lease}"
            )
        if lease and sink.seal(row.resource, lease.epoch) != "sealed":
            raise CheckFailed(f"{row.resource!r} can't be sealed")


def read_rows(directory: Path) -> Rows:
    """Read all rows without using the library. A missing table counts as empty."""
    rows: Rows = {table: {} for table in TABLE_NAMES.values()}
    path = directory / "leases.db"
    if not path.exists():
        return rows
    try:
        with closing(sqlite3.connect(path, timeout=0)) as connection:
            tables = {name for (name,) in connection.execute("SELECT name FROM sqlite_master")}
            for table in rows.keys() & tables:
                for resource, *columns in connection.execute(f"SELECT * FROM {table}"):
                    rows[table][resource] = (resource, *columns)
    except sqlite3.Error as error:
        raise CheckFailed(f"cannot read the database: {error}") from None
    return rows


def describe_difference(actual: Rows, expected: Rows) -> str:
    differences = []
    for table in actual:
        for resource in sorted(actual[table].keys() | expected[table].keys(), key=str):
            actual_row = actual[table].get(resource)
            expected_row = expected[table].get(resource)
            if actual_row != expected_row:
                differences.append(f"{table}: {actual_row!s:.60}, not {expected_row!s:.60}")
    return "; ".join(differences)
