"""The guarantees hold for concurrent processes."""

import contextlib
import sqlite3
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple
from unittest import mock

from experiment.adapters import process
from experiment.adapters.jsonl import ProtocolClient, Skipped
from experiment.checker.world import rename_resource
from leases import Lease, LeaseTable, SinkRow
from run_experiment import to_json_types
from tests.conformance.oracle import Oracle
from tests.support.core import ContractTest, DatabaseTest, use_store_command
from tests.support.slow import slow
from tests.support.spawned import (
    CRASH_EXIT_STATUS,
    FAST_CONTEXT,
    NEW_FILE_COUNT,
    SPAWN,
    TIMEOUT_SECONDS,
    open_new_files,
    set_barrier,
    write_and_crash,
)


class KilledTest(ContractTest):
    """A store stays consistent and usable after a worker is killed."""

    @slow
    def test_killed_worker_keeps_acknowledged_writes_and_rolls_back_its_block(self) -> None:
        worker = SPAWN.Process(
            target=write_and_crash, args=(self.name or self.store.__name__, self.sink_location)
        )
        worker.start()
        worker.join(TIMEOUT_SECONDS)
        self.assertEqual(worker.exitcode, CRASH_EXIT_STATUS)
        self.assert_sink_rows(SinkRow("r", fence=1, epoch=1, seq=0, value="acknowledged"))
        self.assert_usable()


class StoreCall(NamedTuple):
    """A call for the resource "r"."""

    table: str
    method: str
    arguments: dict[str, Any]

    def arguments_for(self, resource: str) -> dict[str, Any]:
        return rename_resource(self.arguments, "r", resource)


def claim_call(owner: str, *, now: int) -> StoreCall:
    arguments = {"resource": "r", "owner": owner, "now": now, "ttl": 10, "above": 0}
    return StoreCall("leases", "claim", arguments)


OLD_WRITE = StoreCall("sink", "write", {"resource": "r", "epoch": 1, "value": "old", "seq": 0})
NEW_WRITE = StoreCall("sink", "write", {"resource": "r", "epoch": 2, "value": "new", "seq": 0})
SEAL = StoreCall("sink", "seal", {"resource": "r", "epoch": 2})
FIRST_CLAIM = claim_call("A", now=0)
RIVAL_CLAIM = claim_call("B", now=0)
CLAIM_AFTER_EXPIRY = claim_call("B", now=10)
FIRST_LEASE = Lease("r", "A", epoch=1, deadline=10)
RENEW = StoreCall("leases", "renew", {"lease": FIRST_LEASE, "now": 9, "ttl": 10})
COMPLETE = StoreCall("leases", "complete", {"lease": FIRST_LEASE, "result": "x", "now": 9})


def run_on_oracle(setup: list[StoreCall], *calls: StoreCall) -> tuple[list[Any], Any]:
    """Run `setup` and then `calls` on one table. Return the latter's results and the final row."""
    table = getattr(Oracle().namespace["A"], calls[0].table)
    for call in setup:
        getattr(table, call.method)(**call.arguments)
    results = [getattr(table, call.method)(**call.arguments) for call in calls]
    return results, table.get("r")


def receive_all(clients: Iterable[ProtocolClient]) -> list[Any]:
    """Return each process's response. Read them all before raising `Skipped` for any."""
    responses: list[Any] = []
    for client in clients:
        try:
            responses.append(client.receive())
        except Skipped as skipped:
            responses.append(skipped)
    for response in responses:
        if isinstance(response, Skipped):
            raise response
    return responses


