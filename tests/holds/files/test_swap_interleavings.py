"""Model-check `replace_if_unchanged` with two editors and an external writer.

The real function runs against a model file system. To advance an editor by one system call, the
checker restarts the function and replays the results of its earlier calls. No leases are involved.

A file's content is a set of words, and serves as its own digest. Each editor adds its name. The
external writer follows no protocol: it replaces, deletes, overwrites or appends to the file, and
its word is the number of that write.
"""

import unittest
from collections.abc import Iterator
from contextlib import AbstractContextManager
from functools import cache, partial
from types import SimpleNamespace
from typing import Final, NamedTuple
from unittest import mock

from leasekit.holds.files import swap
from leasekit.holds.files.swap import OPEN_FOR_WRITING
from tests.support.slow import slow

FILE: Final = "FILE"
EDITORS: Final = "A", "B"  # each name is also the editor's word and the path of its copy
Content = frozenset[str]
EMPTY: Final = Content()
REPLACED: Final = ""
OUTCOMES: Final = {
    REPLACED,
    "another process changed it",
    "another process has it open for writing",
}


class SystemCall(NamedTuple):
    name: str
    path: str
    argument: str | Content | bool | None = None


class ReplayExhausted(BaseException):
    """Stops an editor at the first call that has no recorded result."""

    def __init__(self, call: SystemCall) -> None:
        self.call = call


class SwapState(NamedTuple):
    """The file system, and the progress of the editors and the external writer."""

    directory: tuple[tuple[str, int], ...] = ()  # (path, inode) pairs
    contents: tuple[Content, ...] = ()  # indexed by inode
    histories: tuple[tuple[object, ...], ...] = ((), ())  # the results of each editor's calls
    external_writes: int = 0  # including one in progress
    open_inode: int | None = None  # the file that the external writer has open
    overwritten: Content = EMPTY  # the words that the external writer itself destroyed

    def inode(self, path: str) -> int | None:
        return dict(self.directory).get(path)

    def is_open(self, path: str) -> bool:
        return self.open_inode is not None and self.open_inode == self.inode(path)

    def read(self, path: str) -> Content:
        """Return a file's content. A missing file counts as empty."""
        inode = self.inode(path)
        return EMPTY if inode is None else self.contents[inode]

    def relink(self, changes: dict[str, int | None]) -> SwapState:
        """Point paths at other inodes. None removes the path."""
        directory = dict(self.directory) | changes
        entries = [(path, inode) for path, inode in directory.items() if inode is not None]
        return self._replace(directory=tuple(sorted(entries))).free_unused_inodes()

    def free_unused_inodes(self) -> SwapState:
        """Drop unreachable files and renumber the rest, so that equivalent states are equal."""
        used = {inode for _, inode in self.directory}
        if self.open_inode is not None:
            used.add(self.open_inode)
        renumbered = {old: new for new, old in enumerate(sorted(used))}
        return self._replace(
            directory=tuple((path, renumbered[inode]) for path, inode in self.directory),
            contents=tuple(self.contents[inode] for inode in renumbered),
            open_inode=renumbered.get(self.open_inode),
        )

    def create(self, path: str, content: Content) -> SwapState:
        """Point `path` at a new file."""
        new_inode = len(self.contents)
        return self._replace(contents=(*self.contents, content)).relink({path: new_inode})

    def write(self, inode: int, content: Content) -> SwapState:
        """Change a file in place."""
        contents = list(self.contents)
        contents[inode] = content
        return self._replace(contents=tuple(contents))

    def mark_overwritten(self, words: Content) -> SwapState:
        """Record that no editor is responsible for the loss of `words`."""
        return self._replace(overwritten=self.overwritten | words)


class SwapChecker:
    """Explores every reachable state. Each boolean option can disable one safeguard."""

    def __init__(
        self,
        *,
        can_exchange: bool = True,
        compares_again: bool = True,
        detects_writers: bool = True,
        max_external_writes: int = 1,
    ) -> None:
        self.can_exchange = can_exchange
        self.compares_again = compares_again
        self.detects_writers = detects_writers
        self.max_external_writes = max_external_writes
        self.outcomes: set[str] = set()
        self.visited: set[SwapState] = set()
        self._cached_replay = cache(self._replay)

    def find_lost_words(self, *initial_words: str) -> set[str]:
        """Return the words that some interleaving loses. Without any, the file starts missing."""
        initial = SwapState()
        if initial_words:
            initial = initial.create(FILE, Content(initial_words))
        self.visited = {initial}
        pending = [initial]
        lost = set()
        with self._patch_system_calls():
            while pending:
                state = pending.pop()
                unvisited = set(self._successors(state)) - self.visited
                self.visited |= unvisited
                pending.extend(unvisited)
                steps = self._next_steps(state)
                editors_finished = all(isinstance(step, str) for step in steps)
                if editors_finished and state.open_inode is None:
                    self.outcomes.update(steps)
                    lost |= lost_words(state, steps, initial_words)
        return lost

    def _successors(self, state: SwapState) -> list[SwapState]:
        successors = []
        for index, step in enumerate(self._next_steps(state)):
            if not isinstance(step, SystemCall):
                continue
            after, result = execute(state, step)
            histories = list(state.histories)
            histories[index] += (result,)
            after = after._replace(histories=tuple(histories))
            if FILE not in (step.path, step.argument) and not state.is_open(step.path):
                return [after]  # no other process can observe or affect it, so one order suffices
            successors.append(after)
        successors.extend(external_writer_steps(state, self.max_external_writes))
        return successors

    def _next_steps(self, state: SwapState) -> list[SystemCall | str]:
        """Return each editor's next call, or its outcome if it has finished."""
        return [
            self._cached_replay(editor, history)
            for editor, history in zip(EDITORS, state.histories, strict=True)
        ]

    def _replay(self, editor: str, history: tuple[object, ...]) -> SystemCall | str:
        self._remaining_results = list(history)
        try:
            self._base = self._file_digest(FILE)
            self._call("create", editor, self._base | {editor})
            return swap.replace_if_unchanged(editor, FILE, self._base, lambda: None)
        except ReplayExhausted as exhausted:
            return exhausted.call

    def _call(self, name, path, argument=None):
        """Return the next recorded result, or raise it if it is an exception class."""
        if not self._remaining_results:
            raise ReplayExhausted(SystemCall(name, path, argument))
        result = self._remaining_results.pop(0)
        if isinstance(result, type):
            raise result
        return result

    def _file_digest(self, path: str, *, check_writers: bool = False) -> Content | bytes:
        if check_writers and path != FILE and not self.compares_again:
            return self._base  # assume that the replaced file was unchanged
        return self._call("digest", path, check_writers and self.detects_writers)

    def _exchange(self, new: str, file: str) -> bool:
        if self.can_exchange:
            self._call("exchange", new, file)
        return self.can_exchange

    def _patch_system_calls(self) -> AbstractContextManager[object]:
        model_os = SimpleNamespace(
            link=partial(self._call, "link"),
            unlink=partial(self._call, "unlink"),
            replace=partial(self._call, "rename"),
            path=SimpleNamespace(lexists=partial(self._call, "exists")),
        )
        return mock.patch.multiple(
            swap,
            os=model_os,
            EMPTY_DIGEST=EMPTY,
            file_digest=self._file_digest,
            exchange=self._exchange,
        )


