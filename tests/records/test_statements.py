"""Compare the audited decisions and statements with the contract's oracle.

A call is a whole transaction. A decision is split from the statements that store it, so that
another worker's call can come in between, as it can on PostgreSQL.
"""

import itertools
import random
import time
from contextlib import suppress
from unittest import mock

from leasekit import Done, LeaseLost, Taken, TransactionConflict, add, cancel, forget, hold
from leasekit.records.events.model import NewEvent
from leasekit.records.leases import grants, rules, statements
from leasekit.records.steps.intents import complete_hold
from leases import LARGEST, Lease
from tests.conformance import oracle
from tests.support.queues import QueueTestCase
from tests.support.slow import slow

SEEDS = 80
STEPS = 12
TTL_MS = 2
START_MS = time.time_ns() // 10**6
RENEWALS = "renew", "renew_unlocked", "reclaim", "reclaim_unlocked"
CALLS = "claim", "release", "complete_hold", *RENEWALS, "write", "rewrite", "seal", "advance"
GRANTS = "grant", "seal_and_grant", "reclaim"
DECISIONS = *GRANTS, "complete", "write_and_complete", "release", "revoke"


class Model:
    """What each operation means, in the oracle's calls. A refusal returns a false value."""

    def __init__(self, state=None):
        self.oracle = oracle.Oracle()
        if state:
            self.oracle.set_state(state)
        self.leases, self.sink = self.oracle.namespace["A"].leases, self.oracle.namespace["A"].sink

    def copy(self):
        return Model(self.oracle.state())

    def rows(self, name):
        return read_rows(self, name)

    def claim(self, lease, now):
        name, owner, *_ = lease
        return oracle.take_over(self.leases, self.sink, name, owner, now=now, ttl=TTL_MS)

    grant = seal_and_grant = claim

    def release(self, lease, now):
        self.leases.release(lease, now=0)  # even after an expiry

    def complete(self, lease, now):
        return self.leases.complete(lease, "result", now=now)

    def complete_hold(self, lease, now):
        row, sink = self.rows(lease.resource)
        value = sink.value if sink.epoch >= lease.epoch else "done"
        if sink.fence > lease.epoch or not self.leases.complete(lease, value, now=now):
            return False
        if row.result is None:
            self.sink.write(lease.resource, lease.epoch, value)
        return True

    def renew(self, lease, now):
        return bool(self.leases.renew(lease, now=now, ttl=TTL_MS))

    def reclaim(self, lease, now, ttl=TTL_MS):
        row, _ = self.rows(lease.resource)
        if oracle.identity(row) == oracle.identity(lease):
            return self.leases.claim(lease.resource, lease.owner, now=now, ttl=ttl)
        return None

    renew_unlocked, reclaim_unlocked = renew, reclaim

    def write_and_complete(self, lease, now):
        row, sink = self.rows(lease.resource)
        value = sink.value if sink.epoch >= lease.epoch else "done"
        if sink.fence <= lease.epoch and row.result is None:
            lease = self.reclaim(lease, now, ttl=1) or lease
            if self.leases.complete(lease, value, now=now):
                self.sink.write(lease.resource, lease.epoch, value)

    def revoke(self, lease, now):
        self.release(oracle.lease_of(self.rows(lease.resource)[0]), now)
        if operator := self.claim(lease._replace(owner="leases cancel"), now):
            self.release(operator, now)

    def write(self, lease, now):
        return self.sink.write(lease.resource, lease.epoch, "value")

    def rewrite(self, lease, now):
        return self.sink.write(lease.resource, lease.epoch, f"value {now}", seq=now)

    def seal(self, lease, now):
        return self.sink.seal(lease.resource, lease.epoch + 1)

    def advance(self, lease, now):
        return self.leases.advance(lease.resource, lease.epoch + 1)


