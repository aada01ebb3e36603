"""Make text that comes from users safe to store and to display."""

from typing import Final

from leasekit.util.redaction import redact_message, redact_named_secrets

JOINERS: Final = "\u200c\u200d"  # needed to spell Persian and Hindi, and harmless on a terminal
MAX_REASON_LENGTH: Final = 4000  # characters
MAX_LISTED: Final = 5  # items in a message


def storable_text(
    message: str, max_length: int = MAX_REASON_LENGTH, *, is_replayed: bool = False
) -> str:
    """Return a message without secrets, of bounded length, and valid in any database."""
    redact = redact_named_secrets if is_replayed else redact_message
    text = redact(message[: 2 * MAX_REASON_LENGTH])  # first, or the cut could split a URL
    if len(text) > max_length:
        text = f"{text[:max_length]}... (truncated)"
    return text.replace("\0", "\\x00").encode(errors="backslashreplace").decode()


def escape_unprintable(text: str) -> str:
    """Escape unprintable characters, so that `text` cannot send commands to a terminal."""
    if text.isprintable():
        return text
    return "".join(c if c.isprintable() or c in JOINERS else ascii(c)[1:-1] for c in text)


def abbreviate(items: list[str]) -> str:
    """Join the first items with commas, and count the rest."""
    listed, rest = items[:MAX_LISTED], items[MAX_LISTED:]
    return ", ".join(listed) + (f" and {len(rest):,} more" if rest else "")