def lost_words(state: SwapState, outcomes: list[str], initial_words: tuple[str, ...]) -> set[str]:
    """Return the written words that are neither in FILE nor in a file that an outcome names."""
    written = set(initial_words)
    written.update(str(number) for number in range(1, state.external_writes + 1))
    recoverable = state.read(FILE)
    for editor, outcome in zip(EDITORS, outcomes, strict=True):
        if outcome == REPLACED:
            written.add(editor)  # a refused editor still has its own copy
        elif repr(editor) in outcome:
            recoverable |= state.read(editor)
    return written - recoverable - state.overwritten


def execute(state: SwapState, call: SystemCall) -> tuple[SwapState, object]:
    """Apply a call atomically. Return the new state, and the result or an exception class."""
    inode = state.inode(call.path)
    match call:
        case SystemCall("create", path, content):
            return state.create(path, content), None
        case SystemCall("exists"):
            return state, inode is not None
        case SystemCall("digest", path, check_writers):
            if check_writers and state.is_open(path):
                return state, OPEN_FOR_WRITING
            return state, state.read(path)
        case SystemCall("unlink", path):
            return state.relink({path: None}), None
        case SystemCall("link", _, target):
            if state.inode(target) is not None:
                return state, FileExistsError
            return state.relink({target: inode}), None
        case SystemCall("exchange", path, target):
            if state.inode(target) is None:
                return state, FileNotFoundError
            return state.relink({path: state.inode(target), target: inode}), None
        case SystemCall("rename", path, target):
            return state.relink({path: None, target: inode}), None
    raise ValueError(f"unknown call: {call}")


def external_writer_steps(state: SwapState, max_writes: int) -> Iterator[SwapState]:
    """Yield the states that the external writer's next action can produce."""
    if state.open_inode is not None:  # finish the write and close the file
        content = state.contents[state.open_inode] | {str(state.external_writes)}
        yield state.write(state.open_inode, content)._replace(open_inode=None).free_unused_inodes()
    elif state.external_writes < max_writes:
        started = state._replace(external_writes=state.external_writes + 1)
        old = state.read(FILE)
        new = Content({str(started.external_writes)})
        yield started.mark_overwritten(old).create(FILE, new)  # rename a new file over it
        yield started.mark_overwritten(old | new).relink({FILE: None})  # delete it
        inode = state.inode(FILE)
        if inode is not None:
            opened = started._replace(open_inode=inode)
            yield opened  # open it for appending
            yield opened.mark_overwritten(old).write(inode, EMPTY)  # open and truncate it


class SwapInterleavingTest(unittest.TestCase):
    """Every completed write ends up in the file, or in a copy that an error names."""

    @slow
    def test_no_write_is_lost_silently(self) -> None:
        checker = SwapChecker(max_external_writes=2)
        self.assertEqual(checker.find_lost_words("old"), set())
        self.assertGreater(len(checker.visited), 30_000)
        self.assertEqual({outcome.partition(",")[0] for outcome in checker.outcomes}, OUTCOMES)
        self.assertTrue(any("a simultaneous write" in outcome for outcome in checker.outcomes))

    def test_no_write_is_lost_if_the_file_did_not_exist(self) -> None:
        self.assertEqual(SwapChecker().find_lost_words(), set())

    def test_plain_rename_loses_concurrent_writes(self) -> None:
        self.assertLessEqual({"A", "1"}, SwapChecker(can_exchange=False).find_lost_words("old"))

    def test_skipping_the_second_comparison_loses_concurrent_writes(self) -> None:
        self.assertLessEqual({"A", "1"}, SwapChecker(compares_again=False).find_lost_words("old"))

    @slow
    def test_undetected_open_writer_loses_its_write(self) -> None:
        self.assertEqual(SwapChecker(detects_writers=False).find_lost_words("old"), {"1"})