class Database:
    """The same calls on a session. The last four stand for a low-level client."""

    def __init__(self, session):
        self.session, self.leases, self.sink = session, session.leases, session.sink

    def claim(self, lease, now):
        with suppress(Taken, Done):
            return grants.claim(self.session, *lease[:2], TTL_MS, is_recorded=False)[0]
        return None

    def release(self, lease, now):
        grants.release(self.session, lease, None)

    def complete_hold(self, lease, now):
        event = NewEvent(lease.resource, lease.epoch, lease.owner, "succeeded")
        with suppress(LeaseLost):
            return complete_hold(self.session, lease, lease.epoch, event=event)
        return False

    def renew(self, lease, now):
        return bool(grants.renew(self.session, lease, TTL_MS))

    def renew_unlocked(self, lease, now):
        return bool([*grants.renew_unlocked(self.session, [lease], TTL_MS)])

    def reclaim(self, lease, now):
        return next(iter(grants.reclaim(self.session, [lease], TTL_MS)), None)

    def reclaim_unlocked(self, lease, now):
        return next(iter(grants.reclaim_unlocked(self.session, [lease], TTL_MS)), None)

    write, rewrite, seal, advance = Model.write, Model.rewrite, Model.seal, Model.advance


def read_rows(store, name):
    return (
        store.leases.get(name) or oracle.empty_lease_row(name),
        store.sink.get(name) or oracle.empty_sink_row(name),
    )


def decide(decision, row, sink, lease, now):
    """Return the rows after a decision, which equal the old ones after a refusal."""
    if decision == "release":
        return rules.release(row, lease), sink
    if decision == "complete":
        return rules.complete(row, lease, "result", now) or row, sink
    if decision == "reclaim":
        return rules.reclaim(row, lease, now, TTL_MS) or row, sink
    if decision == "revoke":
        return rules.revoke(row, sink) if row.result is None else (row, sink)
    if decision != "write_and_complete":
        return rules.grant(row, sink, lease.owner, now, TTL_MS, floor=0) or (row, sink)
    try:
        return rules.write_and_complete(row, sink, lease, lease.epoch, now)
    except LeaseLost:
        return row, sink


