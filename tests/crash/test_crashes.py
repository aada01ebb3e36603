#!/usr/bin/env python3
"""Test that the checks in crashes.py accept valid states and reject invalid ones.

python3 tests/crash/test_crashes.py
"""

from __future__ import annotations

import json
import random
import sqlite3
import sys
import tempfile
import unittest
from collections.abc import Callable, Iterable
from contextlib import closing
from pathlib import Path
from typing import Any
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from leases import FencedSink, LeaseTable
from run_experiment import save
from tests.crash import crashes, power
from tests.crash.crash_worker import CALLS, NEW, OLD, Worker, owed
from tests.crash.power import (
    Answer,
    Effect,
    LogError,
    Name,
    Recording,
    Sync,
    Truncate,
    Unlink,
    Write,
)

FOLDER = "/work here"
MISSING = crashes.untraceable()


def after(*effects: Effect, before: dict[str, bytes] | None = None) -> list[dict[str, bytes]]:
    """Give the states that a cut after all of these can leave."""
    recording = Recording([*effects], before)
    return [*recording.states(len(effects), random.Random(1), 200)]


class PowerTest(unittest.TestCase):
    """What is not synced may be there or not, and what is synced is there."""

    made = (Name("file", 0), Sync(None))

    def test_a_write_that_is_not_synced_may_be_lost(self) -> None:
        found = [state["file"] for state in after(*self.made, Write(0, 0, b"new"))]
        self.assertIn(b"new", found)
        self.assertIn(b"", found)

    def test_a_write_that_is_synced_is_there(self) -> None:
        states = after(*self.made, Write(0, 0, b"new"), Sync(0), Answer("done"))
        self.assertEqual(states, [{"file": b"new"}])

    def test_a_sync_of_another_file_or_of_an_earlier_moment_keeps_nothing(self) -> None:
        for sync in (Sync(1), Sync(None)):
            states = after(*self.made, Write(0, 0, b"new"), sync)
            self.assertIn({"file": b""}, states)
        self.assertIn({"file": b""}, after(*self.made, Sync(0), Write(0, 0, b"new")))

    def test_a_sync_does_nothing_before_it_has_come(self) -> None:
        effects: list[Effect] = [*self.made, Write(0, 0, b"new"), Sync(0)]
        states = Recording(effects).states(3, random.Random(1), 0)
        self.assertIn({"file": b""}, [*states])

    def test_a_write_is_torn_where_sectors_meet(self) -> None:
        data = b"a" * 112 + b"b" * 512 + b"c" * 512
        found = [state["file"] for state in after(*self.made, Write(0, 400, data))]
        for torn in (112, 624):
            self.assertIn(bytes(400) + data[:torn], found)
        self.assertEqual(found.count(bytes(400) + data[:200]), 0)

    def test_a_later_write_may_survive_an_earlier_one(self) -> None:
        first, second = Write(0, 0, b"a" * 512), Write(0, 512, b"b" * 512)
        found = [state["file"] for state in after(*self.made, first, second)]
        self.assertIn(bytes(512) + second.data, found)
        self.assertIn(first.data, found)

    def test_where_a_file_has_grown_anything_may_stand(self) -> None:
        old = (*self.made, Write(0, 0, b"o" * 512), Sync(0))
        found = [state["file"] for state in after(*old, Write(0, 0, b"n" * 1024))]
        pieces = {file[512:] for file in found} - {b"", b"n" * 512, bytes(512)}
        self.assertGreater(len(pieces), 10)
        self.assertEqual({file[:512] for file in found}, {b"o" * 512, b"n" * 512})

    def test_a_name_is_the_folders_and_not_the_files(self) -> None:
        self.assertIn({}, after(Name("file", 0), Write(0, 0, b"new"), Sync(0)))
        back = {"file": b"new"}
        removed = (*self.made, Write(0, 0, b"new"), Sync(0), Unlink("file"))
        self.assertIn(back, after(*removed))
        self.assertNotIn(back, after(*removed, Sync(None)))

    def test_a_size_that_is_not_synced_may_be_the_old_one(self) -> None:
        cut = (*self.made, Write(0, 0, b"long"), Sync(0), Truncate(0, 1))
        self.assertEqual({state["file"] for state in after(*cut)}, {b"long", b"l"})

    def test_a_rename_may_come_before_the_bytes(self) -> None:
        made, written = Name("part", 1), Write(1, 0, b"new")
        renamed, before = Name("file", 1, "part"), {"file": b"old"}
        found = {state["file"] for state in after(made, written, renamed, before=before)}
        self.assertLess({b"old", b"new", b""}, found)
        states = after(made, written, Sync(1), renamed, before=before)
        self.assertEqual({state["file"] for state in states}, {b"old", b"new"})
        states = after(made, written, Sync(1), Sync(None), renamed, Sync(None), before=before)
        self.assertEqual(states, [{"file": b"new"}])

    def test_answers_are_those_before_the_cut(self) -> None:
        recording = Recording([Answer("one"), Write(0, 0, b""), Answer("two")])
        self.assertEqual(recording.answers(2), ["one"])


