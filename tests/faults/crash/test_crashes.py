#!/usr/bin/env python3
"""Test that the checks in crashes.py accept valid states and reject invalid ones.

python3 tests/faults/crash/test_crashes.py
"""

import json
import random
import sqlite3
import sys
import tempfile
import unittest
from collections.abc import Callable, Iterable
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from leases import FencedSink, LeaseTable
from run_experiment import write_atomically
from tests.faults.crash import crashes, power, tracing
from tests.faults.crash.checks import check_contents, check_recovery, check_takeover
from tests.faults.crash.crash_worker import (
    DATABASE_STEPS,
    NEW_RESULTS,
    OLD_RESULTS,
    CrashWorker,
    expected_rows,
    override_setting,
)
from tests.faults.crash.crashes import (
    ROLLBACK_PLAN,
    SAVE_PLAN,
    WAL_PLAN,
    InjectedError,
    check_errors,
    check_power_cuts,
    inject_error,
    inject_kill,
    post_commit_sync,
)
from tests.faults.crash.harness import DIRECTORY_LABEL, CheckFailed, FaultPoint, strace_skip_reason
from tests.faults.crash.power import (
    DiskHistory,
    Effect,
    Link,
    LogError,
    Message,
    Sync,
    Truncate,
    Unlink,
    Write,
)
from tests.faults.crash.tracing import (
    CrashPlan,
    TracedWorker,
    find_fault_points,
    workload_directory,
)

DIRECTORY = "/work here"
SKIP_REASON = strace_skip_reason()


def states_after(
    *effects: Effect, initial: dict[str, bytes] | None = None
) -> list[dict[str, bytes]]:
    """Return the possible disk states if the power fails after `effects`."""
    history = DiskHistory(list(effects), initial)
    return list(history.states(len(effects), random.Random(1), random_patterns=200))


class PowerFailureModelTest(unittest.TestCase):
    """Synced changes survive a power failure, and unsynced changes may not."""

    created = (Link("file", 0), Sync(None))

    def test_unsynced_write_may_be_lost(self) -> None:
        contents = [state["file"] for state in states_after(*self.created, Write(0, 0, b"new"))]
        self.assertIn(b"new", contents)
        self.assertIn(b"", contents)

    def test_synced_write_survives(self) -> None:
        states = states_after(*self.created, Write(0, 0, b"new"), Sync(0), Message("done"))
        self.assertEqual(states, [{"file": b"new"}])

    def test_earlier_or_unrelated_sync_does_not_protect_a_write(self) -> None:
        for sync in (Sync(1), Sync(None)):
            states = states_after(*self.created, Write(0, 0, b"new"), sync)
            self.assertIn({"file": b""}, states)
        self.assertIn({"file": b""}, states_after(*self.created, Sync(0), Write(0, 0, b"new")))

    def test_sync_after_the_power_failure_has_no_effect(self) -> None:
        effects: list[Effect] = [*self.created, Write(0, 0, b"new"), Sync(0)]
        states = DiskHistory(effects).states(3, random.Random(1), random_patterns=0)
        self.assertIn({"file": b""}, list(states))

    def test_write_is_torn_only_at_sector_boundaries(self) -> None:
        data = b"a" * 112 + b"b" * 512 + b"c" * 512
        contents = [state["file"] for state in states_after(*self.created, Write(0, 400, data))]
        for torn in (112, 624):
            self.assertIn(bytes(400) + data[:torn], contents)
        self.assertEqual(contents.count(bytes(400) + data[:200]), 0)

    def test_later_write_may_survive_without_an_earlier_one(self) -> None:
        first = Write(0, 0, b"a" * 512)
        second = Write(0, 512, b"b" * 512)
        contents = [state["file"] for state in states_after(*self.created, first, second)]
        self.assertIn(bytes(512) + second.data, contents)
        self.assertIn(first.data, contents)

    def test_only_newly_allocated_space_may_contain_garbage(self) -> None:
        old = (*self.created, Write(0, 0, b"o" * 512), Sync(0))
        contents = [state["file"] for state in states_after(*old, Write(0, 0, b"n" * 1024))]
        garbage = {file[512:] for file in contents} - {b"", b"n" * 512, bytes(512)}
        self.assertGreater(len(garbage), 10)
        self.assertEqual({file[:512] for file in contents}, {b"o" * 512, b"n" * 512})

    def test_directory_entries_need_a_directory_sync(self) -> None:
        self.assertIn({}, states_after(Link("file", 0), Write(0, 0, b"new"), Sync(0)))
        restored = {"file": b"new"}
        removed = (*self.created, Write(0, 0, b"new"), Sync(0), Unlink("file"))
        self.assertIn(restored, states_after(*removed))
        self.assertNotIn(restored, states_after(*removed, Sync(None)))

    def test_unsynced_truncation_may_be_lost(self) -> None:
        truncated = (*self.created, Write(0, 0, b"long"), Sync(0), Truncate(0, 1))
        self.assertEqual({state["file"] for state in states_after(*truncated)}, {b"long", b"l"})

    def test_rename_may_survive_without_unsynced_data(self) -> None:
        created = Link("part", 1)
        written = Write(1, 0, b"new")
        renamed = Link("file", 1, "part")
        initial = {"file": b"old"}
        contents = {
            state["file"] for state in states_after(created, written, renamed, initial=initial)
        }
        self.assertLess({b"old", b"new", b""}, contents)
        states = states_after(created, written, Sync(1), renamed, initial=initial)
        self.assertEqual({state["file"] for state in states}, {b"old", b"new"})
        states = states_after(
            created, written, Sync(1), Sync(None), renamed, Sync(None), initial=initial
        )
        self.assertEqual(states, [{"file": b"new"}])

    def test_messages_after_the_power_failure_are_excluded(self) -> None:
        history = DiskHistory([Message("one"), Write(0, 0, b""), Message("two")])
        self.assertEqual(history.messages(2), ["one"])


