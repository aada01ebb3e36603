"""Walk the B-tree of a SQLite table page by page, and skip the pages that are damaged.

A query stops at the first damaged page. See https://www.sqlite.org/fileformat2.html for the format.
"""

import struct
from collections.abc import Iterator
from contextlib import suppress
from typing import BinaryIO, Final

GET_ROOT_PAGE: Final = """
SELECT CAST(ifnull(rootpage, 0) AS INTEGER) FROM sqlite_master WHERE type = 'table' AND name = ?
"""
# A WITHOUT ROWID table is stored as an index, whose interior pages contain rows too.
INDEX_INTERIOR: Final = 2
TABLE_INTERIOR: Final = 5
INDEX_LEAF: Final = 10
TABLE_LEAF: Final = 13
ENCODINGS: Final = {2: "utf-16-le", 3: "utf-16-be"}  # any other number means UTF-8
INTEGER_SIZES: Final = {1: 1, 2: 2, 3: 3, 4: 4, 5: 6, 6: 8}  # in bytes, by serial type
NULL_TYPE: Final = 0
CONSTANTS: Final = {NULL_TYPE: None, 8: 0, 9: 1}  # by serial type
FIRST_TEXT_TYPE: Final = 13  # the higher odd types are longer texts
MAX_DEPTH: Final = 20  # SQLite's own limit
DAMAGE_ERRORS: Final = IndexError, ValueError, struct.error

Record = tuple[str | int | None, ...]


class PageReader:
    """Reads a database file that no connection has open, and that has no WAL."""

    def __init__(self, file: BinaryIO) -> None:
        self._file = file
        page_size, reserved, encoding = struct.unpack_from(">16xH2xB35xI", file.read(100))
        self._page_size: int = 65536 if page_size == 1 else page_size
        self._usable_size: int = self._page_size - reserved
        self._encoding = ENCODINGS.get(encoding, "utf-8")

    def list_rowids(self, root_page: int) -> Iterator[int]:
        """Yield the rowids on the intact pages of an ordinary table, in order."""
        for kind, cell in self._list_cells(root_page, set()):
            with suppress(*DAMAGE_ERRORS):
                if kind == TABLE_LEAF:
                    _, offset = _read_varint(cell, 0)  # the size of the row
                    rowid, _ = _read_varint(cell, offset)
                    yield rowid - 2**64 if rowid >= 2**63 else rowid

    def list_serial_types(self, root_page: int) -> Iterator[list[int]]:
        """Yield the types of the stored fields of each intact row of an ordinary table."""
        for kind, cell in self._list_cells(root_page, set()):
            with suppress(*DAMAGE_ERRORS):
                if kind == TABLE_LEAF:
                    _, offset = _read_varint(cell, 0)  # the size of the row
                    _, offset = _read_varint(cell, offset)  # its rowid
                    yield _read_header(cell[offset:])[0]

    def list_records(self, root_page: int) -> Iterator[Record]:
        """Yield the intact rows of a WITHOUT ROWID table of integers and texts, key first."""
        for kind, cell in self._list_cells(root_page, set()):
            with suppress(*DAMAGE_ERRORS):
                if kind in (INDEX_INTERIOR, INDEX_LEAF):
                    yield self._decode(self._read_payload(cell))

    def _read_page(self, number: int) -> memoryview:
        if number < 2:  # the first page contains the schema
            raise ValueError
        self._file.seek((number - 1) * self._page_size)
        return memoryview(self._file.read(self._page_size))

    def _list_cells(
        self, number: int, visited: set[int], depth: int = 0
    ) -> Iterator[tuple[int, memoryview]]:
        """Yield the kind of each cell's page, and the cell without its pointer to a child."""
        if number in visited or depth > MAX_DEPTH:
            return
        visited.add(number)
        with suppress(*DAMAGE_ERRORS):
            page = self._read_page(number)
            kind, count, last_child = struct.unpack_from(">B2xH3xI", page)
            if kind in (INDEX_LEAF, TABLE_LEAF):
                for offset in struct.unpack_from(f">{count}H", page, 8):
                    yield kind, page[offset:]
            elif kind in (INDEX_INTERIOR, TABLE_INTERIOR):
                for offset in struct.unpack_from(f">{count}H", page, 12):
                    child = int.from_bytes(page[offset : offset + 4], "big")
                    yield from self._list_cells(child, visited, depth + 1)
                    yield kind, page[offset + 4 :]
                yield from self._list_cells(last_child, visited, depth + 1)

    def _read_payload(self, cell: memoryview) -> bytes:
        """Return the payload of an index cell, including the part on overflow pages."""
        size, offset = _read_varint(cell, 0)
        most, least = ((self._usable_size - 12) * share // 255 - 23 for share in (64, 32))
        local = size if size <= most else least + (size - least) % (self._usable_size - 4)
        if local > most:
            local = least
        payload = bytearray(cell[offset : offset + local])
        pointer, visited = cell[offset + local :], set()
        while len(payload) < size:
            (number,) = struct.unpack_from(">I", pointer)
            if number in visited:
                raise ValueError
            visited.add(number)
            pointer = self._read_page(number)
            payload += pointer[4 : self._usable_size]
        return bytes(payload[:size])

    def _decode(self, payload: bytes) -> Record:
        serial_types, start = _read_header(payload)
        values: list[str | int | None] = []
        for serial_type in serial_types:
            if serial_type in CONSTANTS:
                values.append(CONSTANTS[serial_type])
            elif size := INTEGER_SIZES.get(serial_type):
                values.append(int.from_bytes(payload[start : start + size], "big", signed=True))
                start += size
            elif serial_type >= FIRST_TEXT_TYPE and serial_type % 2:
                size = (serial_type - FIRST_TEXT_TYPE) // 2
                values.append(payload[start : start + size].decode(self._encoding))
                start += size
            else:
                raise ValueError
        if start != len(payload):
            raise ValueError
        return tuple(values)


def _read_header(record: bytes | memoryview) -> tuple[list[int], int]:
    """Return the serial types of a record's fields, and the offset of the first value."""
    header_size, offset = _read_varint(record, 0)
    serial_types = []
    while offset < header_size:
        serial_type, offset = _read_varint(record, offset)
        serial_types.append(serial_type)
    return serial_types, header_size


def _read_varint(data: bytes | memoryview, offset: int) -> tuple[int, int]:
    """Return a variable-length integer, and the offset that follows it."""
    value = 0
    for index in range(offset, offset + 8):
        value = value << 7 | data[index] & 0x7F
        if data[index] < 0x80:
            return value, index + 1
    return value << 8 | data[offset + 8], offset + 9
