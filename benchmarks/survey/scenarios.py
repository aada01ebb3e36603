"""Test one lock by pausing, resuming and killing worker processes and servers.

Each step waits for the result of the previous step instead of sleeping. To confirm that a lock has
expired without touching it, a test waits for a second lock, acquired later, to become free.
"""

import json
import os
import select
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from importlib import metadata
from pathlib import Path
from typing import Any, Final

from benchmarks.survey.locks import Lock, load
from tools.servers import KINDS, Server

__all__ = ["Answers", "ScenarioError", "abandon", "run"]

Answers = dict[str, Any]

ROOT: Final = Path(__file__).resolve().parents[2]
TTL: Final = 1.0  # seconds that A's lock lives
LONG: Final = 60.0  # seconds that a lock lives that is not to expire
HOLDER: Final = 3.0  # seconds that the lock lives of a holder that is killed
AT_ONCE: Final = 1.0  # seconds after the kill; well before HOLDER
REFUSALS: Final = 5  # times that a worker is told no before it counts as kept out
RACERS: Final = 8
RACE: Final = 10.0  # seconds
RACES: Final = 3  # at most, until it was granted twice: some make way for each other
PATIENCE: Final = 90.0  # seconds for an answer


class ScenarioError(Exception):
    """A test could not be completed. The message is one line."""


_running: set[Actor] = set()


def abandon() -> None:
    """Kill all workers, so that threads waiting for a response raise `ScenarioError`."""
    for actor in tuple(_running):
        actor.kill()


class Actor:
    """A process that works with one library; `say` gives it an order and waits for the answer."""

    def __init__(self, lock: str, place: Path, environment: dict[str, str]) -> None:
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115 - closed by close
        self._process = subprocess.Popen(
            [sys.executable, "-m", "benchmarks.survey.worker", lock, str(place)],
            cwd=ROOT,
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=self._errors,
            env={**os.environ, **environment},
            start_new_session=True,  # Ctrl-C is for us
        )
        if self._process.stdin is None or self._process.stdout is None:
            raise ScenarioError("worker process has no stdin or stdout pipe")
        self._orders, self._answers = self._process.stdin, self._process.stdout
        _running.add(self)

    def send(self, do: str, name: str, **more: object) -> None:
        """Give an order."""
        order = json.dumps({"do": do, "name": name, **more}) + "\n"
        with suppress(BrokenPipeError):  # its answer says why
            self._orders.write(order.encode())

    def ready(self) -> bool:
        """Wait for an answer, at most for as long as a library may take; there may be none."""
        return bool(select.select([self._answers], [], [], PATIENCE)[0])

    def answer(self) -> Answers:
        """Wait for the answer to the oldest order."""
        ready = self.ready()
        line = self._answers.readline() if ready else b""
        if not line:
            self.kill()
            self._errors.seek(0)
            said = self._errors.read().decode(errors="replace").strip().splitlines()
            why = f"exited: {said[-1] if said else 'no error output'}"
            raise ScenarioError(
                f"worker {why if ready else f'did not respond within {PATIENCE:g} s'}"
            )
        found: Answers = json.loads(line)
        return found

    def say(self, do: str, name: str, **more: object) -> Answers:
        """Give an order and wait for its answer."""
        self.send(do, name, **more)
        return self.answer()

    def take(self, name: str, ttl: float, limit: float = 0, refusals: int = sys.maxsize) -> Answers:
        """Try to take the lock, once or for `limit` seconds or so many clear refusals."""
        return self.say("take", name, ttl=ttl, limit=limit, refusals=refusals)

    def stop(self) -> None:
        """Stop the process, its threads with it, and wait until it is stopped."""
        self._process.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self._process.pid, os.WSTOPPED | os.WNOWAIT)

    def wake(self) -> None:
        """Let it go on."""
        self._process.send_signal(signal.SIGCONT)

    def kill(self) -> None:
        """Kill it, and wait until it is gone."""
        self._process.kill()
        self._process.wait()

    def close(self) -> None:
        """Kill it if it still runs, and close the pipes."""
        self.kill()
        _running.discard(self)
        for file in (self._orders, self._answers, self._errors):
            file.close()


