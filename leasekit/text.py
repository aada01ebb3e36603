"""Make text that comes from users safe to store and to display."""

from __future__ import annotations

import re
from typing import Final

from leasekit.backends.passwords import redact

JOINERS: Final = "\u200c\u200d"  # needed to spell Persian and Hindi, and harmless on a terminal
MAX_REASON_LENGTH: Final = 4000  # characters
# A password outside a URL, as in a libpq connection string or an assignment to PGPASSWORD.
PASSWORD_ASSIGNMENT: Final = r"""(?i)(password["']?\s*=\s*)(?:'(?:\\.|[^'\\])*'|"[^"]*"|[^\s&]+)"""
# A quoted secret, as in source code or a `repr`: api_key="..." or {'client_secret': '...'}
QUOTED_SECRET: Final = (
    r"""(?i)((?:password|secret|token|api[_-]?key|authorization)(?:["']\s*:|\s*=)\s*)"""
    r"""b?(?:'(?:\\.|[^'\\])*'?|"(?:\\.|[^"\\])*"?)"""
)


def storable_text(message: str, max_length: int = MAX_REASON_LENGTH) -> str:
    """Return a message without passwords, of bounded length, and valid in any database."""
    may_have_password = "=" in message or "@" in message or ":" in message
    if not may_have_password and len(message) <= max_length and message.isprintable():
        return message  # the usual case, for which the rest would slow down short jobs
    text = redact(message[: 2 * MAX_REASON_LENGTH])  # first, or the cut could split a URL
    for pattern in PASSWORD_ASSIGNMENT, QUOTED_SECRET:
        text = re.sub(pattern, r"\1***", text)
    if len(text) > max_length:
        text = f"{text[:max_length]}... (truncated)"
    return text.replace("\0", "\\x00").encode(errors="backslashreplace").decode()


def escape_unprintable(text: str) -> str:
    """Escape unprintable characters, so that `text` cannot send commands to a terminal."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c in JOINERS else ascii(c)[1:-1] for c in text)
