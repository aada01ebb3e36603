"""Execute the model checker's calls on a real store, and cache the results by row and call."""

from functools import partial
from typing import Any, NamedTuple

from experiment.adapters.stores import load_store, read_document_sql
from experiment.checker.state import CLOCK, Arguments, Event, Program, WorkerVariables, run_step
from experiment.checker.symmetry import name_permutations, rename_workers
from leases import Lease, SinkRow
from run_experiment import (
    RESOURCE,
    UNFENCED_STRATEGIES,
    ExperimentError,
    JsonObject,
    StoreProxy,
    UnfencedSink,
    call_store,
    write_document_sql,
)

RESTORE_CASES = ("lease", "sink", "both")  # which store is restored from a backup
RESTORE_STRATEGIES = ("fenced", "sealed")  # the strategies that are also checked with a restore


class ModelConfig(NamedTuple):
    """The configuration of one model checker run, which yields one row of the result tables."""

    strategy: str
    case: str = ""  # one of RESTORE_CASES, or "" for normal operation
    reconciled: bool = False  # whether `reconcile` runs after the restore
    workers: int = 2
    store: str = ""  # the argument of `load_store`
    omitted_calls: tuple[str, ...] = ()  # optional calls that the store does not support

    @property
    def title(self) -> str:
        """The name in printed output, such as "fenced, sink restored"."""
        if not self.case:
            return self.strategy
        restored = "lease table" if self.case == "lease" else self.case
        suffix = " and reconciled" if self.reconciled else ""
        return f"{self.strategy}, {restored} restored{suffix}"

    @property
    def path(self) -> str:
        """The location of the run's results in results.json."""
        if not self.case:
            return f"guarantees.{self.strategy}"
        suffix = "_reconciled" if self.reconciled else ""
        return f"restores.{self.strategy}.{self.case}{suffix}"


class Call(NamedTuple):
    """A store call in hashable form."""

    store: str  # "leases" or "sink"
    name: str
    arguments: Arguments


class OpaqueRow(NamedTuple):
    """A row of a store that has no `get`, identified by the calls that produced it."""

    calls: tuple[Call, ...] = ()
    result: None = None
    value: None = None


class Snapshot(NamedTuple):
    """What one store contains for the resource."""

    row: Any  # the store's own row type, an OpaqueRow or None
    document: str | None = None  # the "guarded" strategy keeps it in the lease database


Snapshots = dict[str, Snapshot]  # with the keys "leases" and "sink"


class ReadableUnfencedSink(UnfencedSink):
    """An unfenced sink with the `get` method that snapshots need."""

    def get(self, resource: str) -> SinkRow | None:
        """Return the stored row, with a fence of 0."""
        query = "SELECT resource, 0, epoch, 0, value FROM sink WHERE resource = ?"
        row = self.connection.execute(query, (resource,)).fetchone()
        return SinkRow._make(row) if row else None


