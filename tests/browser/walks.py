"""Replay random walks from the page in the model checker, and compare every state."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import closing
from typing import TypedDict

from experiment.checker.search import Search
from experiment.checker.state import Event
from experiment.checker.transitions import State
from experiment.checker.world import Row, World
from run_experiment import Document, plain

MOVES = ("A", "Ar", "Ac", "B", "Br", "Bc", "l", "f", "p", "t")
SAVED = {"lease": "l", "sink": "f"}
OPERATOR = {"l": "copy the list", "f": "copy the file", "p": "put back"}


class Shown(TypedDict):
    """What the page showed: the last move, a mark of all answers, what is possible and broken.

    `explained`: a promise was broken just now, and the page says what would have prevented it.
    """

    move: str
    seen: str
    possible: list[str]
    broken: list[str]
    explained: bool


class Walk(TypedDict):
    """A game: which row of the tables, and what was shown at its start and after each move."""

    way: str
    states: list[Shown]


def difference(row: Row, walks: list[Walk]) -> str | None:
    """Name the first state in which the page and the search differ, or None."""
    with closing(World(row, ":memory:", ":memory:")) as world:
        search = Search(row, world)
        for walk in walks:
            played = ""
            for shown, found in zip(walk["states"], replayed(search, walk), strict=True):
                played += shown["move"]
                if found != shown:
                    return f"after {played!r} the page shows {shown}, the search finds {found}"
    return None


def replayed(search: Search, walk: Walk) -> Iterator[Shown]:
    """Make a walk's moves in the search, and say what the page should show after each.

    Whether a worker renews is settled in the search as it begins, so there may be several states.
    """
    states, frames, before = list(search.beginnings()), list[Document](), list[str]()
    for shown in walk["states"]:
        if shown["move"]:
            made = [found for state in states for found in after(search, state, shown["move"])]
            states = list(dict.fromkeys(state for _, state in made))
            if shown["move"] != "t":
                frames.append(framed(search, shown["move"], *made[0]))
        possible = (
            move for move in MOVES if any(True for one in states for _ in after(search, one, move))
        )
        broken = sorted({name for frame in frames for name in frame["broken"]})
        yield {
            "move": shown["move"],
            "seen": mark(frames) if shown["move"] else "",
            "possible": sorted(possible),
            "broken": broken,
            "explained": broken != before,
        }
        before = broken


def after(search: Search, state: State, move: str) -> Iterator[tuple[Event | None, State]]:
    """Make a move of the page, which may be several of the search: a call, and looks before it."""
    for event, _, left in search.moves(state):
        name = named(search, state, event, left)
        if name == move:
            yield event, left
        elif name == f"{move[0]}c":
            yield from after(search, left, move)


def named(search: Search, state: State, event: Event | None, left: State) -> str:
    """Name a move of the search as the page does."""
    pairs = zip("tAB ", state.movers, left.movers, strict=True)
    (mover,) = (name for name, before, now in pairs if before != now)
    if mover == "t":
        return mover
    if event and event.actor == "operator":
        return SAVED[dict(event.arguments)["of"]] if event.call == "backup" else "p"
    if event is None or (event.call == "get" and search.row.strategy == "sealed"):
        return f"{mover}c"
    return f"{mover}r" if event.call == "renew" else mover


def framed(search: Search, move: str, event: Event | None, state: State) -> Document:
    """Give what the page knows of a move: what an address has a mark of, and what is broken."""
    scene = search.parts[state.scene]
    operates = move in OPERATOR
    return {
        "shown": [
            scene.tick,
            "operator" if operates else move[0],
            OPERATOR.get(move) or (event.call if event else "clock"),
            dict(event.arguments) if event and not operates else {},
            event.answer if event else None,
            [*scene.leases],
            [*scene.sink],
        ],
        "broken": search.judged(state.scene)[1],
    }


def mark(frames: list[Document]) -> str:
    """Give the mark that the page's addresses have of what was seen."""
    total = 0
    for letter in json.dumps([plain(frame["shown"]) for frame in frames], separators=(",", ":")):
        total = (total * 31 + ord(letter)) % 2**32
    digits = ""
    while total or not digits:
        total, digit = divmod(total, 36)
        digits = "0123456789abcdefghijklmnopqrstuvwxyz"[digit] + digits
    return digits
