"""Execute the model checker's calls on a real store, and cache the results by row and call."""

from __future__ import annotations

from functools import partial
from typing import Any, NamedTuple

from experiment.adapters.stores import load_store, read_document
from experiment.checker.state import CLOCK, Event, Program, WorkerVariables, run_step
from experiment.checker.symmetry import name_permutations, rename_workers
from leases import SinkRow
from run_experiment import (
    RESOURCE,
    UNFENCED_STRATEGIES,
    Document,
    ExperimentError,
    StoreProxy,
    UnfencedSink,
    call_store,
    store_document,
)


class Snapshot(NamedTuple):
    """What a store holds of the resource: its row, and the document beside it."""

    row: Any
    document: str | None = None


class OpaqueRow(NamedTuple):
    """Stands for a row that can't be read: it is known by the calls that led to it."""

    path: tuple[Call, ...] = ()
    result: None = None
    value: None = None


Snapshots = dict[str, Snapshot]  # by "leases" and "sink"

RESTORE_CASES = ("lease", "sink", "both")  # what is put back
RESTORE_STRATEGIES = ("fenced", "sealed")  # and under which strategies


class Row(NamedTuple):
    """A row of the tables: a strategy, and what of it is put back, with reconcile or without."""

    strategy: str
    case: str = ""
    mended: bool = False
    workers: int = 2
    store: str = ""
    without: str = ""  # the calls that the store doesn't have, and the search can do without

    @property
    def title(self) -> str:
        """Return the row's name in printed output, such as "fenced, sink restored"."""
        if not self.case:
            return self.strategy
        restored = "lease table" if self.case == "lease" else self.case
        return f"{self.strategy}, {restored} restored{' and reconciled' if self.mended else ''}"

    @property
    def way(self) -> str:
        """Return the row's way in the archive."""
        if not self.case:
            return f"guarantees.{self.strategy}"
        return f"restores.{self.strategy}.{self.case}{'_reconciled' * self.mended}"


class Call(NamedTuple):
    """A call that can be compared with others and made again."""

    store: str
    name: str
    arguments: tuple[tuple[str, Any], ...]


class ReadableUnfencedSink(UnfencedSink):
    """The sink that takes everything, with its rows to be read."""

    def get(self, resource: str) -> SinkRow | None:
        """Return what was stored; there is no fence."""
        read = "SELECT resource, 0, epoch, 0, value FROM sink WHERE resource = ?"
        row = self.connection.execute(read, (resource,)).fetchone()
        return row and SinkRow._make(row)