class World:
    """The real stores, as a cached function from (snapshot, call) to (response, new snapshot).

    A call is one transaction and depends only on its arguments and its row. Rows are never written
    directly: a snapshot is recreated by replaying the calls that produced it on a new resource.
    """

    def __init__(self, config: ModelConfig, lease_location: str, sink_location: str) -> None:
        self.permutations = name_permutations(config.workers)
        module = load_store(config.store)
        fenced = config.strategy not in UNFENCED_STRATEGIES
        sink = module.FencedSink(sink_location) if fenced else ReadableUnfencedSink(":memory:")
        self.stores = {"leases": module.LeaseTable(lease_location), "sink": sink}

        self.reader_lease: Lease | None = None
        if config.strategy == "guarded":  # reading the document needs `guard`, and so a lease
            self.reader_lease = self.stores["leases"].claim("reader", "reader", now=0, ttl=1)
            create_table, _ = write_document_sql("")
            self.query_lease_database(create_table)

        self.unreadable: set[str] = set()
        if "leases.get" in config.omitted_calls:
            self.unreadable.add("leases")
        if fenced and "sink.get" in config.omitted_calls:
            self.unreadable.add("sink")

        self.initial = {store: self.take_snapshot(store, "nothing", ()) for store in self.stores}
        self.cache: dict[tuple[Snapshot, Call], tuple[object, Snapshot]] = {}
        # For each store and snapshot: the calls that produce it, and a resource now in that state.
        self.calls_to_reach: dict[tuple[str, Snapshot], tuple[Call, ...]] = dict.fromkeys(
            self.initial.items(), ()
        )
        self.reusable_resources: dict[tuple[str, Snapshot], str] = {}

    def close(self) -> None:
        """Close the stores."""
        for store in self.stores.values():
            store.close()

    def query_lease_database(self, sql: str) -> list[tuple[str, ...]]:
        """Run a statement in the lease table's database, and return its rows."""
        rows: list[tuple[str, ...]] = []
        arguments = {"lease": self.reader_lease, "sql": (sql,), "now": 0}
        call_store(self.stores["leases"], "guard", arguments, rows.extend)
        return rows

    def take_snapshot(self, store: str, resource: str, calls: tuple[Call, ...]) -> Snapshot:
        """Read the state in which `calls` have left a resource."""
        if store in self.unreadable:
            return Snapshot(OpaqueRow(calls))
        row = rename_resource(self.stores[store].get(resource), resource, RESOURCE)
        if store == "sink" or not self.reader_lease:
            return Snapshot(row)
        documents = self.query_lease_database(read_document_sql(resource))
        return Snapshot(row, documents[0][0] if documents else None)

    def execute(self, snapshot: Snapshot, call: Call) -> tuple[object, Snapshot]:
        """Return a call's response and the resulting snapshot.

        A new call is repeated under every permutation of the workers' names, because symmetry
        reduction is sound only if the results agree.
        """
        if (snapshot, call) not in self.cache:
            response, after = self.execute_once(snapshot, call)
            for permutation in self.permutations[1:]:
                other_response, other_after = self.execute_once(
                    rename_workers(snapshot, permutation.names),
                    rename_workers(call, permutation.names),
                )
                translated = rename_workers((other_response, other_after), permutation.inverse)
                if translated != (response, after):
                    raise ExperimentError(
                        f"the result of {call.name} must not depend on the workers' names: "
                        f"got {response}, then {other_response}"
                    )
        return self.cache[snapshot, call]

    def execute_once(self, snapshot: Snapshot, call: Call) -> tuple[object, Snapshot]:
        """Like `execute`, but without the symmetry check."""
        if (snapshot, call) not in self.cache:
            earlier_calls = self.calls_to_reach[call.store, snapshot]
            resource = self.reusable_resources.pop((call.store, snapshot), None)
            if resource is None:
                resource = f"{RESOURCE} {len(self.cache)}"
                for earlier_call in earlier_calls:
                    self.call_on_resource(earlier_call, resource)
            response = self.call_on_resource(call, resource)
            calls = (*earlier_calls, call)
            after = self.take_snapshot(call.store, resource, calls)
            self.cache[snapshot, call] = rename_resource(response, resource, RESOURCE), after
            self.reusable_resources[call.store, after] = resource
            self.calls_to_reach.setdefault((call.store, after), calls)
        return self.cache[snapshot, call]

    def call_on_resource(self, call: Call, resource: str) -> object:
        """Make a call on the real store, with `resource` in place of the model's resource."""
        arguments = rename_resource(dict(call.arguments), RESOURCE, resource)
        return call_store(self.stores[call.store], call.name, arguments)

    def proxies(
        self, actor: str, snapshots: Snapshots, tick: int, events: list[Event]
    ) -> tuple[StoreProxy, StoreProxy]:
        """Return a lease table and a sink whose calls update `snapshots` and append to `events`."""

        def handle(store: str, method: str, arguments: JsonObject) -> object:
            if method == "rows":
                return [snapshots[store].row] if snapshots[store].row else []
            call = Call(store, method, tuple(arguments.items()))
            response, snapshots[store] = self.execute(snapshots[store], call)
            events.append(Event(tick, actor, method, call.arguments, response))
            return response

        return StoreProxy(partial(handle, "leases")), StoreProxy(partial(handle, "sink"))

    def run_uninterrupted(
        self,
        variables: WorkerVariables,
        program: Program,
        snapshots: Snapshots,
        tick: int,
        events: list[Event],
    ) -> WorkerVariables:
        """Run a worker's whole program within one tick, and return its final variables."""
        leases, sink = self.proxies(variables.owner, snapshots, tick, events)
        variables = variables._replace(now=tick)
        for step in program:
            if step != CLOCK:
                variables = run_step(step, variables, leases, sink)
                if not variables.lease:
                    break
        return variables


def rename_resource(value: object, old: str, new: str) -> Any:
    """Replace the resource name in a call's arguments or response."""
    if isinstance(value, str):
        return value.replace(old, new)
    if isinstance(value, dict):
        return {key: rename_resource(child, old, new) for key, child in value.items()}
    if hasattr(value, "_replace"):
        return value._replace(resource=new)
    if type(value) is tuple:
        return tuple(rename_resource(child, old, new) for child in value)
    return value


def recorded_result(leases: Snapshot) -> str | None:
    """Return the result recorded in the lease table."""
    return leases.row.result if leases.row else None


def document_value(leases: Snapshot, sink: Snapshot) -> str | None:
    """Return the document's value, from whichever store the strategy writes it to."""
    return sink.row.value if sink.row else leases.document