class StraceParserTest(unittest.TestCase):
    """The parser never silently skips a call that affects the directory."""

    def line(self, call: str, *arguments: object, result: str) -> str:
        """Format a line of an strace log. Uppercase arguments are flags, not strings."""
        formatted = []
        for argument in arguments:
            if isinstance(argument, str) and not argument.isupper():
                formatted.append(f'"{power.hex_escape(argument)}"')
            else:
                formatted.append(str(argument))
        return f"77 {call}({', '.join(formatted)})  = {result}\n"

    def parse(self, *lines: str) -> list[Effect]:
        return power.parse_log("".join(lines), DIRECTORY, ("old",))

    def test_system_calls_are_parsed_into_effects(self) -> None:
        opened = self.line("openat", "AT_FDCWD", f"{DIRECTORY}/new", "O_RDWR|O_CREAT", result="3")
        directory = self.line("openat", "AT_FDCWD", DIRECTORY, "O_RDONLY", result="4")
        self.assertEqual(
            self.parse(
                opened,
                directory,
                self.line("write", 3, "ab", 2, result="1"),
                self.line("write", 3, "bc", 2, result="2"),
                self.line("pwrite64", 3, "x", 1, 9, result="1"),
                self.line("pwrite64", 3, "x", 1, 9, result="-1 EIO (Input/output error)"),
                self.line("ftruncate", 3, 5, result="0"),
                self.line("fdatasync", 3, result="0"),
                self.line("fsync", 4, result="0"),
                self.line("sendto", 9, "done", 4, 0, "NULL", 0, result="4"),
                self.line("rename", f"{DIRECTORY}/new", f"{DIRECTORY}/old", result="0"),
                self.line("unlink", f"{DIRECTORY}/none", result="-1 ENOENT (No such file)"),
                self.line("unlink", f"{DIRECTORY}/old", result="0"),
                "77 +++ exited with 0 +++\n",
            ),
            [
                Link("new", 1),
                Write(1, 0, b"a"),
                Write(1, 1, b"bc"),
                Write(1, 9, b"x"),
                Truncate(1, 5),
                Sync(1),
                Sync(None),
                Message("done"),
                Link("old", 1, "new"),
                Unlink("old"),
            ],
        )

    def test_unsupported_or_truncated_line_is_rejected(self) -> None:
        opened = self.line("openat", "AT_FDCWD", f"{DIRECTORY}/old", "O_RDWR", result="3")
        for line in (
            self.line("writev", 3, "ab", 1, result="2"),
            self.line("fallocate", 3, 0, 0, 4096, result="0"),
            self.line("link", f"{DIRECTORY}/old", f"{DIRECTORY}/other", result="0"),
            self.line("truncate", f"{DIRECTORY}/old", 0, result="0"),
            self.line("pwrite64", 3, "ab", 2, 0, result="2").replace('",', '"...,'),
            "77 pwrite64(3, <unfinished ...>\n",
        ):
            with self.assertRaises(LogError, msg=line):
                self.parse(opened, line)
        self.assertEqual(self.parse(self.line("writev", 3, "elsewhere", 1, result="9")), [])