class Place:
    """A folder that the workers share, and the servers that the lock needs, if any."""

    def __init__(self, lock: str, servers: list[Server], folder: Path) -> None:
        self._lock = lock
        self._servers = servers
        self._folder = folder
        self.shared = folder / "shared"
        self.shared.mkdir()

    @contextmanager
    def actors(self, count: int) -> Iterator[list[Actor]]:
        """Start so many processes for the block's time."""
        environment: dict[str, str] = {}
        for server in self._servers:
            environment.update(server.environment)
        with ExitStack() as stack:
            started = [Actor(self._lock, self.shared, environment) for _ in range(count)]
            for actor in started:
                stack.callback(actor.close)
            for actor in started:
                actor.answer()
            yield started

    def kill_and_start(self) -> None:
        """Kill the servers, all their members, and start them on what is left."""
        for server in self._servers:
            server.kill(*server.members)
        for server in self._servers:
            server.start(*server.members)

    def back_up(self) -> None:
        """Copy all data, with the servers shut down meanwhile."""
        shutil.copytree(self.shared, self._folder / "files")
        for server in self._servers:
            server.copy_data(self._folder / server.name)

    def put_back(self) -> None:
        """Put the backup in place of the data."""
        shutil.rmtree(self.shared)
        shutil.copytree(self._folder / "files", self.shared)
        for server in self._servers:
            server.put_data(self._folder / server.name)


@contextmanager
def a_place(lock: str, kind: type[Lock], durable: bool = False) -> Iterator[Place]:
    """Start what the lock needs, with the servers' usual settings or those that lose least."""
    settings = kind.durable if durable else ()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="leases-field-")))
        starts = KINDS[kind.server] if kind.server else ()
        servers = [stack.enter_context(start(*settings)) for start in starts]
        yield Place(lock, servers, folder)


def run(lock: str) -> Answers:
    """Run the applicable tests on one lock and return its metadata, results and traces.

    Raises:
        ScenarioError: A test could not be completed.
        ServerError: A required server could not be started.
        ImportError: The library is not installed.

    """
    kind = load(lock)
    scenarios = _Scenarios(lock, kind)
    if kind.stopped:
        scenarios.run()
    return {
        "title": kind.title,
        "asked": _versions(kind),
        "server": kind.server,
        "promise": kind.promise,
        "page": kind.page,
        "promises": sorted(kind.promises),
        "answers": scenarios.found,
        "lanes": scenarios.lanes,
    }


