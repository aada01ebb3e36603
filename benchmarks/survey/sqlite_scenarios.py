"""Test whether a lock stored in SQLite survives a direct read of the database file and a fork.

SQLite relies on POSIX advisory locks, which belong to a process. Closing any descriptor for a file
drops all of that process's locks on it, and a forked child inherits none. SQLite detects neither
case. The next process to close the database assumes that it is the last user and deletes the WAL,
so the affected process commits to a deleted file.

No worker is paused and no lock expires. Each test first runs a safe variant, in which another
process reads the file or the database is closed before the fork.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from benchmarks.survey.locks import Lock, load
from benchmarks.survey.scenarios import (
    LONG,
    PATIENCE,
    REFUSALS,
    Actor,
    Answers,
    Place,
    ScenarioError,
    a_place,
    clear,
    must,
    words,
)

__all__ = ["run"]

Say = Callable[..., Answers]  # Actor.say, or the same for its child

TWICE: Final = "granted twice"
LOST: Final = "work lost"
MAGIC: Final = b"SQLite format 3\0"  # how a database begins; not its -wal, nor its -shm
MOMENT: Final = 0.5  # seconds for a take that nobody stands in the way of


def run(lock: str, answers: Answers, lanes: Answers) -> None:
    """Test one lock, adding results to `answers` and traces to `lanes`.

    It raises the same exceptions as `scenarios.run`.
    """
    scenarios = _Scenarios(lock, load(lock), answers, lanes)
    schedules: dict[str, Callable[..., None]] = {
        "file read": scenarios.read,
        "forked, inherited": partial(scenarios.forked, anew=False),
        "forked, opened anew": partial(scenarios.forked, anew=True),
    }
    for question, schedule in schedules.items():
        schedule(question, harmless=True)
        if answers[question] != "kept":
            raise ScenarioError(f"{question}: {answers[question]} in the safe variant of the test")
        schedule(question, harmless=False)


class _Scenarios:
    def __init__(self, lock: str, kind: type[Lock], answers: Answers, lanes: Answers) -> None:
        self.lock, self.kind = lock, kind
        self.answers, self.lanes = answers, lanes
        self.names = {"lock": TWICE, "work": LOST}
        if answers.get("holder") == "while it lives":  # another one gets it for the asking
            del self.names["lock"]
        if kind.finish is Lock.finish:
            del self.names["work"]

    def read(self, question: str, harmless: bool) -> None:
        """A reads the file and its index, B opens and closes it, and A works on.

        Recent versions of SQLite keep the WAL while another process still has a lock on the index.
        """
        with self.opened(question) as (place, a, b):
            for file in databases(place.shared):
                for name in file, f"{file}-shm":
                    if (place.shared / name).exists():
                        (b if harmless else a).say("read file", name)
                b.say("look", file)
            self.step(question, "A", "read the file", "")
            self.step(question, "B", "open the file, close it", "")
            self.judge(question, ("A", a.say), ("B", b))

    def forked(self, question: str, harmless: bool, anew: bool) -> None:
        """A forks B, closes and opens the lock, and B works on."""
        with self.opened(question) as (_, a, c):
            if harmless:
                a.say("close", "")
            a.say("fork", "", anew=anew)
            b = partial(pass_on, a)
            for name in self.names:  # it is open now, or that was refused
                if self.take(b, name)["said"] == "yes":
                    must(b("release", name), "release")
            a.say("close", "")
            self.use(a)
            self.step(question, "A", "fork B", "")
            self.step(question, "B", "open it anew" if anew else "use what it inherited", "")
            self.step(question, "A", "close it, open it", "")
            self.judge(question, ("B", b), ("C", c))

    @contextmanager
    def opened(self, question: str) -> Iterator[tuple[Place, Actor, Actor]]:
        """Start A, which has the lock open and has used it, and another one, which has not."""
        self.lanes[question] = []
        with a_place(self.lock, self.kind) as place, place.actors(2) as (a, other):
            for name in self.names:
                a.say("prepare", name, count=1)
            self.use(a)
            self.step(question, "A", "open it", "")
            yield place, a, other

    def use(self, actor: Actor) -> None:
        """Have an actor take all and give them back."""
        for name in self.names:
            must(self.take(actor.say, name), "acquisition")
            must(actor.say("release", name), "release")

    def take(self, say: Say, name: str) -> Answers:
        """Take it, which nobody stands in the way of."""
        return say("take", name, ttl=LONG, limit=MOMENT, refusals=REFUSALS)

    def judge(self, question: str, worker: tuple[str, Say], rival: tuple[str, Actor]) -> None:
        """Let the worker take and finish, and see what another process is given of that."""
        lost, errors = [], []
        for name, loss in self.names.items():
            answer = self.work(question, *worker, name)
            got = clear(rival[1].take(name, LONG, PATIENCE / 2, REFUSALS))
            self.step(question, rival[0], f"take {name}", words(got))
            if "error" in answer:
                errors.append(words(answer))
                continue
            must(answer, "acquisition")
            if got["said"] == "yes":
                lost.append(loss)
        self.answers[question] = ", ".join(lost) or ("refused" if errors else "kept")
        if lost or errors:
            self.answers[f"{question}: told"] = errors[0] if errors else self.told(worker[1])

    def work(self, question: str, actor: str, say: Say, name: str) -> Answers:
        """Take it, and finish it if that is its name; the last answer."""
        answer = self.take(say, name)
        self.step(question, actor, f"take {name}", words(answer))
        if answer["said"] == "yes" and name == "work":
            answer = say("finish", name)
            self.step(question, actor, f"finish {name}", words(answer))
        return answer

    def told(self, say: Say) -> str:
        """Say how a worker hears that what it holds is another's too."""
        if "lock" in self.names:
            if say("heard", "lock", limit=0)["heard"]:
                return "by itself"
            if say("held", "lock")["said"] == "no":
                return "if it asks"
        return "never"

    def step(self, question: str, actor: str, does: str, said: str) -> None:
        self.lanes[question].append([actor, does, said])


def pass_on(parent: Actor, do: str, name: str, **more: object) -> Answers:
    """Give an order to the process that an actor has forked."""
    return parent.say("pass on", name, order={"do": do, "name": name, **more})


def databases(folder: Path) -> list[str]:
    """Name the SQLite files below a folder."""
    files = (path for path in sorted(folder.rglob("*")) if path.is_file())
    return [str(path.relative_to(folder)) for path in files if path.read_bytes()[:16] == MAGIC]