@slow
class OverlapTest(ContractTest):
    """Additional requirements for `--process`: calls are atomic, durable and linearizable."""

    store: Any = process

    def setUp(self) -> None:
        if not self.name:  # with --process, `contract` sets the name and a command is configured
            self.enter(use_store_command())
        super().setUp()

    def kill_during(self, call: StoreCall, *, acknowledged: bool) -> Iterator[str]:
        """Repeatedly kill a process during a call or just after its response.

        Each round uses a new resource and yields its name.
        """
        rounds = 9 if acknowledged else 5
        for number in range(rounds):
            resource = f"{acknowledged} {number}"
            with process.LeaseTable(self.table_location) as table:
                # Any response shows that the process has started.
                table.client.send("leases", "get", {"resource": resource})
                with contextlib.suppress(Skipped):
                    table.client.receive()

                table.client.send(call.table, call.method, call.arguments_for(resource))
                if acknowledged:
                    table.client.receive()
                else:
                    for _ in range(16**number):  # spin, so that the call gets further each round
                        pass
                table.client.kill()
            yield resource

    def test_killed_write_is_atomic_and_durable_once_acknowledged(self) -> None:
        row = SinkRow("", 2, 2, 0, "new")
        for name in self.kill_during(NEW_WRITE, acknowledged=False):
            found = self.fenced.get(name)
            self.assertIn(found, (None, row._replace(resource=name)))
            self.assertEqual(self.fenced.write(name, 2, "new"), "replay" if found else "written")
        for name in self.kill_during(NEW_WRITE, acknowledged=True):
            self.assertEqual(self.fenced.get(name), row._replace(resource=name))

    def test_killed_claim_expires_and_is_durable_once_acknowledged(self) -> None:
        for name in self.kill_during(FIRST_CLAIM, acknowledged=False):
            epoch = self.leases.claim(name, "B", now=10, ttl=10).epoch
            self.assertIn(epoch, (1, 2))
            self.assertEqual(self.leases.claim(name, "A", now=20, ttl=10).epoch, epoch + 1)
        for name in self.kill_during(FIRST_CLAIM, acknowledged=True):
            self.assertIsNone(self.leases.claim(name, "B", now=9, ttl=10))
            self.assertEqual(self.leases.claim(name, "B", now=10, ttl=10).epoch, 2)

    def test_concurrent_calls_are_linearizable(self) -> None:
        clients = [self.leases.client, self.table().client]
        for setup, first, second in (
            ([], OLD_WRITE, NEW_WRITE),
            ([], OLD_WRITE, SEAL),
            ([], FIRST_CLAIM, RIVAL_CLAIM),
            ([FIRST_CLAIM], RENEW, CLAIM_AFTER_EXPIRY),
            ([FIRST_CLAIM], COMPLETE, CLAIM_AFTER_EXPIRY),
        ):
            with self.subTest(f"{first.method} and {second.method}"):
                self.assert_linearizable(clients, setup, first, second)

    def assert_linearizable(self, clients, setup, first, second):
        """Assert that two concurrent calls always behave as if one of them ran before the other."""
        in_order = run_on_oracle(setup, first, second)
        (second_result, first_result), row = run_on_oracle(setup, second, first)
        in_reverse = ([first_result, second_result], row)

        table = self.fenced if first.table == "sink" else self.leases
        for number in range(100):
            resource = f"{first.method} {second.method} {number}"
            for call in setup:
                getattr(table, call.method)(**call.arguments_for(resource))
            for client, call in zip(clients, (first, second), strict=True):
                client.send(call.table, call.method, to_json_types(call.arguments_for(resource)))
            results = [rename_resource(result, resource, "r") for result in receive_all(clients)]
            row = rename_resource(table.get(resource), resource, "r")
            self.assertIn((results, row), (in_order, in_reverse))
            clients = list(reversed(clients))


class FreshFileTest(DatabaseTest):
    @slow
    def test_eight_processes_can_create_the_same_database(self) -> None:
        arguments = [(str(self.folder), owner) for owner in "ABCDEFGH"]
        with FAST_CONTEXT.Pool(8, set_barrier, (FAST_CONTEXT.Barrier(8),)) as pool:
            pool.starmap_async(open_new_files, arguments, 1).get(TIMEOUT_SECONDS)
        for number in range(NEW_FILE_COUNT):
            rows = self.connect(self.folder / f"fresh{number}")
            self.assertEqual(rows.execute("SELECT count(*) FROM lease").fetchone(), (8,))
            self.assertEqual(rows.execute("SELECT count(*) FROM sink").fetchone(), (8,))