class LogTest(unittest.TestCase):
    """What strace has written down is read whole, or not at all."""

    def line(self, call: str, *arguments: object, result: str) -> str:
        told = (
            f'"{power.told(one)}"' if isinstance(one, str) and not one.isupper() else str(one)
            for one in arguments
        )
        return f"77 {call}({', '.join(told)})  = {result}\n"

    def read(self, *lines: str) -> list[Effect]:
        return power.read_log("".join(lines), FOLDER, ("old",))

    def test_calls_become_effects(self) -> None:
        opened = self.line("openat", "AT_FDCWD", f"{FOLDER}/new", "O_RDWR|O_CREAT", result="3")
        folder = self.line("openat", "AT_FDCWD", FOLDER, "O_RDONLY", result="4")
        self.assertEqual(
            self.read(
                opened,
                folder,
                self.line("write", 3, "ab", 2, result="1"),
                self.line("write", 3, "bc", 2, result="2"),
                self.line("pwrite64", 3, "x", 1, 9, result="1"),
                self.line("pwrite64", 3, "x", 1, 9, result="-1 EIO (Input/output error)"),
                self.line("ftruncate", 3, 5, result="0"),
                self.line("fdatasync", 3, result="0"),
                self.line("fsync", 4, result="0"),
                self.line("sendto", 9, "done", 4, 0, "NULL", 0, result="4"),
                self.line("rename", f"{FOLDER}/new", f"{FOLDER}/old", result="0"),
                self.line("unlink", f"{FOLDER}/none", result="-1 ENOENT (No such file)"),
                self.line("unlink", f"{FOLDER}/old", result="0"),
                "77 +++ exited with 0 +++\n",
            ),
            [
                *(Name("new", 1), Write(1, 0, b"a"), Write(1, 1, b"bc"), Write(1, 9, b"x")),
                *(Truncate(1, 5), Sync(1), Sync(None), Answer("done")),
                *(Name("old", 1, "new"), Unlink("old")),
            ],
        )

    def test_what_is_not_understood_is_an_error(self) -> None:
        opened = self.line("openat", "AT_FDCWD", f"{FOLDER}/old", "O_RDWR", result="3")
        for line in (
            self.line("writev", 3, "ab", 1, result="2"),
            self.line("fallocate", 3, 0, 0, 4096, result="0"),
            self.line("link", f"{FOLDER}/old", f"{FOLDER}/other", result="0"),
            self.line("truncate", f"{FOLDER}/old", 0, result="0"),
            self.line("pwrite64", 3, "ab", 2, 0, result="2").replace('",', '"...,'),
            "77 pwrite64(3, <unfinished ...>\n",
        ):
            with self.assertRaises(LogError, msg=line):
                self.read(opened, line)
        self.assertEqual(self.read(self.line("writev", 3, "elsewhere", 1, result="9")), [])