class OverrideSettingTest(unittest.TestCase):
    def test_missing_setting_is_rejected(self) -> None:
        with self.assertRaisesRegex(AttributeError, "leases.NO_SUCH_SETTING"):
            override_setting("NO_SUCH_SETTING", 1)


class WorkloadTestCase(unittest.TestCase):
    """Base class for tests that run the workload in this process, in a temporary directory."""

    plan = WAL_PLAN

    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    def run_steps(self, count: int) -> None:
        """Run the first `count` steps, which must include both opening steps, and close."""
        worker = CrashWorker(str(self.directory))
        for step in DATABASE_STEPS[:count]:
            result = step.call(worker)
            self.assertEqual(list(result) if isinstance(result, tuple) else result, step.returns)
        worker.close_table()
        worker.close_sink()


class RecoveryChecksTest(WorkloadTestCase):
    """The checks accept the expected state and reject all others."""

    def execute(self, *statements: str) -> None:
        with closing(
            sqlite3.connect(self.directory / "leases.db", isolation_level=None)
        ) as connection:
            for sql in statements:
                connection.execute(sql)

    def check(self, acknowledged: int, **options: Any) -> None:
        check_recovery(self.plan, self.directory, acknowledged, **options)

    def test_each_step_stores_its_expected_rows(self) -> None:
        for count in range(2, len(DATABASE_STEPS) + 1):
            with tempfile.TemporaryDirectory(prefix="leases-test-") as directory:
                self.directory = Path(directory)
                self.run_steps(count)
                check_contents(self.plan, self.directory, count)
                if expected_rows(count) != expected_rows(count - 1):
                    with self.assertRaises(CheckFailed):
                        check_contents(self.plan, self.directory, count - 1)
                self.check(count)

    def test_only_the_interrupted_operation_is_optional(self) -> None:
        self.run_steps(5)
        for acknowledged in (2, 3, 6):
            with self.assertRaises(CheckFailed):
                self.check(acknowledged, interrupted=True)
        with self.assertRaises(CheckFailed):
            self.check(4)
        self.check(4, interrupted=True)

    def test_missing_changed_or_extra_rows_are_rejected(self) -> None:
        self.run_steps(13)
        snapshot = (self.directory / "leases.db").read_bytes()
        for sql in (
            "DELETE FROM lease WHERE resource = 'hot'",
            "UPDATE lease SET epoch = 1 WHERE resource = 'hot'",
            "UPDATE lease SET deadline = 99 WHERE resource = 'next'",
            "UPDATE lease SET result = NULL WHERE resource = 'job'",
            "UPDATE sink SET fence = 2 WHERE resource = 'next'",
            "UPDATE sink SET value = 'valu' WHERE resource = 'job'",
            "DELETE FROM work",
            "INSERT INTO work VALUES ('never', '')",
            "DROP TABLE sink",
        ):
            self.execute(sql)
            with self.assertRaises(CheckFailed, msg=sql):
                self.check(13)
            with self.assertRaises(CheckFailed, msg=sql):
                check_contents(self.plan, self.directory, 13)
            (self.directory / "leases.db").write_bytes(snapshot)
        self.check(13)

    def test_locked_or_corrupt_database_is_rejected(self) -> None:
        self.run_steps(13)
        with closing(sqlite3.connect(self.directory / "leases.db", isolation_level=None)) as busy:
            busy.execute("BEGIN IMMEDIATE")
            with self.assertRaisesRegex(CheckFailed, "locked"):
                self.check(13)
        index = "CREATE INDEX i ON work (value)"
        self.execute(
            index, "PRAGMA writable_schema = 1", "DELETE FROM sqlite_master WHERE name = 'i'"
        )
        with self.assertRaisesRegex(CheckFailed, "damaged"):
            self.check(13)

    def test_fence_ahead_of_the_lease_table_is_rejected(self) -> None:
        self.run_steps(2)
        with (
            LeaseTable(self.directory / "leases.db") as table,
            FencedSink(self.directory / "leases.db") as sink,
        ):
            sink.seal("new", 1)
            with self.assertRaisesRegex(CheckFailed, "'new' can't be sealed"):
                check_takeover(table, sink, expected_rows(2))

    def test_results_file_must_be_complete_and_current(self) -> None:
        plan = SAVE_PLAN
        path = self.directory / "results.json"
        for document, acknowledged in ((OLD_RESULTS, 0), (NEW_RESULTS, 1)):
            write_atomically(document, path)
            check_contents(plan, self.directory, acknowledged)
            with self.assertRaises(CheckFailed):
                check_contents(plan, self.directory, 1 - acknowledged)
            check_recovery(plan, self.directory, acknowledged)
            write_atomically(document, path)
            for invalid in (path.read_bytes()[:-1], b"", path.read_bytes() + b"\n"):
                write_atomically(document, path)
                with self.assertRaises(CheckFailed):
                    check_recovery(plan, self.directory, 1 - acknowledged)
                path.write_bytes(invalid)
                with self.assertRaises(CheckFailed):
                    check_recovery(plan, self.directory, acknowledged, interrupted=True)


