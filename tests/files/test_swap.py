"""All orders in which two who edit a file, and one who knows nothing of them, can meet.

python3 -m unittest tests.files.test_swap

`replace` itself is searched: each thing that it asks of the file system is a question, and it runs
anew from the answers so far. No lease holds anybody back. A content is the set of its words: who
edits adds one to what is there, and who is careless leaves only their own, or appends it.
"""

from __future__ import annotations

import errno
import os
import signal
import threading
import unittest
from collections.abc import Iterator
from contextlib import ExitStack
from functools import cache, partial
from types import SimpleNamespace
from typing import Any, Final, NamedTuple
from unittest import mock

from leasekit.files import swap
from leasekit.files.swap import OPEN_FOR_WRITING, file_digest
from tests.support.holds import HoldTest

FILE: Final = "FILE"
EDITORS: Final = "AB"
Dialect = frozenset[str]
NONE: Final = Dialect()
ENDS: Final = {"", "another process changed it", "another process has it open for writing"}


class Unanswered(BaseException):
    """The next question of an editor."""


class State(NamedTuple):
    """Names lead to files, and files have words. The careless one may have one open to write."""

    names: tuple[tuple[str, int], ...]
    files: tuple[Dialect, ...]
    answers: tuple[tuple[Any, ...], ...] = ((), ())  # to each editor
    written: int = 0  # how often somebody careless has begun to write
    open: int = -1
    destroyed: Dialect = NONE  # by careless ones, who have written over it

    def at(self, name: str) -> int:
        """Return the file of a name, or -1."""
        return dict(self.names).get(name, -1)

    def words(self, name: str) -> Dialect:
        """Return the words of a name's file; one that is not there has none."""
        return NONE if (file := self.at(name)) < 0 else self.files[file]

    def lead(self, **names: int) -> State:
        """Let names lead to other files, or with -1 to none; forget files without a name."""
        led = {**dict(self.names), **names}
        kept = sorted({file for file in (*led.values(), self.open) if file >= 0})
        number = {file: new for new, file in enumerate(kept)} | {-1: -1}
        return self._replace(
            names=tuple(sorted((name, number[file]) for name, file in led.items() if file >= 0)),
            files=tuple(self.files[file] for file in kept),
            open=number[self.open],
        )

    def make(self, name: str, words: Dialect) -> State:
        """Let a name lead to a new file."""
        return self._replace(files=(*self.files, words)).lead(**{name: len(self.files)})

    def write(self, file: int, words: Dialect) -> State:
        """Change a file in place."""
        return self._replace(files=(*self.files[:file], words, *self.files[file + 1 :]))

    def destroy(self, words: Dialect) -> State:
        """Take note that nobody can blame an editor for the loss of these."""
        return self._replace(destroyed=self.destroyed | words)


