"""The guarantees hold for concurrent processes."""

from __future__ import annotations

import contextlib
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any
from unittest import mock

from experiment.adapters import process
from experiment.adapters.jsonl import Skipped, Speaker
from experiment.checker.world import renamed
from leases import Lease, LeaseTable, SinkRow
from run_experiment import plain
from tests.conformance.oracle import Oracle
from tests.support.core import ContractTest, DatabaseTest, behind
from tests.support.spawned import FOREVER, QUICK, SPAWN, die, open_together, share


class KilledTest(ContractTest):
    """A worker that is killed, on whatever store."""

    def test_a_worker_that_is_killed_leaves_its_answers_and_nothing_half_done(self) -> None:
        worker = SPAWN.Process(target=die, args=(self.name or self.store.__name__, self.places[1]))
        worker.start()
        worker.join(FOREVER)
        self.assertEqual(worker.exitcode, 9)
        self.assert_sunk(("r", 1, 1, 0, "answered"))
        self.assert_usable()


Call = tuple[str, dict[str, Any]]  # about the resource "r"
OLD, NEW = (
    ("write", {"resource": "r", "epoch": epoch, "value": value, "seq": 0})
    for epoch, value in ((1, "old"), (2, "new"))
)
SEAL = ("seal", {"resource": "r", "epoch": 2})
FIRST, RIVAL, NEXT = (
    ("claim", {"resource": "r", "owner": owner, "now": now, "ttl": 10, "above": 0})
    for owner, now in (("A", 0), ("B", 0), ("B", 10))
)
RENEW = ("renew", {"lease": Lease("r", "A", 1, 10), "now": 9, "ttl": 10})
COMPLETE = ("complete", {"lease": Lease("r", "A", 1, 10), "result": "x", "now": 9})


def in_turn(before: list[Call], *calls: Call) -> tuple[list[Any], Any]:
    """Return what the oracle answers to calls, and the row that they leave."""
    worker, answers = Oracle().names["A"], list[Any]()
    for call, asked in (*before, *calls):
        opened = worker.sink if hasattr(worker.sink, call) else worker.leases
        answers.append(getattr(opened, call)(**asked))
    return answers[len(before) :], opened.get("r")


def heard(speakers: Iterable[Speaker]) -> list[Any]:
    """Return what all of them answer, or raise that one doesn't have the call."""
    answers = list[Any]()
    for speaker in speakers:
        try:
            answers.append(speaker.hear())
        except Skipped as skipped:
            answers.append(skipped)
    for answer in answers:
        if isinstance(answer, Skipped):
            raise answer
    return answers


