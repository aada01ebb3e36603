"""The client side of the JSON protocol: start a program, send requests and validate responses.

See docs/guides/other-stores.md.
"""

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
from typing import IO, Any, ClassVar, Literal, cast, get_args, get_origin, get_type_hints
from unittest import SkipTest

import leases
from leases import OutcomeUnknown
from run_experiment import JsonObject

MAX_LINE_BYTES = 2**26
MAX_QUOTED_CHARACTERS = 300
RETRY_DELAY_SECONDS = 0.01
RECENT_EXCHANGES: deque[tuple[int, bytes, bytes]] = deque(maxlen=6)  # (PID, request, response)
PROTOCOLS = {"leases": leases.Leases, "sink": leases.Sink}


def _reject_duplicate_keys(pairs: list[tuple[str, object]]) -> JsonObject:
    members: JsonObject = {}
    for key, value in pairs:
        if key in members:
            raise ValueError(f"duplicate key {json.dumps(key):.60}")
        members[key] = value
    return members


DECODER = json.JSONDecoder(object_pairs_hook=_reject_duplicate_keys)


class ProtocolError(RuntimeError):
    """The program violated the protocol, so its behavior as a store cannot be tested."""


class Skipped(SkipTest, RuntimeError):
    """The program does not support the call. A test that makes it is skipped."""


class TransientFailure(Exception):
    """The call failed without changing anything, and can be retried."""


ERRORS = {
    "OverflowError": OverflowError,
    "ValueError": ValueError,
    "failed": TransientFailure,
    "unknown": OutcomeUnknown,
}


class ProtocolClient:
    """A connection to one instance of the program, for at most one lease table and one sink."""

    running: ClassVar[list[ProtocolClient]] = []

    def __init__(self, command: str, directory: str) -> None:
        self.directory = directory
        self.open_stores: set[str] = set()
        self.timeout_seconds = float(os.environ.get("LEASES_PATIENCE", 15))
        self.last_request: JsonObject = {"id": 0}
        self.last_request_line = b""
        self.waiting_since: float | None = None
        self.closed = threading.Event()
        self.process = subprocess.Popen(
            split_command(command),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env={**os.environ, "LEASES_LOCATION": directory},
            start_new_session=True,  # so that its children can be killed with it
        )
        self.stdin = cast(IO[bytes], self.process.stdin)
        self.stdout = cast(IO[bytes], self.process.stdout)
        self.running.append(self)
        self.watchdog = threading.Thread(target=self.kill_on_timeout, daemon=True)
        self.watchdog.start()

    def kill_on_timeout(self) -> None:
        """Kill the process when a response is overdue, which unblocks the reader."""
        while not self.closed.wait(self.timeout_seconds / 10):
            if self.timed_out():
                self.kill()
                break

    def timed_out(self) -> bool:
        """Return whether the current wait has exceeded the timeout."""
        since = self.waiting_since  # read once, because another thread resets it
        return since is not None and time.monotonic() - since > self.timeout_seconds

    def kill(self) -> None:
        """Kill the process and, on POSIX, its children."""
        if sys.platform == "win32":
            self.process.kill()
        elif self.process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)

    def close(self) -> None:
        """Kill the process and clean up. Acknowledged changes must survive a kill at any time."""
        self.running.remove(self)
        self.closed.set()
        self.kill()
        for pipe in (self.stdin, self.stdout):
            with suppress(OSError):  # buffered input can no longer be delivered
                pipe.close()
        self.process.wait()
        self.watchdog.join()
        if tally_path := os.environ.get("LEASES_TALLY"):
            with open(tally_path, "a", encoding="utf-8") as file:
                print(self.last_request["id"], file=file)

    def check_clean_exit(self) -> None:
        """Close the program's input, and check that it exits without further output."""
        self.waiting_since = time.monotonic()
        self.stdin.close()
        output = self.stdout.read(MAX_LINE_BYTES)
        self.process.wait()
        if self.timed_out():
            raise ProtocolError(
                f"the program did not exit within {self.timeout_seconds:g} s of end of input"
            )
        if output:
            raise ProtocolError(f"unexpected output after the last response: {abbreviate(output)}")

    def request(self, store: str, call: str, arguments: JsonObject) -> Any:
        """Make a call, and return its result or raise the error that the program reports."""
        self.send(store, call, arguments)
        return self.receive()

    def send(self, store: str, call: str, arguments: JsonObject) -> None:
        """Send a request without waiting for the response."""
        request_id = self.last_request["id"] + 1
        self.last_request = {"id": request_id, "store": store, "call": call, "arguments": arguments}
        self.last_request_line = json.dumps(self.last_request).encode()
        self.waiting_since = time.monotonic()
        with suppress(OSError):  # the program has died, which `read_response` reports
            self.stdin.write(self.last_request_line + b"\n")
            self.stdin.flush()

    def receive(self) -> Any:
        """Return the result of the last request, retrying transient failures until the timeout."""
        started = time.monotonic()
        while True:
            try:
                return self.read_response()
            except TransientFailure:
                if time.monotonic() - started > self.timeout_seconds:
                    raise
                time.sleep(RETRY_DELAY_SECONDS)
                request = self.last_request
                self.send(request["store"], request["call"], request["arguments"])

    def read_response(self) -> Any:
        """Read one response, and return its result or raise the error that it reports."""
        line = self.stdout.readline(MAX_LINE_BYTES)
        try:
            if not line.endswith(b"\n"):
                raise ValueError(self.diagnose_incomplete_line(line))
            result, reported_error = parse_response(line, self.last_request)
        except (TypeError, ValueError) as error:
            raise ProtocolError(
                f"sent {abbreviate(self.last_request_line)}, got {abbreviate(line)}: {error}"
            ) from None
        finally:
            self.waiting_since = None
            if b'"skipped"' not in line:
                RECENT_EXCHANGES.append((self.process.pid, self.last_request_line, line))
        if reported_error:
            raise reported_error
        return result

    def diagnose_incomplete_line(self, line: bytes) -> str:
        """Return the reason why a response has no newline."""
        if len(line) == MAX_LINE_BYTES:
            return f"the response exceeds the limit of {MAX_LINE_BYTES:,} bytes"
        status = self.process.wait()  # if it only closed its output, the watchdog ends this wait
        if self.timed_out():
            missing = "newline" if line else "response"
            return (
                f"no {missing} within {self.timeout_seconds:g} s "
                "(flush standard output after each line)"
            )
        return f"the program exited with status {status}"


