"""The client side of the JSON protocol: start a program, send requests and validate responses.

See docs/reference/json-protocol.md.
"""

from __future__ import annotations

import json
import os
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from typing import Any, ClassVar, Literal, get_args, get_origin, get_type_hints
from unittest import SkipTest

import leases
from leases import OutcomeUnknown
from run_experiment import Document, reject_duplicate_keys

MAX_LINE_BYTES = 2**26  # bytes in a line
RECENT_EXCHANGES: deque[tuple[int, bytes, bytes]] = deque(
    maxlen=6
)  # the last calls: to whom, and both lines
DECODER = json.JSONDecoder(object_pairs_hook=reject_duplicate_keys)
PROTOCOLS = {"leases": leases.Leases, "sink": leases.Sink}


class ProtocolError(RuntimeError):
    """What came is no answer to what was sent, so that nothing can be said of this process."""


class Skipped(SkipTest, RuntimeError):
    """There is no such call; a test that asks for it is left out."""


class TransientFailure(Exception):
    """A call has failed for now, and has changed nothing."""


ERRORS = {
    "OverflowError": OverflowError,
    "ValueError": ValueError,
    "failed": TransientFailure,
    "unknown": OutcomeUnknown,
}


class Speaker:
    """A process at work in a folder, for one lease table and one sink."""

    running: ClassVar[list[Speaker]] = []

    def __init__(self, command: str, folder: str) -> None:
        self.folder, self.serves = folder, set[str]()
        self.patience = float(os.environ.get("LEASES_PATIENCE", 15))
        self.asked, self.since, self.ended = Document(id=0), 0.0, threading.Event()
        # In a session of its own, so that whatever it starts is killed with it.
        more: Any = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "start_new_session": True}
        more["env"] = {**os.environ, "LEASES_LOCATION": folder}
        self.process: Any = subprocess.Popen(split_command(command), **more)
        self.running.append(self)
        self.watcher = threading.Thread(target=self.watch, daemon=True)
        self.watcher.start()

    def watch(self) -> None:
        """Kill the process as soon as somebody has waited for too long."""
        while not self.ended.wait(self.patience / 10):
            if self.is_late():
                self.kill()
                break

    def is_late(self) -> bool:
        """Return whether somebody has waited for too long."""
        return self.since > 0 and time.monotonic() - self.since > self.patience

    def kill(self) -> None:
        """Kill the process, and whatever it has started."""
        if sys.platform == "win32":
            self.process.kill()
        elif self.process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)

    def end(self) -> None:
        """Kill it, as anybody may at any moment: what it has answered must be there."""
        self.running.remove(self)
        self.ended.set()
        self.kill()
        for pipe in (self.process.stdin, self.process.stdout):
            with suppress(OSError):  # there is something that it was not sent any more
                pipe.close()
        self.process.wait()
        self.watcher.join()
        if tally := os.environ.get("LEASES_TALLY"):
            with open(tally, "a", encoding="utf-8") as file:
                print(self.asked["id"], file=file)

    def hang_up(self) -> None:
        """Close its input, on which it must end by itself, and say nothing more."""
        self.since = time.monotonic()
        self.process.stdin.close()
        rest = self.process.stdout.read(MAX_LINE_BYTES)
        self.process.wait()
        if self.is_late():
            raise ProtocolError(
                f"the program did not exit within {self.patience:g} s of end of input"
            )
        if rest:
            raise ProtocolError(f"unexpected output after the last response: {abbreviate(rest)}")

    def ask(self, store: str, call: str, arguments: Document) -> Any:
        """Make a call; return its answer, or raise what is said instead."""
        self.tell(store, call, arguments)
        return self.hear()

    def tell(self, store: str, call: str, arguments: Document) -> None:
        """Send a call, and don't wait for its answer."""
        asked = {"id": self.asked["id"] + 1, "store": store, "call": call, "arguments": arguments}
        self.asked, self.sent, self.since = asked, json.dumps(asked).encode(), time.monotonic()
        with suppress(OSError):  # it has died, as `hear` will tell
            self.process.stdin.write(self.sent + b"\n")
            self.process.stdin.flush()

    def hear(self) -> Any:
        """Return the answer to the last call; while that only fails, make it again."""
        began = time.monotonic()
        while True:
            try:
                return self.heard()
            except TransientFailure:
                if time.monotonic() - began > self.patience:
                    raise
                time.sleep(0.01)
                self.tell(*(self.asked[part] for part in ("store", "call", "arguments")))

    def heard(self) -> Any:
        """Return what comes next as an answer to the last call, or raise what is said instead."""
        came = self.process.stdout.readline(MAX_LINE_BYTES)
        try:
            if not came.endswith(b"\n"):
                raise ValueError(self.silence(came))
            answer, told = parse_response(came, self.asked)
        except (TypeError, ValueError) as error:
            raise ProtocolError(
                f"sent {abbreviate(self.sent)}, got {abbreviate(came)}: {error}"
            ) from None
        finally:
            self.since = 0.0
            if b'"skipped"' not in came:
                RECENT_EXCHANGES.append((self.process.pid, self.sent, came))
        if told:
            raise told
        return answer

    def silence(self, came: bytes) -> str:
        """Return why no whole line has come."""
        if len(came) == MAX_LINE_BYTES:
            return f"the response exceeds the limit of {MAX_LINE_BYTES:,} bytes"
        status = self.process.wait()  # which it keeps waiting for, too, if it only said no more
        if self.is_late():
            what = "newline" if came else "response"
            return f"no {what} within {self.patience:g} s (flush standard output after each line)"
        return f"the program exited with status {status}"


