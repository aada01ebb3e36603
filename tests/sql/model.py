"""Explore every interleaving of three holders of one name, and record what can happen.

The holders run the real protocol; see `tests.sql.model_holder`. This module models the two
databases. A holder can be paused for any time before each of its calls. Between any two calls, the
next holder can take over, and the lease can be cancelled or its database replaced.

The application's database behaves like PostgreSQL. A row that a transaction writes stays locked
until it ends. At REPEATABLE READ, a write fails if another transaction has committed a write to the
same row since the snapshot. If the leases are in the same database, so does a lock on the lease's
row. SERIALIZABLE only adds failures, and a holder can already roll back at any time.

Three reductions keep the search small, and lose no behavior:

- The holders are identical, so they acquire the lease in the order A, B, C.
- A lease expires just before a call that reads its deadline. Nothing could observe it earlier.
- A holder crashes only inside a transaction. Elsewhere, a crash is the same as an endless pause.

Not modelled: the renewal thread (`fence` itself claims an expired lease again), several threads of
one holder, savepoints, the additional check for queue jobs, `forget` and `prune`.
"""

from collections.abc import Hashable, Iterator
from enum import Enum
from typing import Final, NamedTuple

from leasekit.records.leases.rules import CANCEL_OWNER
from leases import Lease, LeaseRow
from tests.sql.model_holder import (
    ENDED,
    EXPIRED,
    NAME,
    SERIALIZATION_FAILURE,
    UNEXPIRED,
    Defect,
    HolderProgram,
    HolderReplayer,
    Position,
)
from tests.support.search import search_states

HOLDERS: Final = "ABC"  # a holder's token is its index plus one
NEW_ROW_TOKEN: Final = 0
FENCE_ROW: Final = "fence row"  # the other rows are named by their operation IDs
NO_ROWS: Final[frozenset[str]] = frozenset()


class Violation(Enum):
    """Something that the protocol should prevent."""

    OUT_OF_ORDER = "a holder commits after one that acquired the lease later"
    INTERLEAVED = "a holder commits both before and after another one"
    STALE_ADMITTED = "a fence that started after a takeover or cancel is admitted"
    STALE_SNAPSHOT = "an admitted transaction cannot see an earlier fenced commit"
    STEP_REPEATED = "the step is committed twice"
    STEP_LOST = "the step is skipped although it was never committed"
    RIGHTFUL_REJECTED = "the latest holder is rejected although it had no rival"
    LOCK_LEAKED = "a rejected transaction stays open"


class Witness(Enum):
    """Something that must be reachable, or else the search proves little."""

    ALL_COMMIT = "all three holders commit"
    LAST_PERFORMS_STEP = "the third holder commits the step"
    STEP_SKIPPED = "record_once returns False"
    REJECTED = "a holder is rejected"
    BLOCKED = "a holder waits for a lock"
    COMMIT_AFTER_LOSS = "a transaction that has passed fence commits after a takeover or cancel"
    ADMITTED_AFTER_RECLAIM = "a holder is admitted after its epoch rose"
    ADMITTED_AFTER_ROLLBACK = "a holder is admitted after its first transaction rolled back"
    CONFIRMED_INSIDE = "a transaction confirms the lease without a second connection"
    SERIALIZATION_FAILURE = "a statement has a serialization failure"
    RECLAIM_DEFEATED = "a lease changes between the read and the write that would claim it again"
    SUCCESSOR_DISPLACED = "a stale holder's claim ends the expired lease of the latest holder"


class ModelSettings(NamedTuple):
    """The bounds of one search."""

    program: HolderProgram = HolderProgram()
    is_repeatable_read: bool = False
    expiries: int = 0  # in addition to the one before each takeover
    cancels: int = 0
    can_restore: bool = False  # to any earlier lease row, with the same installation ID
    can_recreate: bool = False  # with no lease row, and a new installation ID
    shares_owner: bool = False  # as if the holders had the same host name and process ID


class _LeaseDatabase(NamedTuple):
    expiries_left: int
    cancels_left: int
    row: LeaseRow | None = None
    installation: str = "original"
    backups: frozenset[LeaseRow | None] = frozenset()
    is_replaced: bool = False
    rightful: int | None = None  # the latest holder, until its lease is cancelled or otherwise lost


class _OpenTransaction(NamedTuple):
    token: int  # in its snapshot, or written by it
    locked: frozenset[str] = NO_ROWS
    written: frozenset[str] = NO_ROWS
    missed: frozenset[str] | None = None  # rows written by the commits since its snapshot, if any
    is_late: bool = False  # whether the holder had already lost its lease when `fence` started
    lease_row: LeaseRow | None = None  # in its snapshot, if the leases are in the same database


