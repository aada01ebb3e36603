"""Read job names as editors, shells and spreadsheets write them."""

import codecs
import io
import os
import re
import sys
from argparse import ArgumentParser
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, cast

from leasekit.cli.options import NameOptions
from leasekit.records.jobs.names import MAX_NAME_BYTES, check_job_name, check_length
from leasekit.util.suspension import allow_suspension

CHUNK_BYTES: Final = 64 * 1024
MAX_LINE_LENGTH: Final = 4 * MAX_NAME_BYTES  # leaves room for quotes and padding
MAX_NAMES: Final = 2_000_000  # and as many empty records
MAX_LIST_LENGTH: Final = 250_000_000  # characters
BYTE_ORDER_MARKS: Final = {
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF32_LE: "utf-32",  # before UTF-16, whose mark is a prefix of this one
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
# A byte order mark (concatenated files have several), a zero-width space, and the DOS end of file.
INVISIBLE: Final = "\ufeff\u200b\x1a"
QUOTED_CELL: Final = re.compile(r'"((?:[^"]|"")*)"')
UNDECODED_BYTE: Final = re.compile("[\udc80-\udcff]")


class _ListTooLong(ValueError):
    """No particular line is at fault."""


class NameListOptions(NameOptions):
    """The arguments of a subcommand that can read its names from standard input."""

    null: bool
    stdin: bool


def parse_with_null_option[Options: NameListOptions](
    parser: ArgumentParser, argv: Sequence[str], options: Options, *, has_short_form: bool = True
) -> Options:
    """Add the option --null, or -0, and parse `argv` into `options`."""
    parser.add_argument(
        "--null",
        action="store_true",
        help="read NUL-separated names from standard input, without trimming or unquoting "
        "them (short form: -0)",
    )
    # If argparse knew an option -0, it would no longer accept names such as -1.
    options_end = argv.index("--") if "--" in argv else len(argv)
    expanded = [
        "--null" if argument == "-0" and has_short_form else argument
        for argument in argv[:options_end]
    ]
    parser.parse_args([*expanded, *argv[options_end:]], options)
    if options.null and options.names:
        parser.error("-0 reads standard input, and cannot be combined with NAME")
    return options


def parse_with_stdin_option[Options: NameListOptions](
    parser: ArgumentParser, argv: Sequence[str], options: Options
) -> Options:
    """Add the options --stdin and --null, and parse `argv` into `options`."""
    parser.add_argument(
        "--stdin",
        action="store_true",
        help="read one name per line from standard input, as `leases add` does; an empty list "
        "selects nothing",
    )
    # On its own, -0 is a name, as it was for earlier releases.
    parse_with_null_option(parser, argv, options, has_short_form="--stdin" in argv)
    if options.stdin and options.names:
        parser.error("--stdin cannot be combined with NAME")
    if options.null and not options.stdin:
        parser.error("--null requires --stdin")
    return options


def read_names(options: NameListOptions) -> list[str]:
    """Return the names on standard input. Raise ValueError if the list is invalid."""
    if sys.stdin is None:
        raise ValueError("no NAME was given, and standard input is closed")
    if sys.stdin.isatty() and not options.null:
        end_of_input = "Ctrl-Z and Enter" if sys.platform == "win32" else "Ctrl-D"
        options.note(f"enter one name per line; {end_of_input} ends the list")
    read = read_exact if options.null else read_lines
    with allow_suspension():
        return read(cast(io.BufferedIOBase, sys.stdin.buffer), sys.stdin.encoding)


def read_exact(stream: io.BufferedIOBase, encoding: str) -> list[str]:
    """Return NUL-separated names unchanged. Raise ValueError if the list is too long."""
    chunks = _decode(stream, stream.read1(CHUNK_BYTES), encoding)
    return [name for name in _split(chunks, "\0") if name]


def read_lines(stream: io.BufferedIOBase, encoding: str) -> list[str]:
    """Return one name for each non-blank line, without padding or CSV quoting.

    A byte order mark overrides `encoding`. Raise ValueError with the number of an invalid line.
    """
    start = stream.readline(CHUNK_BYTES)
    # On Windows, editors save UTF-8 without a mark, while pipes default to a legacy code page.
    preferred = "utf-8" if os.name == "nt" or encoding == "ascii" else encoding
    for mark, marked_encoding in BYTE_ORDER_MARKS.items():
        if start.startswith(mark):
            preferred = encoding = marked_encoding
            break
    newlines = io.IncrementalNewlineDecoder(None, translate=True)
    lines = list[str]()
    try:
        for line in _split(map(newlines.decode, _decode(stream, start, preferred)), "\n"):
            if UNDECODED_BYTE.search(line):
                line = line.encode(preferred, "surrogateescape").decode(encoding)
            if "\0" in line:
                advice = "use -0 for NUL-separated names, or save the list as UTF-8"
                raise ValueError(f"found a NUL character; {advice}")
            lines.append(_trim(line))
    except _ListTooLong:
        raise
    except UnicodeError:
        problem = f"invalid {encoding} text; save the list as UTF-8"
        raise ValueError(f"line {len(lines) + 1}: {problem}") from None
    except ValueError as error:
        raise ValueError(f"line {len(lines) + 1}: {error}") from None
    return list(_names(_without_empty_columns(lines)))


def _decode(stream: io.BufferedIOBase, chunk: bytes, encoding: str) -> Iterator[str]:
    """Decode `chunk`, and then the rest of the stream."""
    decoder = codecs.getincrementaldecoder(encoding)("surrogateescape")
    while chunk:
        yield decoder.decode(chunk)
        chunk = stream.read1(CHUNK_BYTES)
    yield decoder.decode(b"", final=True)


def _split(chunks: Iterable[str], separator: str) -> Iterator[str]:
    """Yield the records in `chunks`; refuse an oversized one or list without reading all of it."""
    incomplete = ""
    name_count = empty_count = length = 0
    for chunk in chunks:
        *records, incomplete = (incomplete + chunk).split(separator)
        length += len(chunk)
        empty_in_chunk = records.count("")
        empty_count += empty_in_chunk
        name_count += len(records) - empty_in_chunk
        if max(name_count + bool(incomplete), empty_count) > MAX_NAMES or length > MAX_LIST_LENGTH:
            raise _ListTooLong(
                f"a list can have at most {MAX_NAMES:,} names and {MAX_LIST_LENGTH:,} characters; "
                "add it in parts"
            )
        yield from records
        if len(incomplete) > MAX_LINE_LENGTH:
            check_length(incomplete)
    yield incomplete


def _trim(text: str) -> str:
    return text.strip().strip(INVISIBLE).strip()


def _without_empty_columns(lines: list[str]) -> list[str]:
    """Remove Excel's `sep=` line, and the delimiters that empty columns add to every row."""
    if lines[0] in ("sep=,", "sep=;"):
        lines = ["", *lines[1:]]
    for delimiter in ",;":
        if all(line.endswith(delimiter) for line in lines if line):
            columns = (len(line) - len(line.rstrip(delimiter)) for line in lines if line)
            suffix = delimiter * min(columns, default=0)
            return [line.removesuffix(suffix).rstrip() for line in lines]
    return lines


def _names(lines: Iterable[str]) -> Iterator[str]:
    """Unquote and validate the non-blank lines."""
    for number, name in enumerate(lines, start=1):
        try:
            if cell := QUOTED_CELL.fullmatch(name):
                name = _trim(cell[1].replace('""', '"'))
            if name:
                check_job_name(name)
                yield name
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None
