"""Build the checkpointer that LangGraph receives.

It is not a subclass of the saver and has no connection, so a method that a later release adds
cannot write unfenced. Its class has only the methods that the saver implements, because that is how
LangGraph detects a capability.
"""

import copy
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import aclosing
from functools import cache, wraps
from typing import Any, Final

from leasekit.agents.graphs.access import FencedAccess
from leasekit.agents.graphs.progress import SavedProgress
from leasekit.agents.graphs.turn_progress import TurnProgress
from leasekit.agents.langgraph_internals import drop_failed_result, name_thread, superstep_of
from leasekit.records.steps.stored_format import SavedTask
from leasekit.sql.adapters.base import Adapter
from leasekit.util.synchronous import run_synchronously

# The name of each asynchronous version starts with "a".
READS: Final = "get_tuple", "list", "get_delta_channel_history", "get_transcript"
WRITES: Final = "put", "put_writes", "delete_thread", "delete_for_runs", "copy_thread", "prune"
SNAPSHOT_WRITES: Final = "prune", "aprune"  # their isolation level must be set before `fence`

Method = Callable[..., Any]


class _Checkpointer:
    """What does not depend on the saver's class. LangGraph copies it to replace `serde`."""

    def __init__(self, access: FencedAccess, turn: TurnProgress | None) -> None:
        self._access, self._turn = access, turn
        self._leases_progress = SavedProgress()  # `leasekit.agents.langgraph_internals` reads it
        self._saver = access.saver.original
        self.serde = self._saver.serde
        self.loop = getattr(self._saver, "loop", None)

    def setup(self) -> Any:
        return self._saver.setup()

    def get_next_version(self, current: str | None, channel: None) -> Any:
        return self._saver.get_next_version(current, channel)

    async def _read(self, name: str, /, *args: object, **kwargs: object) -> Any:
        await self._access.seal()
        value = self._bind(copy.copy(self._saver), name)(*args, **kwargs)
        value = await value if isinstance(value, Coroutine) else value
        if self._turn and name in ("get_tuple", "aget_tuple"):
            return await self._turn.note_read(value, *args, **kwargs)
        return value

    async def _write(self, name: str, /, *args: Any, **kwargs: Any) -> Any:
        turn, prepared = self._turn, None
        if name in ("put_writes", "aput_writes") and len(args) > 1:
            args = args[0], drop_failed_result(args[1]), *args[2:]

        def on_admission() -> None:
            nonlocal prepared
            if name in ("put", "aput"):
                self._check_replay(*args, **kwargs)
            self._leases_progress.note_write(name, *args, **kwargs)
            if turn and name in ("put", "aput"):
                prepared = turn.writes.prepare_put(*args, **kwargs)
            elif turn and name in ("put_writes", "aput_writes"):
                prepared = turn.writes.prepare_put_writes(*args, **kwargs)

        async def write(adapter: Adapter, saver: Any) -> Any:
            method = self._bind(saver, name)
            value = method(*prepared.arguments) if prepared else method(*args, **kwargs)
            value = await value if isinstance(value, Coroutine) else value
            if turn and prepared:
                await turn.store(adapter, prepared)
            return value

        value = await self._access.write(
            write, on_admission=on_admission, needs_snapshot=name in SNAPSHOT_WRITES
        )
        if turn and prepared and prepared.has_input:
            turn.has_started = True
        return value

    def _check_replay(self, config: Any, checkpoint: Any, *_: object, **__: object) -> None:
        place = config["configurable"]
        if not place.get("checkpoint_ns"):
            thread = name_thread(type(self).__name__, place["thread_id"])
            self._access.check_replay(SavedTask(thread, superstep_of(checkpoint["id"]), ""))

    def _bind(self, saver_copy: Any, name: str) -> Any:
        saver_copy.serde = self.serde
        return getattr(saver_copy, name)


def new_checkpointer(access: FencedAccess, turn: TurnProgress | None = None) -> Any:
    """Return a `BaseCheckpointSaver` that reads and writes through `access`."""
    saver_class: type = type(access.saver.original)
    return _class_for(saver_class, access.saver.is_async)(access, turn)


@cache
def _class_for(saver_class: type, is_async: bool) -> type:
    from langgraph.checkpoint.base import BaseCheckpointSaver  # optional

    def find(name: str) -> Method | None:
        method = getattr(saver_class, name, None)
        return None if method is getattr(BaseCheckpointSaver, name, None) else method

    methods: dict[str, Method] = {}
    for name in *READS, *WRITES:
        native, other = (f"a{name}", name) if is_async else (name, f"a{name}")
        if method := find(native):
            run = _Checkpointer._write if name in WRITES else _Checkpointer._read
            methods[native] = wraps(method)(_forward(run, native, is_async))
        if method := find(other):  # it calls the native one on `loop`, or says that it cannot
            methods[other] = method
    return type(f"Fenced{saver_class.__name__}", (_Checkpointer, BaseCheckpointSaver), methods)


def _forward(run: Method, name: str, is_async: bool) -> Method:
    def call(self: _Checkpointer, *args: object, **kwargs: object) -> Any:
        return run_synchronously(run(self, name, *args, **kwargs))

    async def call_async(self: _Checkpointer, *args: object, **kwargs: object) -> Any:
        return await run(self, name, *args, **kwargs)

    async def iterate(self: _Checkpointer, *args: object, **kwargs: object) -> AsyncIterator[Any]:
        async with aclosing(await run(self, name, *args, **kwargs)) as items:
            async for item in items:
                yield item

    if not is_async:
        return call
    return iterate if name == "alist" else call_async