class ScriptedWorker(TracedWorker):
    """A fake worker that replays a list of messages."""

    def __init__(self, messages: Iterable[object], log: str, on_kill: Callable[[], None]) -> None:
        self.acknowledged = 0
        self._steps = DATABASE_STEPS
        self.on_kill = on_kill
        self.packets = [json.dumps(message).encode() for message in messages]
        self.log = log

    def __exit__(self, *_: object) -> None: ...

    def retry(self) -> None: ...

    def kill(self) -> None:
        self.on_kill()

    def read_log(self) -> str:
        return self.log

    def _receive(self) -> bytes:
        return self.packets.pop(0) if self.packets else b""


class WorkerMessagesTest(WorkloadTestCase):
    """The harness checks a worker's messages against the workload and the stored data."""

    def fake_worker(
        self, *messages: object, log: str = "(INJECTED)", recovered_steps: int = 0
    ) -> Any:
        """Patch in a fake worker. Killing it stores the results of `recovered_steps` steps."""
        worker = ScriptedWorker(messages, log, partial(self.run_steps, recovered_steps))
        return mock.patch.object(crashes, "TracedWorker", return_value=worker)

    def inject(self, *messages: object, file: str = "leases.db", **options: Any) -> str:
        with self.fake_worker(*messages, **options):
            point = FaultPoint("fdatasync", 1, file)
            fault = InjectedError("EIO", then_kill="recovered_steps" in options)
            return inject_error(self.plan, self.directory, point, fault)

    def raised(
        self, kind: str = "Error", text: str = "", in_user_sql: bool = False
    ) -> tuple[object, ...]:
        return ("raised", kind, text or f"disk I/O error {self.directory}", in_user_sql)

    def test_wrong_return_value_is_rejected(self) -> None:
        with self.assertRaisesRegex(CheckFailed, "open the table returned 1, expected None"):
            self.inject(("returned", 1))

    def test_exception_must_have_documented_type_and_name_the_path(self) -> None:
        for invalid in (self.raised("TypeError"), self.raised(text="disk I/O error")):
            with self.assertRaisesRegex(CheckFailed, "documented"):
                self.inject(invalid)
        with self.assertRaisesRegex(CheckFailed, "exited early, after 0 operations"):
            self.inject(self.raised(text="disk I/O error", in_user_sql=True))

    def test_visible_change_by_failed_operation_is_rejected(self) -> None:
        self.run_steps(3)
        messages = [("returned", step.returns) for step in DATABASE_STEPS[:2]]
        with self.assertRaisesRegex(CheckFailed, "after 2 operations, table lease"):
            self.inject(*messages, self.raised())

    def test_incomplete_baseline_run_is_rejected(self) -> None:
        worker = ScriptedWorker([], log="", on_kill=self.fail)
        with mock.patch.object(tracing, "TracedWorker", return_value=worker):
            with self.assertRaisesRegex(CheckFailed, "exited early, after 0 operations"):
                find_fault_points(self.plan, "fdatasync")

    def test_retries_are_limited(self) -> None:
        with self.assertRaisesRegex(CheckFailed, "still raises after 20 retries"):
            self.inject(*[self.raised()] * 99)

    def test_only_wal_and_directory_syncs_follow_a_commit(self) -> None:
        for plan, call, file, expected in (
            (WAL_PLAN, "fdatasync", "leases.db-wal", "WAL"),
            (WAL_PLAN, "pwrite64", "leases.db-wal", ""),
            (WAL_PLAN, "fdatasync", "leases.db", ""),
            (WAL_PLAN, "fdatasync", DIRECTORY_LABEL, ""),
            (ROLLBACK_PLAN, "fdatasync", DIRECTORY_LABEL, "directory"),
            (ROLLBACK_PLAN, "openat", DIRECTORY_LABEL, ""),
            (ROLLBACK_PLAN, "fdatasync", "leases.db-journal", ""),
            (SAVE_PLAN, "fsync", DIRECTORY_LABEL, ""),
        ):
            self.assertEqual(post_commit_sync(plan, FaultPoint(call, 1, file)), expected, file)

    def test_failed_operation_may_be_recovered_only_after_a_wal_sync(self) -> None:
        messages = [("returned", step.returns) for step in DATABASE_STEPS[:2]]
        for file, steps, allowed in (
            ("leases.db-wal", 2, "left no change"),
            ("leases.db-wal", 3, "committed despite"),
            ("leases.db-wal", 4, ""),
            ("leases.db", 2, "left no change"),
            ("leases.db", 3, ""),
        ):
            with tempfile.TemporaryDirectory(prefix="leases-test-") as directory:
                self.directory = Path(directory)
                self.run_steps(2)
                if allowed:
                    outcome = self.inject(
                        *messages, self.raised(), file=file, recovered_steps=steps
                    )
                    self.assertIn(allowed, outcome)
                else:
                    with self.assertRaises(CheckFailed):
                        self.inject(*messages, self.raised(), file=file, recovered_steps=steps)

    def test_missing_or_misplaced_kill_is_rejected(self) -> None:
        for log in ("7 fdatasync(3</elsewhere>) = ?", "7 fdatasync(3) = 0", ""):
            with self.fake_worker(log=log), self.assertRaisesRegex(CheckFailed, "SIGKILL was"):
                inject_kill(self.plan, self.directory, FaultPoint("fdatasync", 1, "leases.db"))


