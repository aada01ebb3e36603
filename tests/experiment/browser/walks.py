"""Replay random walks from the page in the model checker, and compare every state."""

import json
from collections.abc import Iterator
from contextlib import closing
from typing import TypedDict

from experiment.checker.search import Search
from experiment.checker.state import Event
from experiment.checker.transitions import State
from experiment.checker.world import ModelConfig, World
from run_experiment import JsonObject, to_json_types

MOVES = ("A", "Ar", "Ac", "B", "Br", "Bc", "l", "f", "p", "t")
BACKUP_MOVES = {"lease": "l", "sink": "f"}
OPERATOR_CALLS = {"l": "copy the list", "f": "copy the file", "p": "put back"}


class Observation(TypedDict):
    """What the page shows after a move."""

    move: str
    seen: str  # the hash in the URL fragment
    possible: list[str]  # the enabled moves
    broken: list[str]  # the violated guarantees
    explained: bool  # the move caused a violation, and the page says what would prevent it


class Walk(TypedDict):
    """One random game, with an observation at the start and after each move."""

    model: str
    states: list[Observation]


def find_mismatch(row: ModelConfig, walks: list[Walk]) -> str | None:
    """Describe the first state in which the page and the checker differ, or return None."""
    with closing(World(row, ":memory:", ":memory:")) as world:
        search = Search(row, world)
        for walk in walks:
            played = ""
            for observed, expected in zip(
                walk["states"], expected_observations(search, walk), strict=True
            ):
                played += observed["move"]
                if expected != observed:
                    return f"after {played!r} the page shows {observed}, expected {expected}"
    return None


def expected_observations(search: Search, walk: Walk) -> Iterator[Observation]:
    """Replay a walk in the model checker, and yield what the page should show after each move.

    The checker decides at the start whether a worker renews, while the page leaves that open, so
    one page state can correspond to several checker states.
    """
    states = list(search.initial_states())
    frames: list[JsonObject] = []
    before: list[str] = []
    for observed in walk["states"]:
        if observed["move"]:
            transitions = [
                step for state in states for step in apply_move(search, state, observed["move"])
            ]
            states = list(dict.fromkeys(state for _, state in transitions))
            if observed["move"] != "t":
                frames.append(make_frame(search, observed["move"], *transitions[0]))
        possible = (
            move for move in MOVES if any(list(apply_move(search, state, move)) for state in states)
        )
        broken = sorted({name for frame in frames for name in frame["broken"]})
        yield {
            "move": observed["move"],
            "seen": hash_frames(frames) if observed["move"] else "",
            "possible": sorted(possible),
            "broken": broken,
            "explained": broken != before,
        }
        before = broken


def apply_move(search: Search, state: State, move: str) -> Iterator[tuple[Event | None, State]]:
    """Yield the outcomes of a page move, which includes any clock or fence reads before a call."""
    for event, _, successor in search.moves(state):
        name = move_name(search, state, event, successor)
        if name == move:
            yield event, successor
        elif name == f"{move[0]}c":
            yield from apply_move(search, successor, move)


def move_name(search: Search, state: State, event: Event | None, successor: State) -> str:
    """Return a checker transition in the page's URL notation."""
    pairs = zip("tAB ", state.actor_ids, successor.actor_ids, strict=True)  # clock, A, B, operator
    (mover,) = (name for name, before, now in pairs if before != now)
    if mover == "t":
        return mover
    if event and event.actor == "operator":
        return BACKUP_MOVES[dict(event.arguments)["of"]] if event.call == "backup" else "p"
    if event is None or (event.call == "get" and search.config.strategy == "sealed"):
        return f"{mover}c"
    return f"{mover}r" if event.call == "renew" else mover


def make_frame(search: Search, move: str, event: Event | None, state: State) -> JsonObject:
    """Return the fields of a move that the page hashes, and the guarantees violated after it."""
    scene = search.parts[state.shared_id]
    is_operator = move in OPERATOR_CALLS
    return {
        "hashed": [
            scene.tick,
            "operator" if is_operator else move[0],
            OPERATOR_CALLS.get(move) or (event.call if event else "clock"),
            dict(event.arguments) if event and not is_operator else {},
            event.answer if event else None,
            [*scene.leases],
            [*scene.sink],
        ],
        "broken": search.evaluate(state.shared_id)[1],
    }


def hash_frames(frames: list[JsonObject]) -> str:
    """Compute the URL's `seen` parameter, like `hashFrames` in the page."""
    total = 0
    for char in json.dumps(
        [to_json_types(frame["hashed"]) for frame in frames], separators=(",", ":")
    ):
        total = (total * 31 + ord(char)) % 2**32
    digits = ""
    while total or not digits:
        total, digit = divmod(total, 36)
        digits = "0123456789abcdefghijklmnopqrstuvwxyz"[digit] + digits
    return digits