class _ApplicationDatabase(NamedTuple):
    token: int = NEW_ROW_TOKEN
    operations: frozenset[str] = NO_ROWS
    has_step: bool = False
    committers: tuple[int, ...] = ()  # in the order of their first commits


class _ModelState(NamedTuple):
    leases: _LeaseDatabase
    application: _ApplicationDatabase = _ApplicationDatabase()
    positions: tuple[Position, ...] = ()  # of the holders that have acquired the lease
    transactions: tuple[_OpenTransaction | None, ...] = (None,) * len(HOLDERS)


class Exploration(NamedTuple):
    """The number of states, and a shortest schedule for each thing that can happen."""

    states: int
    violations: dict[Violation, str]
    witnesses: dict[Witness, str]


def explore(settings: ModelSettings, *, until: Violation | None = None) -> Exploration:
    """Search all states breadth first, or stop at the first example of `until`."""
    return _ModelSearch(settings).run(until)


_Event = tuple[object, ...]  # the words of one entry in a schedule
_Moves = Iterator[tuple[_Event, _ModelState]]


class _ModelSearch:
    def __init__(self, settings: ModelSettings) -> None:
        self._settings = settings
        self._defect = settings.program.defect
        self._starts: dict[tuple[int, Lease], Position] = {}
        self._observed: list[Violation | Witness] = []  # during the move that is being computed

    def run(self, until: Violation | None) -> Exploration:
        initial = _ModelState(_LeaseDatabase(self._settings.expiries, self._settings.cancels))
        states, traces = search_states(initial, self._moves, self._observed, until)
        schedules = {key: _format_schedule(events) for key, events in traces.items()}
        return Exploration(
            len(states),
            {key: text for key, text in schedules.items() if isinstance(key, Violation)},
            {key: text for key, text in schedules.items() if isinstance(key, Witness)},
        )

    def _moves(self, state: _ModelState) -> _Moves:
        for holder, position in enumerate(state.positions):
            if call := position.call:
                yield from getattr(self, f"_{call.kind}")(state, holder, call.argument)
            if state.transactions[holder]:
                positions = _with_item(state.positions, holder, ENDED)
                transactions = _with_item(state.transactions, holder, None)
                crashed = _ModelState(state.leases, state.application, positions, transactions)
                yield (HOLDERS[holder], "crashes"), crashed
        yield from self._take_over(state)
        yield from self._cancel(state)
        yield from self._replace_lease_database(state)

    def _respond(self, state: _ModelState, holder: int, response: Hashable = None) -> _ModelState:
        """Run a holder up to its next call, and check what the protocol decided."""
        position, outcomes = state.positions[holder].respond(response)
        transaction = state.transactions[holder]
        if "admitted" in outcomes:
            self._observe(Violation.STALE_ADMITTED, transaction.is_late)
            self._observe(Violation.STALE_SNAPSHOT, transaction.missed is not None)
            self._observe(Witness.ADMITTED_AFTER_RECLAIM, "epoch rose" in outcomes)
            if holder not in state.application.committers:
                self._observe(Witness.ADMITTED_AFTER_ROLLBACK, "fenced before" in outcomes)
        if "rejected" in outcomes:
            self._observe(Witness.REJECTED)
            self._observe(Violation.RIGHTFUL_REJECTED, state.leases.rightful == holder)
            self._observe(Violation.LOCK_LEAKED, transaction is not None)
        if "skipped" in outcomes:
            self._observe(Witness.STEP_SKIPPED)
            self._observe(Violation.STEP_LOST, not state.application.has_step)
        positions = _with_item(state.positions, holder, position)
        return _ModelState(state.leases, state.application, positions, state.transactions)

    def _observe(self, observation: Violation | Witness, condition: bool = True) -> None:
        if condition:
            self._observed.append(observation)

    # ---- What can happen to the lease

    def _take_over(self, state: _ModelState) -> _Moves:
        holder = len(state.positions)
        if holder == len(HOLDERS):
            return
        owner = "shared" if self._settings.shares_owner else HOLDERS[holder]
        leases, lease = self._grant(state.leases, owner, UNEXPIRED, rightful=holder)
        if (holder, lease) not in self._starts:
            replayer = HolderReplayer(self._settings.program, holder + 1, lease)
            self._starts[holder, lease] = replayer.start
        positions = *state.positions, self._starts[holder, lease]
        event = HOLDERS[holder], "acquires epoch", lease.epoch
        yield event, _ModelState(leases, state.application, positions, state.transactions)

    def _cancel(self, state: _ModelState) -> _Moves:
        if state.leases.cancels_left and state.leases.row:
            leases, _ = self._grant(state.leases, CANCEL_OWNER, EXPIRED, rightful=None)
            leases = leases._replace(cancels_left=leases.cancels_left - 1)
            yield ("cancel",), _with_leases(state, leases)

    def _replace_lease_database(self, state: _ModelState) -> _Moves:
        leases = state.leases
        if leases.is_replaced or not leases.row:
            return
        if self._settings.can_restore or self._settings.can_recreate:
            replaced = leases._replace(backups=frozenset(), is_replaced=True, rightful=None)
            for row in sorted(leases.backups, key=lambda row: row.epoch if row else 0):
                event = "restore to", *((row.owner, "at epoch", row.epoch) if row else ["no lease"])
                yield event, _with_leases(state, replaced._replace(row=row))
            if self._settings.can_recreate:
                recreated = replaced._replace(row=None, installation="recreated")
                yield ("recreate",), _with_leases(state, recreated)

    def _grant(
        self, leases: _LeaseDatabase, owner: str, deadline: int, *, rightful: int | None
    ) -> tuple[_LeaseDatabase, Lease]:
        lease = Lease(NAME, owner, leases.row.epoch + 1 if leases.row else 1, deadline)
        backups = leases.backups
        if self._settings.can_restore and not leases.is_replaced:
            backups |= {leases.row and leases.row._replace(deadline=UNEXPIRED)}
        row = LeaseRow(*lease, result=None)
        return leases._replace(row=row, backups=backups, rightful=rightful), lease

    def _with_optional_expiry(self, state: _ModelState) -> Iterator[tuple[str, _ModelState]]:
        yield "", state
        leases = state.leases
        if leases.expiries_left and leases.row and leases.row.deadline != EXPIRED:
            row = leases.row._replace(deadline=EXPIRED)
            leases = leases._replace(row=row, expiries_left=leases.expiries_left - 1)
            yield "the lease expires;", _with_leases(state, leases)

    # ---- Calls to the lease database. Each method is named after a `DatabaseCall.kind`.

    def _get(self, state: _ModelState, holder: int, _: None) -> _Moves:
        for expiry, current in self._with_optional_expiry(state):
            event = expiry, HOLDERS[holder], "reads the lease"
            yield event, self._respond(current, holder, current.leases.row)

    def _swap(self, state: _ModelState, holder: int, rows: tuple[LeaseRow, LeaseRow]) -> _Moves:
        old, new = rows
        for expiry, current in self._with_optional_expiry(state):
            if current.leases.row != old:
                self._observe(Witness.RECLAIM_DEFEATED)
                yield (expiry, HOLDERS[holder], "fails to claim"), self._respond(current, holder)
                continue
            rightful = current.leases.rightful
            if rightful not in (holder, None):
                self._observe(Witness.SUCCESSOR_DISPLACED)
                rightful = None
            leases, lease = self._grant(current.leases, new.owner, UNEXPIRED, rightful=rightful)
            assert lease.epoch == new.epoch
            successor = self._respond(_with_leases(current, leases), holder, True)
            yield (expiry, HOLDERS[holder], "claims epoch", lease.epoch), successor

    def _read_installation(self, state: _ModelState, holder: int, _: None) -> _Moves:
        event = HOLDERS[holder], "reads the installation ID"
        yield event, self._respond(state, holder, state.leases.installation)

    # ---- Calls to the application's database

    def _lock(self, state: _ModelState, holder: int, _: None) -> _Moves:
        transaction = state.transactions[holder]
        if transaction is None:
            transaction = _OpenTransaction(state.application.token)
            if self._settings.is_repeatable_read:  # the snapshot precedes any wait for the lock
                if self._settings.program.has_one_database:
                    transaction = transaction._replace(lease_row=state.leases.row)
                event = HOLDERS[holder], "takes a snapshot"
                yield event, _with_transaction(state, holder, transaction)
        locked = NO_ROWS if self._defect is Defect.NO_LOCK else frozenset([FENCE_ROW])
        written = NO_ROWS if self._defect is Defect.ADVISORY_LOCK else locked
        token = NEW_ROW_TOKEN if self._defect is Defect.NO_TOKEN_CHECK else transaction.token
        is_late = state.leases.rightful != holder
        transaction = transaction._replace(locked=locked, written=written, is_late=is_late)
        action = "locks" if locked else "reads the token"
        yield from self._run_statement(state, holder, action, transaction, token)

    def _confirm_inside(self, state: _ModelState, holder: int, grant: tuple[str, int]) -> _Moves:
        transaction, row = state.transactions[holder], state.leases.row
        is_current = not self._settings.is_repeatable_read or transaction.lease_row == row
        if self._defect is Defect.TRUSTED_SNAPSHOT:
            row, is_current = transaction.lease_row, True
        state = _with_transaction(state, holder, transaction._replace(lease_row=None))
        # The lease may have expired or have been renewed, or the role may lack a privilege.
        yield (HOLDERS[holder], "cannot confirm inside"), self._respond(state, holder)
        if is_current and row and (row.owner, row.epoch, row.deadline) == (*grant, UNEXPIRED):
            self._observe(Witness.CONFIRMED_INSIDE)
            successor = self._respond(state, holder, state.leases.installation)
            yield (HOLDERS[holder], "confirms inside"), successor

    def _set_token(self, state: _ModelState, holder: int, token: int) -> _Moves:
        transaction = _with_write(state.transactions[holder], FENCE_ROW, token)
        yield from self._run_statement(state, holder, "sets its token", transaction, None)

    def _insert(self, state: _ModelState, holder: int, operation: str) -> _Moves:
        transaction = state.transactions[holder]
        is_new = operation not in state.application.operations - (transaction.missed or NO_ROWS)
        if is_new:
            transaction = _with_write(transaction, operation, transaction.token)
        action = "records the step" if is_new else "finds the step recorded"
        yield from self._run_statement(state, holder, action, transaction, is_new)

    def _run_statement(
        self,
        state: _ModelState,
        holder: int,
        action: str,
        result: _OpenTransaction,
        response: Hashable,
    ) -> _Moves:
        """Replace the holder's transaction with `result`, unless another one conflicts with it."""
        for other, transaction in enumerate(state.transactions):
            if transaction and other != holder and transaction.locked & result.locked:
                self._observe(Witness.BLOCKED)
                yield (HOLDERS[holder], "waits"), state
                return
        if result.missed and result.missed & result.written:
            self._observe(Witness.SERIALIZATION_FAILURE)
            action, response = "has a serialization failure", SERIALIZATION_FAILURE
        else:
            state = _with_transaction(state, holder, result)
        yield (HOLDERS[holder], action), self._respond(state, holder, response)

    def _abort(self, state: _ModelState, holder: int, _: object) -> _Moves:
        state = _with_transaction(state, holder, None)
        yield (HOLDERS[holder], "rolls back"), self._respond(state, holder)

    def _finish(self, state: _ModelState, holder: int, has_written: bool) -> _Moves:
        yield from self._abort(state, holder, None)
        transaction, application = state.transactions[holder], state.application
        self._check_commit(state, holder, has_written)
        application = _ApplicationDatabase(
            transaction.token if FENCE_ROW in transaction.written else application.token,
            application.operations | transaction.written - {FENCE_ROW},
            application.has_step or has_written,
            tuple(dict.fromkeys([*application.committers, holder])),
        )
        transactions = _with_item(state.transactions, holder, None)
        if self._settings.is_repeatable_read:
            transactions = tuple(
                other and other._replace(missed=transaction.written | (other.missed or NO_ROWS))
                for other in transactions
            )
        state = _ModelState(state.leases, application, state.positions, transactions)
        event = HOLDERS[holder], "commits the step" if has_written else "commits"
        yield event, self._respond(state, holder)

    def _check_commit(self, state: _ModelState, holder: int, has_written: bool) -> None:
        committers, has_step = state.application.committers, state.application.has_step
        self._observe(Violation.OUT_OF_ORDER, holder < max(committers, default=0))
        self._observe(Violation.INTERLEAVED, holder in committers[:-1])
        self._observe(Violation.STEP_REPEATED, has_written and has_step)
        self._observe(Witness.COMMIT_AFTER_LOSS, state.leases.rightful != holder)
        self._observe(Witness.ALL_COMMIT, len({holder, *committers}) == len(HOLDERS))
        self._observe(Witness.LAST_PERFORMS_STEP, has_written and holder == len(HOLDERS) - 1)


def _with_item(items: tuple, index: int, item: object) -> tuple:
    return (*items[:index], item, *items[index + 1 :])


def _with_leases(state: _ModelState, leases: _LeaseDatabase) -> _ModelState:
    return _ModelState(leases, state.application, state.positions, state.transactions)


def _with_transaction(
    state: _ModelState, holder: int, transaction: _OpenTransaction | None
) -> _ModelState:
    transactions = _with_item(state.transactions, holder, transaction)
    return _ModelState(state.leases, state.application, state.positions, transactions)


def _with_write(transaction: _OpenTransaction, row: str, token: int) -> _OpenTransaction:
    return transaction._replace(
        token=token, locked=transaction.locked | {row}, written=transaction.written | {row}
    )


def _format_schedule(events: list[_Event]) -> str:
    return "; ".join(" ".join(map(str, event)).strip() for event in events)