class RaceTest(DatabaseTest):
    """An interleaving that breaks a naive claim does not break the real one."""

    def test_naive_read_then_write_has_two_winners(self) -> None:
        self.table()
        count_rows = "SELECT count(*) FROM lease WHERE resource = ?"
        grant = "REPLACE INTO lease VALUES (?, ?, 1, 10, NULL)"
        for number in range(20):
            resource = f"r{number}"
            connections = {"A": self.connect(), "B": self.connect()}
            # Both workers read before either writes.
            winners = [
                owner
                for owner, connection in connections.items()
                if connection.execute(count_rows, (resource,)).fetchone() == (0,)
            ]
            for owner in winners:
                connections[owner].execute(grant, (resource, owner))
            self.assertEqual(winners, ["A", "B"])

    def test_claim_has_one_winner(self) -> None:
        """A claim checks the row again when it writes."""
        table = self.table()
        rival = self.table(timeout=0)
        for number in range(20):
            name = f"r{number}"
            with self.after_read(table, partial(rival.claim, name, "B", now=0, ttl=10)):
                self.assertIsNone(table.claim(name, "A", now=0, ttl=10))
        self.assertEqual(set(self.stored("SELECT owner, epoch FROM lease")), {("B", 1)})
        self.assertEqual(len(self.stored()), 20)

    def test_claim_succeeds_if_the_resource_is_free_after_a_concurrent_claim(self) -> None:
        table = self.table()
        rival = self.table(timeout=0)
        with self.after_read(table, lambda: rival.claim("r", "B", now=0, ttl=10)):
            self.assertEqual(table.claim("r", "A", now=10, ttl=10), Lease("r", "A", 2, 20))
        with self.after_read(table, lambda: rival.claim("s", "B", now=0, ttl=10)):
            self.assertEqual(table.claim("r", "A", now=20, ttl=10), Lease("r", "A", 3, 30))

    def test_claim_fails_after_a_concurrent_completion_or_renewal(self) -> None:
        table = self.table()
        holder = self.table(timeout=0)
        actions: tuple[Callable[[Lease], object], ...] = (
            lambda held: holder.complete(held, "x", now=9),  # the holder's clock is behind
            lambda held: holder.renew(held, now=9, ttl=10),
        )
        for number, action in enumerate(actions):
            held: Any = holder.claim(f"r{number}", "B", now=0, ttl=10)
            with self.after_read(table, partial(action, held)):
                self.assertIsNone(table.claim(f"r{number}", "A", now=10, ttl=10))
        self.assertEqual(self.stored(), [("r0", "B", 1, 10, "x"), ("r1", "B", 1, 19, None)])

    def test_write_lock_is_held_from_begin_to_commit(self) -> None:
        table = self.table()
        sink = self.sink()
        rival = self.table(timeout=0)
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
            unlocked: list[str] = []
            locked: list[str] = []

            def intrude(sql: str, unlocked: Any = unlocked, locked: Any = locked) -> None:
                try:
                    rival.claim(f"rival {len(unlocked)} {sql}", "R", now=0, ttl=1)
                    unlocked.append(sql.split()[0])
                except sqlite3.OperationalError, RuntimeError:  # RuntimeError if a block is open
                    locked.append(sql.split()[0])

            opened._db.connection.set_trace_callback(intrude)
            with mock.patch("leases._is_multithreaded", return_value=False):  # no second BEGIN
                call()
            opened._db.connection.set_trace_callback(None)
            self.assertEqual(unlocked.pop(), "BEGIN")
            self.assertLessEqual({*unlocked}, {"SELECT", "PRAGMA"})
            self.assertIn(locked, [["INSERT", "COMMIT"], ["UPDATE", "COMMIT"], ["INSERT"]])

    def test_complete_runs_one_statement_under_the_write_lock(self) -> None:
        table = self.table()
        traced: list[str] = []
        held = table.claim("r", "A", now=0, ttl=10)
        table._db.connection.set_trace_callback(traced.append)
        self.assertIs(table.complete(held, "v", now=0), True)
        self.assertEqual([sql.split()[0] for sql in traced], ["BEGIN", "UPDATE", "COMMIT"])

    def after_read(self, opened: LeaseTable, intrude: Callable[[], object]) -> Any:
        """Return a patch that calls `intrude` once, between a claim's read and its write."""
        read = opened._claim_state
        pending = [intrude]

        def epoch(resource: str, now: int) -> tuple[int, bool]:
            found = read(resource, now)
            if pending:
                pending.pop()()
            return found

        return mock.patch.object(opened, "_claim_state", epoch)