class World:
    """The real stores: each distinct call on each distinct row is made once, and remembered.

    A call is one transaction and depends on nothing but its arguments and its row. A row is never
    written: it is reached, on a resource of its own, by the calls that led to it.
    """

    def __init__(self, row: Row, leases: str, sink: str) -> None:
        self.namings = name_permutations(row.workers)
        store, strategy = load_store(row.store), row.strategy
        fenced = strategy not in UNFENCED_STRATEGIES  # otherwise the sink is none of the store's
        opened = store.FencedSink(sink) if fenced else ReadableUnfencedSink(":memory:")
        self.stores: dict[str, Any] = {"leases": store.LeaseTable(leases), "sink": opened}
        self.reader = None
        if strategy == "guarded":  # the document is read as it is written: under a lease
            self.reader = self.stores["leases"].claim("reader", "reader", now=0, ttl=1)
            self.run_beside(store_document("")[0])
        self.unread = ["leases"] * ("leases.get" in row.without)
        self.unread += ["sink"] * (fenced and "sink.get" in row.without)
        self.start = {store: self.read(store, "nothing", ()) for store in self.stores}
        self.paths: dict[Any, list[Call]] = {(*start,): [] for start in self.start.items()}
        self.ready: dict[tuple[str, Snapshot], str] = {}  # a resource that has this row just now
        self.known: dict[tuple[Snapshot, Call], tuple[Any, Snapshot]] = {}

    def close(self) -> None:
        """Close the stores."""
        for store in self.stores.values():
            store.close()

    def run_beside(self, sql: str) -> list[Any]:
        """Run a statement beside the lease table; return the rows that it reads."""
        found: list[Any] = []
        block = {"lease": self.reader, "sql": (sql,), "now": 0}
        call_store(self.stores["leases"], "guard", block, found.extend)
        return found

    def read(self, store: str, resource: str, path: tuple[Call, ...]) -> Snapshot:
        """Read a resource's row, and the document that is beside it in the same database."""
        if store in self.unread:
            return Snapshot(OpaqueRow(path))
        row = renamed(self.stores[store].get(resource), resource, RESOURCE)
        if store == "sink" or not self.reader:
            return Snapshot(row)
        found = self.run_beside(read_document(resource))
        return Snapshot(row, found[0][0] if found else None)

    def make(self, half: Snapshot, call: Call) -> tuple[Any, Snapshot]:
        """Return a call's answer on a row, and the row that it leaves.

        It is made under each naming of the workers: that the answers are alike is what the search
        rests on.
        """
        if (half, call) not in self.known:
            found = self.make_once(half, call)
            for names, before, _ in self.namings[1:]:
                other = self.make_once(rename_workers(half, names), rename_workers(call, names))
                if rename_workers(other, before) != found:
                    told = f"the result of {call.name} must not depend on the workers' names"
                    raise ExperimentError(f"{told}: got {found[0]}, then {other[0]}")
        return self.known[half, call]

    def make_once(self, half: Snapshot, call: Call) -> tuple[Any, Snapshot]:
        """Do the same under these names alone."""
        if (half, call) not in self.known:
            resource = self.ready.pop((call.store, half), "")
            path = [] if resource else self.paths[call.store, half]
            resource = resource or f"{RESOURCE} {len(self.known)}"
            for one in (*path, call):
                arguments = renamed(dict(one.arguments), RESOURCE, resource)
                answer = call_store(self.stores[call.store], one.name, arguments)
            before = self.paths[call.store, half]
            left = self.read(call.store, resource, (*before, call))
            self.known[half, call] = renamed(answer, resource, RESOURCE), left
            self.ready[call.store, left] = resource
            self.paths.setdefault((call.store, left), [*before, call])
        return self.known[half, call]

    def alone(
        self, actor: str, halves: Snapshots, tick: int, events: list[Event]
    ) -> list[StoreProxy]:
        """Return a lease table and a sink whose calls are made at once, on halves that change."""

        def make(store: str, name: str, arguments: Document) -> Any:
            """Make a call on the row as it is now."""
            if name == "rows":
                return [halves[store].row] if halves[store].row else []
            call = Call(store, name, tuple(arguments.items()))
            answer, halves[store] = self.make(halves[store], call)
            events.append(Event(tick, actor, name, arguments, answer))
            return answer

        return [StoreProxy(partial(make, store)) for store in halves]

    def live(
        self,
        memory: WorkerVariables,
        program: Program,
        halves: Snapshots,
        tick: int,
        events: list[Event],
    ) -> WorkerVariables:
        """Run a worker alone to its end, at one tick; return what it has in mind then."""
        leases, sink = self.alone(memory.owner, halves, tick, events)
        memory = memory._replace(now=tick)
        for step in program:
            if step != CLOCK:
                memory = run_step(step, memory, leases, sink)
                if not memory.lease:
                    break
        return memory


def renamed(value: Any, old: str, new: str) -> Any:
    """Return a call's arguments or its answer with another resource in them."""
    if isinstance(value, str):
        return value.replace(old, new)
    if isinstance(value, dict):
        return {key: renamed(child, old, new) for key, child in value.items()}
    if hasattr(value, "_replace"):
        return value._replace(resource=new)
    return tuple(renamed(child, old, new) for child in value) if type(value) is tuple else value


def recorded_result(halves: Snapshots) -> str | None:
    """Return the result that is on record."""
    row = halves["leases"].row
    return row.result if row else None


def document_value(halves: Snapshots) -> str | None:
    """Return the document's value, wherever the strategy keeps it."""
    row = halves["sink"].row
    return row.value if row else halves["leases"].document