@unittest.skipIf(SKIP_REASON, f"tracing is unavailable: {SKIP_REASON}")
class FaultInjectionTest(unittest.TestCase):
    """strace injects each fault at the intended call, and the negative controls lose data."""

    def test_kill_precedes_the_effect_of_the_system_call(self) -> None:
        plan = SAVE_PLAN
        for call, file_count in (("rename", 2), ("unlink", 1)):
            (*_, point) = find_fault_points(plan, call)
            with workload_directory(plan) as directory:
                inject_kill(plan, directory, point)
                self.assertEqual(len(list(directory.iterdir())), file_count)

    def test_failed_operation_is_retried(self) -> None:
        plan = SAVE_PLAN
        (point,) = find_fault_points(plan, "rename")
        with workload_directory(plan) as directory:
            outcome = inject_error(plan, directory, point, InjectedError("ENOSPC"))
            self.assertEqual(outcome, "succeeded on retry")
            # The recovery check verified the new results, and then saved the old ones again.
            check_contents(plan, directory, 0)

    def test_failed_directory_sync_does_not_undo_the_commit(self) -> None:
        plan = ROLLBACK_PLAN
        outcomes = set()
        points = [
            point
            for point in find_fault_points(plan, "fsync", "fdatasync")  # builds of SQLite differ
            if point.file == DIRECTORY_LABEL
        ]
        for point in points[-4:]:
            with workload_directory(plan) as directory:
                outcomes.add(inject_error(plan, directory, point, InjectedError("EIO")))
        self.assertIn("committed despite a failed directory sync", outcomes)

    def test_unreached_fault_point_is_reported(self) -> None:
        plan = SAVE_PLAN
        point = FaultPoint("rename", 9, "results.json")
        with workload_directory(plan) as directory, self.assertRaises(CheckFailed):
            inject_kill(plan, directory, point)
        with workload_directory(plan) as directory, self.assertRaises(CheckFailed):
            inject_error(plan, directory, point, InjectedError("EIO"))

    def test_data_loss_without_a_journal_is_detected(self) -> None:
        plan = CrashPlan("database", journal_mode="OFF")
        points = find_fault_points(plan, "pwrite64")[5:15]
        _, losses = check_errors(plan, points, [InjectedError("EIO")])
        self.assertGreater(losses.total(), 0)
        self.assertLess(losses.total(), len(points))

    def test_power_failure_loses_data_only_with_reduced_syncing(self) -> None:
        for plan in (WAL_PLAN, WAL_PLAN._replace(synchronous="NORMAL")):
            _, losses = check_power_cuts(plan, random.Random(3), random_patterns=1, fraction=0.05)
            self.assertEqual(losses.total() > 0, plan.synchronous == "NORMAL")


if __name__ == "__main__":
    unittest.main()