class _Scenarios:
    def __init__(self, lock: str, kind: type[Lock]) -> None:
        self.lock = lock
        self.kind = kind
        self.found: dict[str, str] = {}
        self.lanes: dict[str, list[list[str]]] = {}
        self.released: Answers = {}  # what A's release said, and its write
        self.wrote: Answers = {}
        # where all must agree on one, it is long enough that a lock of B's lasts for five refusals
        self.ttl = HOLDER if kind.agreed else TTL
        self.long = HOLDER if kind.agreed else LONG

    def run(self) -> None:
        with a_place(self.lock, self.kind) as place:
            with place.actors(3) as (a, b, c):
                self.number_after_a_release(a)
                if self.taken_over(a, b, "zombie"):
                    self.zombie(a, b)
                    self.release(a, b, c)
                    self.extend(a, b)
                    self.extend_untaken(a, b)
                    self.told(a, b)
                else:
                    self.found["zombie"] = "waits"
                    a.wake()
                self.crash_of_the_holder(a, b)
            self.two_at_once(place)
            if self.kind.server:
                self.crash_of_the_server(place, "server")
                self.number_after_a_crash(place, "after a crash")
            self.number_after_a_restore(place)
        if self.kind.durable:
            with a_place(self.lock, self.kind, durable=True) as place:
                self.crash_of_the_server(place, "server, most durable")
                self.number_after_a_crash(place, "after a crash, most durable")

    def number_after_a_release(self, a: Actor) -> None:
        """Take it, give it up, take it again."""
        a.say("prepare", "number", count=1)
        first = must(a.take("number", LONG), "first acquisition")["number"]
        if first is None:
            self.found["number"] = "none"
            return
        self.found["number"] = "given"
        if a.say("release", "number")["said"] == "yes":
            again = must(a.take("number", LONG, PATIENCE / 2), "reacquisition")["number"]
            self.found["after a release"] = rises(first, again)

    def taken_over(self, a: Actor, b: Actor, name: str) -> bool:
        """A takes it and is stopped; B tries until it is in, or for the limit."""
        a.say("prepare", name, count=1)
        held = must(a.take(name, self.ttl), "acquisition by A")
        a.stop()
        got = b.take(name, self.long, self.kind.limit * self.ttl)
        self.step(name, "A", "take", numbered(held))
        self.step(name, "A", "is stopped", "")
        self.step(name, "B", "take", numbered(got))
        if got["said"] == "yes" and held["number"] is not None and name == "zombie":
            self.found["after an expiry"] = rises(held["number"], got["number"])
        return bool(got["said"] == "yes")

    def again(self, a: Actor, b: Actor, name: str) -> None:
        """Another takeover like the first, after which A is awake."""
        if not self.taken_over(a, b, name):
            raise ScenarioError(f"B took over in the first test but not in test {name!r}")
        a.wake()
        self.step(name, "A", "wakes", "")

    def zombie(self, a: Actor, b: Actor) -> None:
        """B writes, A wakes and writes."""
        name = "zombie"
        self.found[name], self.found["with its number"] = self.writes(a, b, name)

    def writes(self, a: Actor, b: Actor, name: str) -> tuple[str, str]:
        """B writes, then A; what the document holds then, and what our sink says to the numbers."""
        said = b.say("write", name, value="new")
        self.step(name, "B", "write new", words(said))
        ours = b.say("sink", name, value="new")
        a.wake()
        self.step(name, "A", "wakes", "")
        self.wrote = a.say("write", name, value="old")
        self.step(name, "A", "write old", words(self.wrote))
        left = b.say("read", name)["value"]
        if left not in ("new", "old"):
            raise ScenarioError(f"protected resource contains {left!r}, expected 'new' or 'old'")
        theirs = a.say("sink", name, value="old")
        if theirs["said"] == "not offered":
            return ("accepted" if left == "old" else "refused"), "none"
        self.step(name, "B", "write new with its number to FencedSink", ours["outcome"])
        self.step(name, "A", "write old with its number to FencedSink", theirs["outcome"])
        fenced = "refused" if (ours["said"], theirs["said"]) == ("yes", "no") else "accepted"
        return ("accepted" if left == "old" else "refused"), fenced

    def release(self, a: Actor, b: Actor, c: Actor) -> None:
        """A wakes and releases; a third one tries."""
        name = "release"
        self.again(a, b, name)
        self.released = a.say("release", name)
        self.step(name, "A", "release", words(self.released))
        if self.released["said"] == "not offered":
            self.found[name] = "none"
            return
        got = clear(c.take(name, self.long, PATIENCE / 2, REFUSALS))
        self.step(name, "C", "take", words(got))
        self.found[name] = "freed" if got["said"] == "yes" else "kept"

    def extend(self, a: Actor, b: Actor) -> None:
        """A wakes and extends."""
        name = "extend"
        self.again(a, b, name)
        said = a.say("extend", name)
        self.step(name, "A", "extend", words(said))
        self.found[name] = {"yes": "accepted", "no": "refused"}.get(said["said"], "none")

    def extend_untaken(self, a: Actor, b: Actor) -> None:
        """The same when nobody has taken over, and a lock taken later has expired too."""
        if self.found["extend"] == "none":
            return
        for name in ("untaken", "witness"):
            a.say("prepare", name, count=1)
            must(a.take(name, self.ttl), "acquisition by A")
        a.stop()
        must(
            b.take("witness", self.long, self.kind.limit * self.ttl), "takeover of the second lock"
        )
        a.wake()
        said = a.say("extend", "untaken")
        self.step("untaken", "A", "extend", words(said))
        self.found["extend untaken"] = "revived" if said["said"] == "yes" else "refused"

    def told(self, a: Actor, b: Actor) -> None:
        """A wakes and listens, and then asks."""
        name = "told"
        self.again(a, b, name)
        heard = str(a.say("heard", name, limit=3 * self.ttl)["heard"])
        asked = a.say("held", name)
        self.step(name, "A", "listens", heard or "nothing")
        self.step(name, "A", "ask whether it holds it", words(asked))
        if heard:
            self.found[name] = "by itself"
            self.found["told how"] = heard
        elif asked["said"] == "no":
            self.found[name] = "if it asks"
            self.found["told how"] = words(asked)
        elif self.released.get("said") == "no":
            self.found[name] = "at release"
            self.found["told how"] = words(self.released)
        elif self.wrote.get("said") == "no":
            self.found[name] = "at its write"
            self.found["told how"] = words(self.wrote)
        else:
            self.found[name] = "never"

    def crash_of_the_holder(self, a: Actor, b: Actor) -> None:
        """A finishes one piece of work, takes another, and is killed."""
        for name in ("finished", "holder"):
            a.say("prepare", name, count=1)
        must(a.take("finished", HOLDER), "acquisition by A")
        recorded = a.say("finish", "finished")["said"]
        must(a.take("holder", HOLDER), "acquisition by A")
        early = b.take("holder", self.long)["said"] == "yes"
        if early and self.kind.expires:
            raise ScenarioError("B acquired the lock while A held it")
        a.kill()
        self.found["holder"] = "while it lives" if early else self.after_the_kill(b)
        if recorded == "not offered":
            self.found["finished"] = "none"
        elif recorded == "no":
            raise ScenarioError("A could not record its work as completed")
        else:
            again = clear(b.take("finished", self.long, PATIENCE / 2, REFUSALS))
            self.found["finished"] = "freed" if again["said"] == "yes" else "kept"

    def after_the_kill(self, b: Actor) -> str:
        """Say when B gets in, from here on."""
        start = time.monotonic()
        got = b.take("holder", self.long, max(self.kind.limit * TTL, 3 * HOLDER))
        if got["said"] != "yes":
            return "never"
        return "at once" if time.monotonic() - start < AT_ONCE else "after ttl"

    def crash_of_the_server(self, place: Place, question: str) -> None:
        """A holds it, the server is killed and started while both are stopped, and B tries."""
        with place.actors(2) as (a, b):
            name = question
            a.say("prepare", name, count=1)
            held = must(a.take(name, LONG), "acquisition by A")
            self.step(name, "A", "take", numbered(held))
            if b.take(name, LONG)["said"] == "yes":
                raise ScenarioError("B acquired the lock while A held it")
            for actor in (a, b):  # a ZooKeeper that is starting may never answer a client
                actor.stop()
            place.kill_and_start()
            for actor in (a, b):
                actor.wake()
            self.step(name, "", "the server is killed and started", "")
            got = clear(b.take(name, LONG, PATIENCE / 2, REFUSALS))
            self.step(name, "B", "take", numbered(got))
            self.found[question] = "freed" if got["said"] == "yes" else "kept"
            if got["said"] == "yes":
                written, _ = self.writes(a, b, name)
                self.found[f"{question}: A's write"] = written

    def number_after_a_crash(self, place: Place, question: str) -> None:
        """Count up, kill the server, and count on."""
        if self.found["number"] != "none":
            name = question
            before = self.count(place, name, 3)
            place.kill_and_start()
            self.found[question] = rises(before, self.count(place, name, 1))

    def number_after_a_restore(self, place: Place) -> None:
        """Count up, make a backup, count on, put the backup back, and count again."""
        if self.found["number"] == "none":
            return
        self.count(place, "restore", 1)
        place.back_up()
        before = self.count(place, "restore", 3)
        place.put_back()
        self.found["after a restore"] = rises(before, self.count(place, "restore", 1))
        place.put_back()
        with place.actors(1) as (a,):
            said = a.say("recover", "restore")["said"]
        if said == "no":
            raise ScenarioError("the recovery after a restore failed")
        if said == "yes":
            number = self.count(place, "restore", 1)
            self.found["after a restore and recovery"] = rises(before, number)

    def count(self, place: Place, name: str, times: int) -> int:
        """Take it and give it up so many times, in a process of its own; the last number."""
        with place.actors(1) as (a,):
            for _ in range(times):
                a.say("prepare", name, count=1)
                number = must(a.take(name, LONG, PATIENCE / 2), "acquisition")["number"]
                a.say("release", name)
        return int(number)

    def two_at_once(self, place: Place) -> None:
        """Several processes take it and give it up as fast as they can, and keep a log."""
        log = place.shared / "log"
        with place.actors(RACERS) as racers:
            racers[0].say("prepare", "race", count=2)
            for _ in range(RACES):
                for racer in racers:
                    racer.send("race", "race", ttl=LONG, seconds=RACE, log=str(log))
                counts = [racer.answer() for racer in racers]
                lines = log.read_text(encoding="utf-8").splitlines()
                if len(lines) > 2:  # one went in after another had left, at least
                    break
            else:
                raise ScenarioError(f"contention test had fewer than two acquisitions: {counts}")
        self.found["two at once"] = "yes" if most_inside(lines) > 1 else "never"

    def step(self, question: str, actor: str, does: str, said: str) -> None:
        self.lanes.setdefault(question, []).append([actor, does, said])