class FolderTest(unittest.TestCase):
    """A test with a folder in which the worker's calls are made in this process."""

    plan = crashes.PLANS[0]

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def call(self, count: int) -> None:
        """Make the first calls in this process, and close what they have opened."""
        worker = Worker(str(self.folder))
        for step in CALLS[:count]:
            answer = step.call(worker)
            self.assertEqual([*answer] if isinstance(answer, tuple) else answer, step.answer)
        for opened in vars(worker).values():
            if hasattr(opened, "close"):
                opened.close()


class JudgeTest(FolderTest):
    """A judge lets what was owed pass, and nothing else."""

    def change(self, *statements: str) -> None:
        with closing(sqlite3.connect(self.folder / "leases.db", isolation_level=None)) as plain:
            for sql in statements:
                plain.execute(sql)

    def judge(self, answered: int, **options: Any) -> None:
        crashes.judge(self.plan, self.folder, answered, **options)

    def test_what_each_call_owes_is_what_it_leaves(self) -> None:
        for count in range(2, len(CALLS) + 1):
            with tempfile.TemporaryDirectory(prefix="leases-test-") as folder:
                self.folder = Path(folder)
                self.call(count)
                crashes.look(self.plan, self.folder, count)
                if owed(count) != owed(count - 1):
                    with self.assertRaises(crashes.Complaint):
                        crashes.look(self.plan, self.folder, count - 1)
                self.judge(count)

    def test_a_call_that_had_begun_may_be_there_and_no_other(self) -> None:
        self.call(5)
        for answered in (2, 3, 6):
            with self.assertRaises(crashes.Complaint):
                self.judge(answered, begun=True)
        with self.assertRaises(crashes.Complaint):
            self.judge(4)
        self.judge(4, begun=True)

    def test_what_is_lost_or_added_is_named(self) -> None:
        self.call(13)
        copy = (self.folder / "leases.db").read_bytes()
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
            self.change(sql)
            with self.assertRaises(crashes.Complaint, msg=sql):
                self.judge(13)
            with self.assertRaises(crashes.Complaint, msg=sql):
                crashes.look(self.plan, self.folder, 13)
            (self.folder / "leases.db").write_bytes(copy)
        self.judge(13)

    def test_a_file_that_is_busy_or_damaged_is_named(self) -> None:
        self.call(13)
        with closing(sqlite3.connect(self.folder / "leases.db", isolation_level=None)) as busy:
            busy.execute("BEGIN IMMEDIATE")
            with self.assertRaisesRegex(crashes.Complaint, "locked"):
                self.judge(13)
        index = "CREATE INDEX i ON work (value)"
        self.change(
            index, "PRAGMA writable_schema = 1", "DELETE FROM sqlite_master WHERE name = 'i'"
        )
        with self.assertRaisesRegex(crashes.Complaint, "damaged"):
            self.judge(13)

    def test_a_fence_that_is_too_high_stops_the_next_worker(self) -> None:
        self.call(2)
        with (
            LeaseTable(self.folder / "leases.db") as table,
            FencedSink(self.folder / "leases.db") as sink,
        ):
            sink.seal("new", 1)
            with self.assertRaisesRegex(crashes.Complaint, "'new' can't be sealed"):
                crashes.go_on(table, sink, owed(2))

    def test_results_are_the_old_or_the_new_ones_whole(self) -> None:
        plan, path = crashes.PLANS[2], self.folder / "results.json"
        for document, answered in ((OLD, 0), (NEW, 1)):
            save(document, path)
            crashes.look(plan, self.folder, answered)
            with self.assertRaises(crashes.Complaint):
                crashes.look(plan, self.folder, 1 - answered)
            crashes.judge(plan, self.folder, answered)
            save(document, path)
            for wrong in (path.read_bytes()[:-1], b"", path.read_bytes() + b"\n"):
                save(document, path)
                with self.assertRaises(crashes.Complaint):
                    crashes.judge(plan, self.folder, 1 - answered)
                path.write_bytes(wrong)
                with self.assertRaises(crashes.Complaint):
                    crashes.judge(plan, self.folder, answered, begun=True)