class Search:
    """The states that can be reached, where the system can do only so much."""

    def __init__(
        self, *, swaps: bool = True, looks: bool = True, tells: bool = True, writes: int = 1
    ) -> None:
        self.swaps, self.looks, self.tells, self.writes = swaps, looks, tells, writes
        self.run = cache(self._run)
        self.ends, self.found = set[str](), 0

    def _run(self, who: str, answers: tuple[Any, ...]) -> tuple[Any, ...] | str:
        """Edit from the beginning; return the next question, or what `replace` has answered."""
        self.answers = iter(answers)
        try:
            self.begun = self.ask("content", FILE, False)
            self.ask("make", who, self.begun | {who})
            return swap.replace_if_unchanged(who, FILE, self.begun)
        except Unanswered as question:
            return question.args

    def ask(self, *question: Any) -> Any:
        """Answer as before, or find that this is what comes next."""
        for answer in self.answers:
            if isinstance(answer, type):
                raise answer
            return answer
        raise Unanswered(*question)

    def look(self, path: str, *, check_writers: bool = False) -> Any:
        """Ask for a content; or take what was replaced for what was there before."""
        if check_writers and path != FILE and not self.looks:
            return self.begun
        return self.ask("content", path, check_writers and self.tells)

    def swap(self, new: str, file: str) -> bool:
        """Exchange two files, or replace one."""
        self.ask("exchange" if self.swaps else "rename", new, file)
        return self.swaps

    def system(self) -> ExitStack:
        """Put the questions in the place of the system's calls."""
        calls = SimpleNamespace(
            link=partial(self.ask, "link"),
            unlink=partial(self.ask, "unlink"),
            path=SimpleNamespace(lexists=partial(self.ask, "exists")),
        )
        stack = ExitStack()
        changed = {
            "os": calls,
            "EMPTY_DIGEST": NONE,
            "file_digest": self.look,
            "exchange": self.swap,
        }
        for name, value in changed.items():
            stack.enter_context(mock.patch.object(swap, name, value))
        return stack

    def moves(self, state: State) -> Iterator[State]:
        """Return what can come next; at once what nobody else can see or disturb."""
        steps = list[State]()
        for number, answers in enumerate(state.answers):
            question = self.run(EDITORS[number], answers)
            if isinstance(question, str):
                continue
            after, answer = answered(state, *question)
            all_answers = [*state.answers]
            all_answers[number] = (*answers, answer)
            after = after._replace(answers=tuple(all_answers))
            if FILE not in question and not 0 <= state.open == state.at(question[1]):
                yield after
                return
            steps.append(after)
        yield from steps
        yield from careless(state, self.writes)

    def search(self, *words: str) -> set[str]:
        """Visit every state that a file with these words can come to; return what is lost."""
        start = State((), ())
        if words:
            start = start.make(FILE, Dialect(words))
        waiting, found, lost = [start], {start}, set[str]()
        with self.system():
            while waiting:
                state = waiting.pop()
                new = {*self.moves(state)} - found
                found |= new
                waiting += new
                ends = [self.run(*each) for each in zip(EDITORS, state.answers, strict=True)]
                if state.open < 0 and all(isinstance(end, str) for end in ends):
                    lost |= self.missing(state, [str(end) for end in ends], {*words})
        self.found = len(found)
        return lost

    def missing(self, state: State, ends: list[str], words: set[str]) -> set[str]:
        """Return the words that are neither in the file nor where an editor was told."""
        self.ends |= {*ends}
        told = state.words(FILE)
        for who, end in zip(EDITORS, ends, strict=True):
            if not end:
                words.add(who)  # who was refused has a copy
            elif f"'{who}'" in end:
                told |= state.words(who)
        careless_ones = {str(number + 1) for number in range(state.written)}
        return (words | careless_ones) - told - state.destroyed


def answered(state: State, call: str, name: str, more: Any = None) -> tuple[State, Any]:
    """Do what an editor asks of the system, in one step."""
    here = state.at(name)
    if call == "make":
        return state.make(name, more), None
    if call == "exists":
        return state, here >= 0
    if call == "content":
        is_open = more and state.open == here >= 0
        return state, swap.OPEN_FOR_WRITING if is_open else state.words(name)
    if call == "unlink":
        return state.lead(**{name: -1}), None
    there = state.at(more)
    if call == "link":
        return (state, FileExistsError) if there >= 0 else (state.lead(**{more: here}), None)
    if call == "exchange" and there < 0:
        return state, FileNotFoundError
    return state.lead(**{name: there if call == "exchange" else -1, more: here}), None


def careless(state: State, most: int) -> Iterator[State]:
    """Return what somebody can do who knows nothing of editors."""
    here, old = state.at(FILE), state.words(FILE)
    word = Dialect({str(state.written + (state.open < 0))})
    if state.open >= 0:
        yield state.write(state.open, state.files[state.open] | word)._replace(open=-1).lead()
    elif state.written < most:
        begun = state._replace(written=state.written + 1)
        yield begun.destroy(old).make(FILE, word)
        yield begun.destroy(old | word).lead(**{FILE: -1})
        if here >= 0:
            yield begun._replace(open=here)  # to append
            yield begun._replace(open=here).destroy(old).write(here, NONE)


