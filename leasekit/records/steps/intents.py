"""Keep work that has an open intent from publishing, and a hold from completing.

The queue's own transitions keep a job from completing.
"""

from leasekit.backends.base import Parameters, Query, Row, Session
from leasekit.errors import EffectUnknown
from leasekit.records.events.model import NewEvent
from leasekit.records.events.recorder import recorder_for
from leasekit.records.jobs import sql
from leasekit.records.leases import rules, statements
from leases import Lease, LeaseRow


def has_effect_table(session: Session) -> bool:
    """Return whether the database can have intents. A hold creates the table only for an effect."""
    return bool(session.read((sql.HAS_EFFECT_TABLE, {})).results[0])


def list_open_intents(session: Session, name: str) -> list[Row]:
    """Return the name, step, key and attempt of each intent that keeps `name` from finishing."""
    return session.read((sql.LIST_OPEN_INTENTS_OF_NAME, {"name": name})).results[0]


def raise_if_intent_is_open(session: Session, name: str) -> None:
    """Raise EffectUnknown if an intent keeps `name` from finishing."""
    if intents := list_open_intents(session, name):
        raise EffectUnknown(*intents[0])


def complete_hold(session: Session, lease: Lease, result: str, *, event: NewEvent) -> bool:
    """Like `Leases.complete`, but record `event`, or raise EffectUnknown for an open intent.

    All happens in one transaction, because a thread or process that outlives the block can still
    commit an intent.
    """
    recorder = recorder_for(session)
    parameters: Parameters = {"name": lease.resource}
    queries: list[Query] = [(sql.LOCK_LEASE, parameters)]
    if has_effect_table(session):
        queries.append((sql.LIST_OPEN_INTENTS_OF_NAME, parameters))
    with session.transaction(*queries) as transaction:
        leases, intents = (*transaction.results, [])[:2]
        row = LeaseRow(lease.resource, *leases[0]) if leases else None
        if row is None or not rules.is_same_grant(row, lease):
            return False
        if row.result is not None:  # the reply to an earlier commit was lost
            return row.result == result
        if intents:
            raise EffectUnknown(*intents[0])
        if not (completed := rules.complete(row, lease, result, transaction.now)):
            return False
        statements.save(transaction, [(row, completed)])
        recorder.add(transaction, [event])
    return True
