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
from tests.support.spawned import (
    FOREVER,
    QUICK,
    SPAWN,
    open_new_files,
    set_barrier,
    write_and_crash,
)


class KilledTest(ContractTest):
    """A store stays consistent and usable after a worker is killed."""

    def test_killed_worker_keeps_acknowledged_writes_and_rolls_back_its_block(self) -> None:
        worker = SPAWN.Process(
            target=write_and_crash, args=(self.name or self.store.__name__, self.sink_location)
        )
        worker.start()
        worker.join(FOREVER)
        self.assertEqual(worker.exitcode, 9)
        self.assert_sink_rows(("r", 1, 1, 0, "answered"))
        self.assert_usable()


Call = tuple[str, dict[str, Any]]  # about the resource "r"
OLD_WRITE, NEW_WRITE = (
    ("write", {"resource": "r", "epoch": epoch, "value": value, "seq": 0})
    for epoch, value in ((1, "old"), (2, "new"))
)
SEAL = ("seal", {"resource": "r", "epoch": 2})
FIRST_CLAIM, RIVAL_CLAIM, CLAIM_AFTER_EXPIRY = (
    ("claim", {"resource": "r", "owner": owner, "now": now, "ttl": 10, "above": 0})
    for owner, now in (("A", 0), ("B", 0), ("B", 10))
)
RENEW = ("renew", {"lease": Lease("r", "A", 1, 10), "now": 9, "ttl": 10})
COMPLETE = ("complete", {"lease": Lease("r", "A", 1, 10), "result": "x", "now": 9})


def run_on_oracle(before: list[Call], *calls: Call) -> tuple[list[Any], Any]:
    """Return what the oracle answers to calls, and the row that they leave."""
    worker, answers = Oracle().namespace["A"], list[Any]()
    for call, asked in (*before, *calls):
        opened = worker.sink if hasattr(worker.sink, call) else worker.leases
        answers.append(getattr(opened, call)(**asked))
    return answers[len(before) :], opened.get("r")


def receive_all(speakers: Iterable[Speaker]) -> list[Any]:
    """Return each process's response. Read them all before raising `Skipped` for any."""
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
    """Additional requirements for `--process`: calls are atomic, durable and linearizable."""

    store: Any = process

    def setUp(self) -> None:
        if not self.name:  # with --process, `contract` sets the name and a command is configured
            self.enter(behind())
        super().setUp()

    def kill_during(self, call: Call, *, answers: bool) -> Iterator[str]:
        """Kill a process in a call, or at its answer, on one resource each; yield their names."""
        half = "leases" if call is FIRST_CLAIM else "sink"
        for number in range(0, 18, 2 if answers else 4):
            name, asked = f"{answers} {number}", {**call[1], "resource": f"{answers} {number}"}
            with process.LeaseTable(self.table_location) as table:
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

    def test_killed_write_is_atomic_and_durable_once_acknowledged(self) -> None:
        row = SinkRow("", 2, 2, 0, "new")
        for name in self.kill_during(NEW_WRITE, answers=False):
            found = self.fenced.get(name)
            self.assertIn(found, (None, row._replace(resource=name)))
            self.assertEqual(self.fenced.write(name, 2, "new"), "replay" if found else "written")
        for name in self.kill_during(NEW_WRITE, answers=True):
            self.assertEqual(self.fenced.get(name), row._replace(resource=name))

    def test_killed_claim_expires_and_is_durable_once_acknowledged(self) -> None:
        for name in self.kill_during(FIRST_CLAIM, answers=False):
            epoch = self.leases.claim(name, "B", now=10, ttl=10).epoch
            self.assertIn(epoch, (1, 2))
            self.assertEqual(self.leases.claim(name, "A", now=20, ttl=10).epoch, epoch + 1)
        for name in self.kill_during(FIRST_CLAIM, answers=True):
            self.assertIsNone(self.leases.claim(name, "B", now=9, ttl=10))
            self.assertEqual(self.leases.claim(name, "B", now=10, ttl=10).epoch, 2)

    def test_concurrent_calls_are_linearizable(self) -> None:
        other = self.enter(process.LeaseTable(self.table_location))
        for before, one, two in (
            ([], OLD_WRITE, NEW_WRITE),
            ([], OLD_WRITE, SEAL),
            ([], FIRST_CLAIM, RIVAL_CLAIM),
            ([FIRST_CLAIM], RENEW, CLAIM_AFTER_EXPIRY),
            ([FIRST_CLAIM], COMPLETE, CLAIM_AFTER_EXPIRY),
        ):
            opened = self.fenced if one is OLD_WRITE else self.leases
            answers, row = run_on_oracle(before, two, one)
            expected = run_on_oracle(before, one, two), (answers[::-1], row)
            with self.subTest(f"{one[0]} and {two[0]}"):
                for number in range(100):
                    name = f"{one[0]} {two[0]} {number}"
                    for call, asked in before:
                        getattr(opened, call)(**renamed(asked, "r", name))
                    speakers = (self.leases.speaker, other.speaker)[:: (-1) ** number]
                    for speaker, (call, asked) in zip(speakers, (one, two), strict=True):
                        speaker.tell(opened.half, call, plain(renamed(asked, "r", name)))
                    answers = [renamed(answer, name, "r") for answer in receive_all(speakers)]
                    found = renamed(opened.get(name), name, "r")
                    self.assertIn((answers, found), expected)