class SwapInterleavingTest(unittest.TestCase):
    """What anybody has written completely is in the file, or somebody is told where."""

    def test_no_write_is_lost_silently(self) -> None:
        search = Search(writes=2)
        self.assertEqual(search.search("old"), set())
        self.assertGreater(search.found, 30_000)
        self.assertEqual({end.partition(",")[0] for end in search.ends}, ENDS)
        self.assertTrue(any("a simultaneous write" in end for end in search.ends))

    def test_no_write_is_lost_if_the_file_did_not_exist(self) -> None:
        self.assertEqual(Search().search(), set())

    def test_plain_rename_loses_concurrent_writes(self) -> None:
        self.assertLessEqual({"A", "1"}, Search(swaps=False).search("old"))

    def test_skipping_the_second_comparison_loses_concurrent_writes(self) -> None:
        self.assertLessEqual({"A", "1"}, Search(looks=False).search("old"))

    def test_undetected_open_writer_loses_its_write(self) -> None:
        self.assertEqual(Search(tells=False).search("old"), {"1"})


class SystemCallTest(HoldTest):
    """The real system calls behave as the model in test_swap_interleavings.py assumes."""

    def setUp(self) -> None:
        super().setUp()
        self.file.write_text("old")
        self.new = self.folder / "new.md"
        self.new.write_text("new")

    def test_digest_covers_more_than_the_first_chunk(self) -> None:
        for path, last in (self.file, b"a"), (self.new, b"b"):
            path.write_bytes(bytes(1 << 20) + last)
        self.assertNotEqual(file_digest(self.file), file_digest(self.new))

    def test_non_regular_file_has_no_digest(self) -> None:
        link, pipe = self.folder / "link", self.folder / "pipe"
        link.symlink_to(self.file)
        os.mkfifo(pipe)
        previous_handler = signal.signal(
            signal.SIGALRM, lambda *_: self.fail("blocked on the FIFO")
        )
        self.addCleanup(signal.signal, signal.SIGALRM, previous_handler)
        self.addCleanup(signal.alarm, 0)
        signal.alarm(10)
        self.assertEqual([file_digest(path) for path in (link, pipe, self.folder)], [b""] * 3)

    @unittest.skipUnless(hasattr(signal, "sigtimedwait"), "it requires Linux")
    def test_writer_that_opens_during_the_read_is_blocked_and_detected(self) -> None:
        def start_writer(_: bytes) -> None:
            writer.start()
            self.wait_until(lambda: bool(lease_breaks))

        lease_breaks = list[int]()
        writer = threading.Thread(target=self.file.write_text, args=["new"])
        previous_handler = signal.signal(
            signal.SIGURG, lambda signum, _: lease_breaks.append(signum)
        )
        self.addCleanup(signal.signal, signal.SIGURG, previous_handler)
        with mock.patch.object(swap, "sha256") as digest:
            digest().update = start_writer
            self.assertEqual(file_digest(self.file, check_writers=True), OPEN_FOR_WRITING)
        writer.join()
        self.assertEqual(self.file.read_text(), "new")

    def test_writers_are_ignored_unless_the_check_is_requested_and_supported(self) -> None:
        digest = file_digest(self.file)
        with self.file.open("a"):
            self.assertEqual(file_digest(self.file), digest)
        with mock.patch("fcntl.fcntl", side_effect=OSError(errno.EINVAL, "no leases here")):
            self.assertEqual(file_digest(self.file, check_writers=True), digest)

    def test_exchange_does_not_recreate_a_deleted_file(self) -> None:
        self.file.unlink()
        self.assertRaises(FileNotFoundError, swap.exchange, str(self.new), str(self.file))
        self.assertTrue(self.new.exists())

    def test_exchange_uses_renameatx_np_on_macos(self) -> None:
        libc = mock.Mock(**{"renameatx_np.return_value": 0}, spec=["renameatx_np"])
        with mock.patch("ctypes.CDLL", return_value=libc):
            self.assertTrue(swap.exchange("new", "file"))


if __name__ == "__main__":
    unittest.main()