class Played(crashes.Run):
    """A worker that is played: it tells what it is given to tell."""

    def __init__(self, messages: Iterable[object], log: str, killed: Callable[[], None]) -> None:
        self.answered, self._programme, self.killed = 0, CALLS, killed
        self.heard, self.written = [json.dumps(message).encode() for message in messages], log

    def __exit__(self, *_: object) -> None: ...

    def go_on(self) -> None: ...

    def kill(self) -> None:
        self.killed()

    def log(self) -> str:
        return self.written

    def _hear(self) -> bytes:
        return self.heard.pop(0) if self.heard else b""


class ToldTest(FolderTest):
    """What a worker tells is held against what stands there and what it owes."""

    def told(self, *messages: object, log: str = "(INJECTED)", kill: int = 0) -> Any:
        """Play a worker; once it is killed, what that many calls leave is found."""
        played = Played(messages, log, lambda: self.call(kill))
        return mock.patch.object(crashes, "Run", return_value=played)

    def outcome(self, *messages: object, on: str = "leases.db", **options: Any) -> str:
        with self.told(*messages, **options):
            point = crashes.Point("fdatasync", 1, on)
            return crashes.fail(self.plan, self.folder, point, "EIO", 1, "kill" in options)

    def raised(self, kind: str = "Error", text: str = "", own: bool = False) -> tuple[object, ...]:
        return ("raised", kind, text or f"disk I/O error {self.folder}", own)

    def test_an_answer_that_is_not_owed_is_named(self) -> None:
        with self.assertRaisesRegex(crashes.Complaint, "open the table returned 1, expected None"):
            self.outcome(("answered", 1))

    def test_an_error_is_a_documented_one_and_names_the_path(self) -> None:
        for wrong in (self.raised("TypeError"), self.raised(text="disk I/O error")):
            with self.assertRaisesRegex(crashes.Complaint, "documented"):
                self.outcome(wrong)
        with self.assertRaisesRegex(crashes.Complaint, "exited early, after 0 operations"):
            self.outcome(self.raised(text="disk I/O error", own=True))

    def test_what_raised_and_was_done_all_the_same_is_named(self) -> None:
        self.call(3)
        answers = [("answered", step.answer) for step in CALLS[:2]]
        with self.assertRaisesRegex(crashes.Complaint, "after 2 operations, table lease"):
            self.outcome(*answers, self.raised())

    def test_an_object_that_raises_for_ever_is_named(self) -> None:
        with self.assertRaisesRegex(crashes.Complaint, "still raises after 20 retries"):
            self.outcome(*[self.raised()] * 99)

    def test_of_two_syncs_alone_a_failure_may_have_done_its_work(self) -> None:
        wal, rollback, save = crashes.PLANS
        for plan, call, file, late in (
            (wal, "fdatasync", "leases.db-wal", "WAL"),
            (wal, "pwrite64", "leases.db-wal", ""),
            (wal, "fdatasync", "leases.db", ""),
            (wal, "fdatasync", "the folder", ""),
            (rollback, "fdatasync", "the folder", "directory"),
            (rollback, "openat", "the folder", ""),
            (rollback, "fdatasync", "leases.db-journal", ""),
            (save, "fsync", "the folder", ""),
        ):
            self.assertEqual(crashes.synced_late(plan, crashes.Point(call, 1, file)), late, file)

    def test_done_after_a_kill_is_allowed_for_the_logs_sync_alone(self) -> None:
        answers = [("answered", step.answer) for step in CALLS[:2]]
        for on, kept, allowed in (
            ("leases.db-wal", 2, "left no change"),
            ("leases.db-wal", 3, "committed despite"),
            ("leases.db-wal", 4, ""),
            ("leases.db", 2, "left no change"),
            ("leases.db", 3, ""),
        ):
            with tempfile.TemporaryDirectory(prefix="leases-test-") as folder:
                self.folder = Path(folder)
                self.call(2)
                if allowed:
                    told = self.outcome(*answers, self.raised(), on=on, kill=kept)
                    self.assertIn(allowed, told)
                else:
                    with self.assertRaises(crashes.Complaint):
                        self.outcome(*answers, self.raised(), on=on, kill=kept)

    def test_a_kill_elsewhere_is_named(self) -> None:
        for log in ("7 fdatasync(3</elsewhere>) = ?", "7 fdatasync(3) = 0", ""):
            with self.told(log=log), self.assertRaisesRegex(crashes.Complaint, "SIGKILL was"):
                crashes.kill(self.plan, self.folder, crashes.Point("fdatasync", 1, "leases.db"))