class FreshFileTest(DatabaseTest):
    def test_eight_processes_can_create_the_same_database(self) -> None:
        arguments = [(str(self.folder), owner) for owner in "ABCDEFGH"]
        with QUICK.Pool(8, set_barrier, (QUICK.Barrier(8),)) as pool:
            pool.starmap_async(open_new_files, arguments, 1).get(FOREVER)
        for number in range(20):
            rows = self.plain(self.folder / f"fresh{number}")
            self.assertEqual(rows.execute("SELECT count(*) FROM lease").fetchone(), (8,))
            self.assertEqual(rows.execute("SELECT count(*) FROM sink").fetchone(), (8,))


class RaceTest(DatabaseTest):
    """An interleaving that breaks a naive claim does not break the real one."""

    def test_naive_read_then_write_has_two_winners(self) -> None:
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

    def test_claim_has_one_winner(self) -> None:
        """A claim checks the row again when it writes."""
        one, rival = self.table(), self.table(timeout=0)
        for number in range(20):
            name = f"r{number}"
            with self.after_read(one, partial(rival.claim, name, "B", now=0, ttl=10)):
                self.assertIsNone(one.claim(name, "A", now=0, ttl=10))
        self.assertEqual({row[1:3] for row in self.stored()}, {("B", 1)})
        self.assertEqual(len(self.stored()), 20)

    def test_claim_succeeds_if_the_resource_is_free_after_a_concurrent_claim(self) -> None:
        one, rival = self.table(), self.table(timeout=0)
        with self.after_read(one, lambda: rival.claim("r", "B", now=0, ttl=10)):
            self.assertEqual(one.claim("r", "A", now=10, ttl=10), Lease("r", "A", 2, 20))
        with self.after_read(one, lambda: rival.claim("s", "B", now=0, ttl=10)):
            self.assertEqual(one.claim("r", "A", now=20, ttl=10), Lease("r", "A", 3, 30))

    def test_claim_fails_after_a_concurrent_completion_or_renewal(self) -> None:
        one, holder = self.table(), self.table(timeout=0)
        actions: tuple[Callable[[Lease], object], ...] = (
            lambda held: holder.complete(held, "x", now=9),  # the holder's clock is behind
            lambda held: holder.renew(held, now=9, ttl=10),
        )
        for number, action in enumerate(actions):
            held: Any = holder.claim(f"r{number}", "B", now=0, ttl=10)
            with self.after_read(one, partial(action, held)):
                self.assertIsNone(one.claim(f"r{number}", "A", now=10, ttl=10))
        self.assertEqual(self.stored(), [("r0", "B", 1, 10, "x"), ("r1", "B", 1, 19, None)])

    def test_write_lock_is_held_from_begin_to_commit(self) -> None:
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
                except (sqlite3.OperationalError, RuntimeError):  # RuntimeError if a block is open
                    locked.append(sql.split()[0])

            opened._db.connection.set_trace_callback(intrude)
            with mock.patch("threading.active_count", return_value=1):  # avoids a second BEGIN
                call()
            opened._db.connection.set_trace_callback(None)
            self.assertEqual(before.pop(), "BEGIN")
            self.assertLessEqual({*before}, {"SELECT", "PRAGMA"})
            self.assertIn(locked, [["INSERT", "COMMIT"], ["UPDATE", "COMMIT"], ["INSERT"]])

    def test_complete_runs_one_statement_under_the_write_lock(self) -> None:
        table, traced = self.table(), list[str]()
        held = table.claim("r", "A", now=0, ttl=10)
        table._db.connection.set_trace_callback(traced.append)
        self.assertIs(table.complete(held, "v", now=0), True)
        self.assertEqual([sql.split()[0] for sql in traced], ["BEGIN", "UPDATE", "COMMIT"])

    def after_read(self, opened: LeaseTable, intrude: Callable[[], object]) -> Any:
        """Return a patch that calls `intrude` once, between a claim's read and its write."""
        read, pending = opened._epoch, [intrude]

        def epoch(resource: str, now: int) -> tuple[int, bool]:
            found = read(resource, now)
            if pending:
                pending.pop()()
            return found

        return mock.patch.object(opened, "_epoch", epoch)
