"""Keep a model's reply compressed, from its first chunk to its replay.

A stream can be hundreds of times larger than its stored form, so it is only expanded in chunks.
"""

import base64
import json
import re
import zlib
from collections.abc import Iterator
from typing import Final, NamedTuple

from leasekit.records.jobs import values

MAX_STORED_LENGTH: Final = 8_000_000  # characters; less than `values.MAX_SOURCE_BYTES`
MAX_COMPRESSED_BYTES: Final = MAX_STORED_LENGTH * 3 // 4  # before Base64
COMPRESSION_LEVEL: Final = 1  # a stream is so repetitive that higher ones gain little
CHUNK_BYTES: Final = 1024 * 1024
MAX_MATCH_BYTES: Final = 4096  # of a search, where two chunks meet
USUAL_STATUS: Final = 200


class Reply(NamedTuple):
    """All that is stored of a response."""

    content_type: str
    compressed: bytes
    status: int = USUAL_STATUS

    def iter_body(self, start: int = 0) -> Iterator[bytes]:
        """Yield the body from an offset."""
        decompressor, rest = zlib.decompressobj(), self.compressed
        while chunk := decompressor.decompress(rest, CHUNK_BYTES):
            rest = decompressor.unconsumed_tail
            if start < len(chunk):
                yield chunk[start:]
            start = max(start - len(chunk), 0)

    def read_start(self, length: int) -> bytes:
        """Return the first bytes of the body."""
        return zlib.decompressobj().decompress(self.compressed, length)

    def search(self, pattern: re.Pattern[bytes]) -> re.Match[bytes] | None:
        """Return the first match in the body."""
        previous = b""
        for chunk in self.iter_body():
            if match := pattern.search(previous[-MAX_MATCH_BYTES:] + chunk):
                return match
            previous = chunk
        return None

    def pack(self) -> str | None:
        """Return the JSON to store, or None if it is too large."""
        fields: list[object] = [self.content_type, base64.b64encode(self.compressed).decode()]
        if self.status != USUAL_STATUS:
            fields.append(self.status)
        text = json.dumps(fields, separators=(",", ":"))
        return text if len(text) <= MAX_STORED_LENGTH else None


def unpack(stored: str | None) -> Reply:
    """Undo `Reply.pack`."""
    content_type, text, *status = values.decode("a model's reply", stored)
    return Reply(content_type, base64.b64decode(text), *status)


class ReplyBuffer:
    """Compresses a reply as it arrives."""

    def __init__(self, content_type: str, status: int) -> None:
        self._content_type, self._status = content_type, status
        self._compressor = zlib.compressobj(COMPRESSION_LEVEL)
        self._compressed = bytearray()

    def add(self, chunk: bytes) -> None:
        """Append to the body."""
        self._compressed += self._compressor.compress(chunk)

    def is_too_large(self) -> bool:
        """Return whether it is already certain that the reply cannot be stored."""
        return len(self._compressed) > MAX_COMPRESSED_BYTES

    def finish(self) -> Reply:
        """Return all that was added. The buffer cannot be used again."""
        self._compressed += self._compressor.flush()
        return Reply(self._content_type, bytes(self._compressed), self._status)