def split_command(command: str) -> list[str]:
    """Split a command as a POSIX shell does, but keep the backslashes of Windows paths."""
    lexer = shlex.shlex(command, posix=True)
    lexer.whitespace_split = True
    lexer.commenters = ""
    if os.name == "nt":
        lexer.escape = ""
    return list(lexer)


def parse_response(line: bytes, request: JsonObject) -> tuple[Any, Exception | None]:
    """Return (result, None), or (None, the error that the program reports).

    Raise TypeError or ValueError if the line is not a valid response to the request.
    """
    try:
        response = DECODER.decode(line.decode())
    except (ValueError, RecursionError) as error:
        # The message of a RecursionError depends on the Python version.
        cause = "maximum recursion depth exceeded" if isinstance(error, RecursionError) else error
        raise ValueError(f"invalid JSON ({cause}); write logs to standard error") from None
    if type(response) is not dict or "id" not in response:
        raise ValueError('the response must be an object with an "id"')
    response_id = response.pop("id")
    if type(response_id) is not int or response_id != request["id"]:
        raise ValueError(f'"id" must be {request["id"]} to match the request')
    if response.keys() == {"answer"}:
        expected_type = return_type(request["store"], request["call"])
        return decode_value("answer", response["answer"], expected_type), None
    if response.keys() == {"skipped"}:
        reason = decode_value("skipped", response["skipped"], str)
        return None, Skipped(f"{request['store']}.{request['call']}: {reason}")
    code = response.get("error")
    if response.keys() == {"error", "message"} and isinstance(code, str) and code in ERRORS:
        arguments = request["arguments"]
        resource = arguments.get("lease", arguments).get("resource", "")
        message = decode_value("message", response["message"], str)
        return None, ERRORS[code](f"{request['call']} of {resource!r}: {message}")
    raise ValueError(
        'besides "id", expected only "answer", "skipped", or a known "error" with "message"'
    )


def format_recent_exchanges() -> list[str]:
    """Format the most recent requests and responses, if any, for a failure report."""
    lines = [
        f"to {pid}: {abbreviate(request)}\nfrom {pid}: {abbreviate(response)}"
        for pid, request, response in RECENT_EXCHANGES
    ]
    return ["", "Last requests and responses, by process ID:", *lines] if lines else []


def abbreviate(line: bytes) -> str:
    """Decode and shorten a line for an error message."""
    text = line.decode(errors="backslashreplace").strip()
    if len(text) > MAX_QUOTED_CHARACTERS:
        return f"{text[:MAX_QUOTED_CHARACTERS]} …"
    return text or "nothing"


@cache
def return_type(store: str, call: str) -> Any:
    """Return a call's return annotation in the `Leases` or `Sink` protocol."""
    return get_type_hints(getattr(PROTOCOLS[store], call))["return"]


@cache
def field_types(row_type: Any) -> dict[str, Any]:
    """Return the annotations of a named tuple's fields."""
    return get_type_hints(row_type)


def decode_value(name: str, value: object, annotation: Any) -> Any:
    """Convert a JSON value to the annotated type. Raise TypeError or ValueError on a mismatch."""
    if annotation in (int, str, bool):
        if type(value) is not annotation:  # isinstance would accept True as an int
            raise TypeError(
                f"{name} must be of type {annotation.__name__}, not {type(value).__name__}"
            )
        return value
    origin = get_origin(annotation)
    parameters = get_args(annotation)
    if origin is Literal:
        if value not in parameters:
            raise ValueError(f"{name} must be one of {', '.join(parameters)}")
        return value
    if origin is Iterator:
        if type(value) is not list:
            raise TypeError(f"{name} must be a list")
        return iter([decode_value(name, item, parameters[0]) for item in value])
    if origin:  # `X | None`
        return None if value is None else decode_value(name, value, parameters[0])
    fields = field_types(annotation)
    if type(value) is not dict or value.keys() != fields.keys():
        raise TypeError(f"{name} must be null or an object with keys {', '.join(fields)}")
    return annotation(**{key: decode_value(key, value[key], fields[key]) for key in fields})