class OverlapTest(ContractTest):
    """What a process owes besides: it is killed in a call, or another one is asked meanwhile."""

    store: Any = process

    def setUp(self) -> None:
        if not self.name:  # which `contract` gives: then it is the process of --process
            self.enter(behind())
        super().setUp()

    def killed(self, call: Call, *, answers: bool) -> Iterator[str]:
        """Kill a process in a call, or at its answer, on one resource each; yield their names."""
        half = "leases" if call is FIRST else "sink"
        for number in range(0, 18, 2 if answers else 4):
            name, asked = f"{answers} {number}", {**call[1], "resource": f"{answers} {number}"}
            with process.LeaseTable(self.places[0]) as table:
                table.speaker.tell("leases", "get", {"resource": name})
                with contextlib.suppress(Skipped):  # it has started, whatever it says
                    table.speaker.hear()
                table.speaker.tell(half, call[0], asked)
                if answers:
                    table.speaker.hear()
                else:
                    for _ in range(2**number):  # each time it gets a little further
                        pass
                table.speaker.kill()
            yield name

    def test_a_write_is_there_whole_or_not_at_all_and_for_certain_once_it_is_answered(self) -> None:
        row = SinkRow("", 2, 2, 0, "new")
        for name in self.killed(NEW, answers=False):
            found = self.fenced.get(name)
            self.assertIn(found, (None, row._replace(resource=name)))
            self.assertEqual(self.fenced.write(name, 2, "new"), "replay" if found else "written")
        for name in self.killed(NEW, answers=True):
            self.assertEqual(self.fenced.get(name), row._replace(resource=name))

    def test_a_claim_keeps_nobody_out_for_ever_and_others_out_once_it_is_answered(self) -> None:
        for name in self.killed(FIRST, answers=False):
            epoch = self.leases.claim(name, "B", now=10, ttl=10).epoch
            self.assertIn(epoch, (1, 2))
            self.assertEqual(self.leases.claim(name, "A", now=20, ttl=10).epoch, epoch + 1)
        for name in self.killed(FIRST, answers=True):
            self.assertIsNone(self.leases.claim(name, "B", now=9, ttl=10))
            self.assertEqual(self.leases.claim(name, "B", now=10, ttl=10).epoch, 2)

    def test_calls_that_come_at_once_are_answered_as_if_one_came_first(self) -> None:
        other = self.enter(process.LeaseTable(self.places[0]))
        for before, one, two in (
            ([], OLD, NEW),
            ([], OLD, SEAL),
            ([], FIRST, RIVAL),
            ([FIRST], RENEW, NEXT),
            ([FIRST], COMPLETE, NEXT),
        ):
            opened = self.fenced if one is OLD else self.leases
            answers, row = in_turn(before, two, one)
            expected = in_turn(before, one, two), (answers[::-1], row)
            with self.subTest(f"{one[0]} and {two[0]}"):
                for number in range(100):
                    name = f"{one[0]} {two[0]} {number}"
                    for call, asked in before:
                        getattr(opened, call)(**renamed(asked, "r", name))
                    speakers = (self.leases.speaker, other.speaker)[:: (-1) ** number]
                    for speaker, (call, asked) in zip(speakers, (one, two), strict=True):
                        speaker.tell(opened.half, call, plain(renamed(asked, "r", name)))
                    answers = [renamed(answer, name, "r") for answer in heard(speakers)]
                    found = renamed(opened.get(name), name, "r")
                    self.assertIn((answers, found), expected)


class FreshFileTest(DatabaseTest):
    def test_c09_eight_processes_open_a_fresh_file_together(self) -> None:
        given = [(str(self.folder), owner) for owner in "ABCDEFGH"]
        with QUICK.Pool(8, share, (QUICK.Barrier(8),)) as pool:
            pool.starmap_async(open_together, given, 1).get(FOREVER)
        for number in range(20):
            rows = self.plain(self.folder / f"fresh{number}")
            self.assertEqual(rows.execute("SELECT count(*) FROM lease").fetchone(), (8,))
            self.assertEqual(rows.execute("SELECT count(*) FROM sink").fetchone(), (8,))