@unittest.skipIf(MISSING, f"tracing is unavailable: {MISSING}")
class TraceTest(unittest.TestCase):
    """A call is killed, or fails, where it is meant to; and what keeps too little is found out."""

    def points(self, plan: crashes.Plan, call: str) -> list[crashes.Point]:
        return crashes.chosen_points(plan, (call,), random.Random(1), 0)

    def test_a_kill_comes_before_the_call_has_done_anything(self) -> None:
        plan = crashes.PLANS[2]
        for call, left in (("rename", 2), ("unlink", 1)):
            (*_, point) = self.points(plan, call)
            with crashes.fresh(plan) as folder:
                crashes.kill(plan, folder, point)
                self.assertEqual(len([*folder.iterdir()]), left)

    def test_a_call_that_fails_is_made_again(self) -> None:
        plan = crashes.PLANS[2]
        (point,) = self.points(plan, "rename")
        with crashes.fresh(plan) as folder:
            told = crashes.fail(plan, folder, point, "ENOSPC", 1, False)
            self.assertEqual(told, "succeeded on retry")
            crashes.look(plan, folder, 0)  # by the judge, after it had found the new ones

    def test_a_folder_that_is_not_synced_undoes_no_commit(self) -> None:
        plan, told = crashes.PLANS[1], set()
        points = [one for one in self.points(plan, "fdatasync") if one.file == "the folder"]
        for point in points[-4:]:
            with crashes.fresh(plan) as folder:
                told.add(crashes.fail(plan, folder, point, "EIO", 1, False))
        self.assertIn("committed despite a failed directory sync", told)

    def test_a_point_that_never_comes_is_a_complaint(self) -> None:
        plan = crashes.PLANS[2]
        point = crashes.Point("rename", 9, "results.json")
        for wrong in (
            lambda folder: crashes.kill(plan, folder, point),
            lambda folder: crashes.fail(plan, folder, point, "EIO", 1, False),
        ):
            with crashes.fresh(plan) as folder, self.assertRaises(crashes.Complaint):
                wrong(folder)

    def test_what_can_not_be_rolled_back_is_found_out(self) -> None:
        plan = crashes.Plan("calls", "OFF")
        points = self.points(plan, "pwrite64")[5:15]
        _, lost = crashes.failed(plan, points, [("EIO", 1, False)])
        self.assertGreater(lost.total(), 0)
        self.assertLess(lost.total(), len(points))

    def test_less_syncing_is_found_out_and_the_librarys_own_is_enough(self) -> None:
        for plan in (crashes.PLANS[0], crashes.PLANS[0]._replace(synchronous="NORMAL")):
            _, lost = crashes.cut(plan, random.Random(3), 1, 0.05)
            self.assertEqual(lost.total() > 0, plan.synchronous == "NORMAL")


if __name__ == "__main__":
    unittest.main()
