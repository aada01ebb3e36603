"""The table in the saver's database that says whose turn it is on each thread.

Each statement runs in a transaction that the thread's lease has fenced, except for a first look.
"""

import base64
from collections.abc import Mapping
from typing import Any, Final, Literal, NamedTuple

from leasekit.backends.base import Parameters
from leasekit.records.jobs.operations import OperationScope
from leasekit.sql.adapters.base import Adapter
from leasekit.sql.statements import create_on_postgres

DDL: Final = """\
CREATE TABLE IF NOT EXISTS leases_turn (
    thread_id TEXT NOT NULL PRIMARY KEY,
    installation TEXT NOT NULL,
    name TEXT NOT NULL,
    generation TEXT NOT NULL,
    epoch BIGINT NOT NULL,
    began_at BIGINT NOT NULL,
    checkpoint_id TEXT NOT NULL,
    state TEXT NOT NULL,
    steps TEXT NOT NULL,
    has_started INTEGER NOT NULL,
    answers TEXT NOT NULL
)"""
CREATE: Final = {"sqlite": DDL, "postgresql": create_on_postgres(leases_turn=DDL)}
GET: Final = """
SELECT installation, name, generation, epoch, began_at, checkpoint_id, state, steps, has_started,
    answers
FROM leases_turn WHERE thread_id = {thread_id}
"""
SAVE: Final = """
INSERT INTO leases_turn VALUES (
    {thread_id}, {installation}, {name}, {generation}, {epoch}, {began_at}, {checkpoint_id},
    {state}, {steps}, {has_started}, {answers}
)
ON CONFLICT (thread_id) DO UPDATE SET installation = excluded.installation, name = excluded.name,
    generation = excluded.generation, epoch = excluded.epoch, began_at = excluded.began_at,
    checkpoint_id = excluded.checkpoint_id, state = excluded.state, steps = excluded.steps,
    has_started = excluded.has_started, answers = excluded.answers
"""
_WHILE_OWNED: Final = """
WHERE thread_id = {thread_id} AND installation = {installation} AND name = {name}
AND epoch = {epoch} RETURNING 1
"""
SET_STATE: Final = f"UPDATE leases_turn SET state = {{state}}, steps = {{steps}} {_WHILE_OWNED}"
ADVANCE: Final = f"""
UPDATE leases_turn SET has_started = has_started | {{has_input}}, answers = {{answers}}
{_WHILE_OWNED}"""

# The owner has yet to run the graph, or has left its block; it has begun a run; or an earlier job
# has ended in a run, so that nothing shows what the unfinished tasks have done.
State = Literal["stopped", "running", "abandoned"]


class TurnRow(NamedTuple):
    """A thread's latest turn."""

    owner: OperationScope
    epoch: int  # of its latest attempt to enter the block
    began_at: int  # Unix time in milliseconds
    checkpoint_id: str  # the thread's latest at that time; empty if it had none
    state: State
    steps: str  # see `leasekit.agents.replay.turn_steps`
    has_started: int = 0  # 1 once the thread has the turn's input
    answers: str = ""  # see `TurnWrites`

    def to_parameters(self, thread_id: str) -> Parameters:
        """Return the parameters of the statements."""
        fields = self._asdict()
        return {**fields.pop("owner")._asdict(), **fields, "thread_id": thread_id}


async def read(adapter: Adapter, thread_id: str) -> TurnRow | None:
    """Return a thread's latest turn, if it has had one."""
    rows = await adapter.execute(GET, {"thread_id": thread_id})
    for installation, name, generation, *others in rows:
        return TurnRow(OperationScope(installation, name, generation), *others)
    return None


def encode(serde: Any, values: Mapping[str, Any]) -> str:
    """Return the text of `steps` or `answers`. The saver's serializer can encrypt it."""
    if not values:
        return ""
    kind, data = serde.dumps_typed(values)
    return f"{kind} {base64.b64encode(data).decode()}"


def decode(serde: Any, text: str) -> dict[str, Any]:
    """Undo `encode`."""
    kind, _, data = text.rpartition(" ")
    return dict(serde.loads_typed((kind, base64.b64decode(data)))) if text else {}