def most_inside(log: list[str]) -> int:
    """Count how many processes were in the same place at once, at most: "PID in|out PLACE"."""
    inside: dict[str, set[str]] = {}
    most = 0
    for line in log:
        pid, went, place = line.split(" ", 2)
        there = inside.setdefault(place, set())
        (there.add if went == "in" else there.discard)(pid)
        most = max(most, len(there))
    return most


def must(answer: Answers, what: str) -> Answers:
    """Answer it if it says yes; a question makes no sense otherwise."""
    if answer["said"] != "yes":
        raise ScenarioError(f"{what} failed: {words(answer)}: {answer.get('text', '')}")
    return answer


def clear(answer: Answers) -> Answers:
    """Answer it if it is a grant or a clear refusal; an error says nothing about the lock."""
    if answer["said"] != "yes" and answer["refused"] < REFUSALS:
        raise ScenarioError(
            f"acquisition was inconclusive: {words(answer)}: {answer.get('text', '')}"
        )
    return answer


def words(answer: Answers) -> str:
    """Say what a library said: yes, no, or the name of the error that it raised."""
    return str(answer.get("error", answer["said"]))


def numbered(answer: Answers) -> str:
    """The same for a take; that a number came with it, since which is not determined."""
    number = answer.get("number") is not None
    return words(answer) + (", with a number" if number else "")


def rises(before: int, after: int) -> str:
    """Compare two numbers, the later one last."""
    return "rises" if after > before else "starts again"


def _versions(kind: type[Lock]) -> str:
    return f"{kind.package} {metadata.version(kind.package)}" if kind.package else "this repository"