@slow
class OracleTest(QueueTestCase):
    def setUp(self):
        super().setUp()
        self.frozen = str(START_MS)  # for a server's clock
        self.clock.time_ns = lambda: START_MS * 10**6 + self.clock.offset_ns
        add()  # creates the queue
        self.database = Database(self.session())

    @property
    def now(self):
        return self.clock.time_ns() // 10**6

    def choose_lease(self, name):
        """Return the name's latest lease, or one that differs from it in its owner or epoch."""
        row, _ = self.model.rows(name)
        owner = self.random.choice([row.owner or "A"] * 4 + ["A", "B"])
        return Lease(name, owner, max(1, row.epoch + self.random.choice((0, 0, 0, 0, -1, 1))), 0)

    def call(self, call, lease):
        outcome = getattr(self.database, call)(lease, self.now)
        self.assertEqual(outcome, getattr(self.model, call)(lease, self.now), (call, lease))
        return outcome

    def assert_rows_agree(self, names):
        actual = [read_rows(self.database, name) for name in names]
        self.assertEqual(actual, [*map(self.model.rows, names)])

    def test_random_operations(self):
        for seed in range(SEEDS):
            self.random, self.model = random.Random(seed), Model()
            names = [f"{seed}/a", f"{seed}/b"]
            with self.subTest(seed=seed):
                for _ in range(STEPS):
                    self.clock.offset_ns += self.random.choice((-1, 0, 1, 1, 2)) * 10**6
                    leases = [*map(self.choose_lease, names)]
                    if self.random.random() < 0.6:
                        self.call(self.random.choice(("claim", *CALLS)), leases[0])
                    else:
                        self.check_decision(self.random.choice(DECISIONS), leases)
                    self.assert_rows_agree(names)

    def test_each_call_between_a_decision_and_its_statements(self):
        starts = [(), ("claim",), *(("claim", each) for each in ("rewrite", "seal", "release"))]
        cases = itertools.product(starts, DECISIONS, CALLS, (0, 1), (0, 1))
        for number, (start, decision, call, is_expired, is_batch) in enumerate(cases):
            if is_batch and (not self.database.session.backend.is_server or is_expired):
                continue  # only a server has other statements for a batch
            self.model, names = Model(), [f"{number}/a", f"{number}/b"][: 1 + is_batch]
            leases = [Lease(name, "A", 1, 0) for name in names]
            with self.subTest(start=start, decision=decision, call=call, number=number):
                for step, lease in itertools.product(start, leases):
                    self.call(step, lease)
                self.clock.offset_ns += (1 + is_expired) * 10**6
                self.check_decision(decision, leases, call)
                self.assert_rows_agree(names)

    def test_claim_after_a_conflict_returns_the_stored_deadline(self):
        def conflict_once(*arguments):
            patch.stop()
            self.clock.sleep(1)
            raise TransactionConflict

        patch = mock.patch.object(statements, "seal_and_save", conflict_once)
        patch.start()
        lease = self.database.claim(Lease("name", "A", 0, 0), self.now)
        self.assertEqual(lease, self.database.leases.get("name")[:4])

    def test_last_epoch_is_revoked_with_itself(self):
        self.database.sink.seal("name", LARGEST - 1)
        self.database.claim(Lease("name", "A", 0, 0), self.now)
        cancel("name")
        row, sink = read_rows(self.database, "name")
        self.assertEqual((row[1:4], sink.fence), (("leases cancel", LARGEST, 0), LARGEST))

    def test_hold_whose_sink_row_was_deleted_records_the_default_result(self):
        with hold("name", once=True):
            self.execute("DELETE FROM sink")
        self.assertEqual(self.database.leases.get("name").result, "done")

    def test_forget_clears_only_the_results_of_its_names(self):
        names = "done", "other", "cancelled", "running again"
        for name in names:
            lease = self.database.claim(Lease(name, "A", 0, 0), self.now)
            self.database.write(lease, self.now)
            if name != "cancelled":
                self.database.complete_hold(lease, self.now)
        forget("running again")
        add("cancelled", "running again")
        cancel("cancelled")
        before = [read_rows(self.database, name) for name in names]
        self.assertEqual([sink.value for _, sink in before], ["value"] * 3 + [None])
        forget("done", "cancelled")
        self.assertRaises(ValueError, forget, "running again")
        before[0] = ("done", "", 1, 0, None), ("done", 1, 0, 0, None)
        self.assertEqual([read_rows(self.database, name) for name in names], before)
        self.assertEqual(self.jobs("name"), [("running again",)])

    def check_decision(self, decision, leases, call=None):
        """Decide, let `call` come in between, and save. The result must be that of some order."""
        leases = leases[:1] if decision == "seal_and_grant" else leases
        now, names = self.now, [lease.resource for lease in leases]
        before = [*map(self.model.rows, names)]
        after = [
            decide(decision, *rows, each, now) for rows, each in zip(before, leases, strict=True)
        ]
        decided_first = self.model.copy()
        for lease in leases:
            getattr(decided_first, decision)(lease, now)
        self.assertEqual(after, [*map(decided_first.rows, names)], decision)

        orders = [decided_first]
        if call:
            if "renew" in call:  # by a worker whose clock is behind, so before the expiry
                self.clock.offset_ns -= 10**6 * (self.model.rows(names[0])[0].deadline <= now)
            if self.call(call, leases[0]) != getattr(decided_first, call)(leases[0], self.now):
                orders.clear()
        if not self.save(decision, before, after):
            self.assertNotEqual(
                [*map(self.model.rows, names)], before, "a conflict without a change"
            )
            return
        for lease in leases:
            getattr(self.model, decision)(lease, now)
        actual = [read_rows(self.database, name) for name in names]
        self.model = next((m for m in orders if [*map(m.rows, names)] == actual), self.model)

    def save(self, decision, before, after):
        """Return False after a conflict."""
        (old_leases, old_sinks), (new_leases, new_sinks) = (
            zip(*before, strict=True),
            zip(*after, strict=True),
        )
        leases = [*zip(old_leases, new_leases, strict=True)]
        sinks = [*zip(old_sinks, new_sinks, strict=True)]
        with suppress(TransactionConflict):
            with self.database.session.transaction() as transaction:
                if decision == "seal_and_grant" and before != after:
                    statements.seal_and_save(transaction, *leases[0], new_sinks[0])
                else:
                    statements.save(transaction, leases, sinks, statements.SWAP_JOB_LEASE)
            return True
        return False