class RaceTest(DatabaseTest):
    """C16: a schedule that breaks the naive claim must not break the real one."""

    def test_c16_read_then_write_has_two_winners(self) -> None:
        self.table()
        for number in range(20):
            won, pair = [], (self.plain(), self.plain())
            read = "SELECT count(*) FROM lease WHERE resource = ?"
            free = [c.execute(read, (f"r{number}",)).fetchone() == (0,) for c in pair]
            for owner, connection in zip("AB", pair, strict=True):
                if free.pop(0):
                    row = (f"r{number}", owner, 1, 10)
                    connection.execute("REPLACE INTO lease VALUES (?, ?, ?, ?, NULL)", row)
                    won.append(owner)
            self.assertEqual(won, ["A", "B"])

    def test_c16_the_real_claim_has_one_winner(self) -> None:
        """A claim checks the row again when it writes."""
        one, rival = self.table(), self.table(timeout=0)
        for number in range(20):
            name = f"r{number}"
            with self.overtaken(one, partial(rival.claim, name, "B", now=0, ttl=10)):
                self.assertIsNone(one.claim(name, "A", now=0, ttl=10))
        self.assertEqual({row[1:3] for row in self.stored()}, {("B", 1)})
        self.assertEqual(len(self.stored()), 20)

    def test_a_claim_that_was_overtaken_is_granted_what_is_free_again(self) -> None:
        one, rival = self.table(), self.table(timeout=0)
        with self.overtaken(one, lambda: rival.claim("r", "B", now=0, ttl=10)):
            self.assertEqual(one.claim("r", "A", now=10, ttl=10), Lease("r", "A", 2, 20))
        with self.overtaken(one, lambda: rival.claim("s", "B", now=0, ttl=10)):
            self.assertEqual(one.claim("r", "A", now=20, ttl=10), Lease("r", "A", 3, 30))

    def test_a_claim_comes_too_late_for_work_that_is_completed_or_renewed_meanwhile(self) -> None:
        one, holder = self.table(), self.table(timeout=0)
        ends: tuple[Callable[[Lease], object], ...] = (
            lambda held: holder.complete(held, "x", now=9),  # whose clock is behind
            lambda held: holder.renew(held, now=9, ttl=10),
        )
        for number, end in enumerate(ends):
            held: Any = holder.claim(f"r{number}", "B", now=0, ttl=10)
            with self.overtaken(one, partial(end, held)):
                self.assertIsNone(one.claim(f"r{number}", "A", now=10, ttl=10))
        self.assertEqual(self.stored(), [("r0", "B", 1, 10, "x"), ("r1", "B", 1, 19, None)])

    def test_c10_nobody_gets_in_between_the_statements_of_a_call(self) -> None:
        table, sink, rival = self.table(), self.sink(), self.table(timeout=0)
        held = table.claim("r", "A", now=0, ttl=10)
        calls: list[tuple[Any, Callable[[], object]]] = [
            (table, lambda: table.claim("s", "A", now=0, ttl=10)),
            (table, lambda: table.renew(held, now=0, ttl=20)),
            (table, lambda: table.advance("t", 5)),
            (sink, lambda: sink.write("r", 2, "v")),
            (sink, lambda: sink.seal("r", 3)),
            (sink, lambda: sink.transaction("r", 4).__enter__()),
            (table, lambda: table.release(held, now=0)),
        ]
        for opened, call in calls:
            before, locked = list[str](), list[str]()

            def intrude(sql: str, before: Any = before, locked: Any = locked) -> None:
                try:
                    rival.claim(f"rival {len(before)} {sql}", "R", now=0, ttl=1)
                    before.append(sql.split()[0])
                except (sqlite3.OperationalError, RuntimeError):  # the latter beside a block
                    locked.append(sql.split()[0])

            opened._db.connection.set_trace_callback(intrude)
            with mock.patch("threading.active_count", return_value=1):  # or it begins once more
                call()
            opened._db.connection.set_trace_callback(None)
            self.assertEqual(before.pop(), "BEGIN")
            self.assertLessEqual({*before}, {"SELECT", "PRAGMA"})
            self.assertIn(locked, [["INSERT", "COMMIT"], ["UPDATE", "COMMIT"], ["INSERT"]])

    def test_a_completion_keeps_the_others_waiting_for_one_statement(self) -> None:
        table, traced = self.table(), list[str]()
        held = table.claim("r", "A", now=0, ttl=10)
        table._db.connection.set_trace_callback(traced.append)
        self.assertIs(table.complete(held, "v", now=0), True)
        self.assertEqual([sql.split()[0] for sql in traced], ["BEGIN", "UPDATE", "COMMIT"])

    def overtaken(self, opened: LeaseTable, intrude: Callable[[], object]) -> Any:
        """Let another connection get in once, between what a claim reads and what it writes."""
        read, intrusions = opened._epoch, [intrude]

        def epoch(resource: str, now: int) -> tuple[int, bool]:
            found = read(resource, now)
            if intrusions:
                intrusions.pop()()
            return found

        return mock.patch.object(opened, "_epoch", epoch)
