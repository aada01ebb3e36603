"""Keep the rows of a long query in a temporary file, so that its transaction can end at once."""

import io
import marshal
import weakref
from collections.abc import Callable, Iterator
from typing import IO, Any, Final
lazy import tempfile

from leases import raise_if_interrupt

PAGE_ROWS: Final = 2000


class RowSpool:
    """Rows that can be iterated any number of times, with one page in memory.

    Args:
        fetch: Returns that many further rows, or fewer at the end.
    """

    def __init__(self, fetch: Callable[[int], list[tuple[Any, ...]]]) -> None:
        self._file: IO[bytes] = io.BytesIO()
        self._page_sizes: list[int] = []  # in bytes
        page = fetch(PAGE_ROWS)
        if len(page) == PAGE_ROWS:
            self._open_file()
        while len(page) == PAGE_ROWS:
            self._page_sizes.append(self._file.write(marshal.dumps(page)))
            page = fetch(PAGE_ROWS)
        self._last_page = page

    def _open_file(self) -> None:
        try:
            self._file = tempfile.TemporaryFile()  # noqa: SIM115
        except OSError as error:  # no directory is writable, so the rows stay in memory
            raise_if_interrupt(error)
            return
        weakref.finalize(self, self._file.close)

    def __iter__(self) -> Iterator[tuple[Any, ...]]:
        offset = 0
        for size in self._page_sizes:
            self._file.seek(offset)
            yield from marshal.loads(self._file.read(size))
            offset += size
        yield from self._last_page