def split_command(command: str) -> list[str]:
    """Split a command as a POSIX shell does, but keep the backslashes of Windows paths."""
    lexer = shlex.shlex(command, posix=True)
    lexer.whitespace_split, lexer.commenters = True, ""
    if os.name == "nt":
        lexer.escape = ""
    return list(lexer)


def parse_response(came: bytes, asked: Document) -> tuple[Any, Exception | None]:
    """Return the answer to a call, or what is told instead; raise an error for anything else."""
    try:
        said = DECODER.decode(came.decode())
    except (ValueError, RecursionError) as error:
        # The message of a RecursionError depends on the Python version.
        cause = "maximum recursion depth exceeded" if isinstance(error, RecursionError) else error
        raise ValueError(f"invalid JSON ({cause}); write logs to standard error") from None
    if type(said) is not dict or "id" not in said:
        raise ValueError('the response must be an object with an "id"')
    if type(number := said.pop("id")) is not int or number != asked["id"]:
        raise ValueError(f'"id" must be {asked["id"]} to match the request')
    if said.keys() == {"answer"}:
        return decode_value(
            "answer", said["answer"], return_type(asked["store"], asked["call"])
        ), None
    if said.keys() == {"skipped"}:
        why = decode_value("skipped", said["skipped"], str)
        return None, Skipped(f"{asked['store']}.{asked['call']}: {why}")
    if said.keys() == {"error", "message"} and said["error"] in [*ERRORS]:
        given = asked["arguments"]
        name = given["lease"]["resource"] if "lease" in given else given.get("resource", "")
        told = f"{asked['call']} of {name!r}: {decode_value('message', said['message'], str)}"
        return None, ERRORS[said["error"]](told)
    raise ValueError(
        'besides "id", expected only "answer", "skipped", or a known "error" with "message"'
    )


def last_said() -> list[str]:
    """Return the last lines to and from processes, if there were any, under a heading."""
    lines = [
        f"to {pid}: {abbreviate(sent)}\nfrom {pid}: {abbreviate(came)}"
        for pid, sent, came in RECENT_EXCHANGES
    ]
    return ["", "Last requests and responses, by process ID:", *lines] if lines else []


def abbreviate(line: bytes) -> str:
    """Return a line as one that fits on a screen."""
    text = line.decode(errors="backslashreplace").strip()
    return (text if len(text) <= 300 else f"{text[:300]} …") or "nothing"


@cache
def return_type(store: str, call: str) -> Any:
    """Return the type of a call's answer, as the contract has it."""
    return get_type_hints(getattr(PROTOCOLS[store], call))["return"]


@cache
def field_types(kind: Any) -> Document:
    """Return the types of a row's fields."""
    return get_type_hints(kind)


def decode_value(name: str, value: Any, kind: Any) -> Any:
    """Return a value of JSON as this type has it; raise TypeError or ValueError for another."""
    if kind in (int, str, bool):
        if type(value) is not kind:  # isinstance would take true for an int
            raise TypeError(f"{name} must be of type {kind.__name__}, not {type(value).__name__}")
    elif get_origin(kind) is Literal:
        if value not in get_args(kind):
            raise ValueError(f"{name} must be one of {', '.join(get_args(kind))}")
    elif get_origin(kind) is Iterator:
        if type(value) is not list:
            raise TypeError(f"{name} must be a list")
        return iter([decode_value(name, one, *get_args(kind)) for one in value])
    elif get_origin(kind):  # or None
        return value if value is None else decode_value(name, value, get_args(kind)[0])
    elif type(value) is not dict or value.keys() != field_types(kind).keys():
        raise TypeError(
            f"{name} must be null or an object with keys {', '.join(field_types(kind))}"
        )
    else:
        return kind(
            **{key: decode_value(key, value[key], one) for key, one in field_types(kind).items()}
        )
    return value
