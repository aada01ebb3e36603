"""Keep work that has an open intent from publishing, and a hold from completing.

The queue's own transitions keep a job from completing.
"""

from leasekit.backends.base import Row, Session, Transaction
from leasekit.backends.retry import transact
from leasekit.errors import EffectUnknown
from leasekit.records.events.model import NewEvent
from leasekit.records.events.recorder import recorder_for
from leasekit.records.jobs import sql
from leasekit.records.leases import grants, rules, statements
from leasekit.records.steps import sql as step_sql
from leases import Lease, SinkRow


def has_effect_table(session: Session) -> bool:
    """Return whether the database can have intents. A hold creates the table only for an effect."""
    return bool(session.read((step_sql.HAS_EFFECT_TABLE, {})).results[0])


def list_open_intents(session: Session, name: str) -> list[Row]:
    """Return the name, step, key and attempt of each intent that keeps `name` from finishing."""
    return session.read((sql.LIST_OPEN_INTENTS_OF_NAME, {"name": name})).results[0]


def raise_if_intent_is_open(session: Session, name: str) -> None:
    """Raise EffectUnknown if an intent keeps `name` from finishing."""
    if intents := list_open_intents(session, name):
        raise EffectUnknown(*intents[0])


def complete_hold(session: Session, lease: Lease, initial_epoch: int, *, event: NewEvent) -> bool:
    """Store a hold's value, complete it and record `event`. Return False unless it is still held.

    Raise LeaseLost if the sink has fenced it off, or EffectUnknown for an open intent. All happens
    in one transaction, because a thread or process that outlives the block can still commit one.
    """
    recorder, name = recorder_for(session), lease.resource
    templates = [grants.LOCK_SINK, step_sql.LOCK_LEASE]
    if has_effect_table(session):
        templates.append(sql.LIST_OPEN_INTENTS_OF_NAME)

    def apply(transaction: Transaction) -> bool:
        sinks, leases, intents = (*transaction.results, [])[:3]
        sink = SinkRow(name, *sinks[0]) if sinks else SinkRow(name, 0, 0, 0, None)
        row, result = grants.parse_lease(name, leases), rules.result_of(sink, initial_epoch)
        if sink.fence > lease.epoch:
            raise rules.loss_error(lease, row)
        if not rules.is_same_grant(row, lease):
            return False
        if row.result is not None:  # the reply to an earlier commit was lost
            return row.result == result
        if intents:
            raise EffectUnknown(*intents[0])
        if not (completed := rules.complete(row, lease, result, transaction.now)):
            return False
        written = rules.write(sink, lease.epoch, result)
        statements.save(transaction, [(row, completed)], [(sink, written)])
        recorder.add(transaction, [event])
        return True

    return transact(session, [(template, {"name": name}) for template in templates], apply)
