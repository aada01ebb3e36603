"""Hide the passwords in database URLs. Requires no database driver."""

from __future__ import annotations

import re
from typing import Final

# A password can contain an unescaped @, so it extends to the last one before the host.
_REST_OF_PASSWORD: Final = r"(?:[^?\s]*@)?(?:[^/\s=]*@)?"
PASSWORDS: Final = (
    # SQLAlchemy allows an unescaped @ in the user name, and anything but @ in the password.
    rf"(\+\w+://[^:/]*:)[^@]+@{_REST_OF_PASSWORD}",
    # An @ that follows both a / and a ? is part of the query: //host:5432/jobs?user=me@example.com
    rf"(://[^:/@]*:)(?:[^/@]+|[^?@\s]+)@{_REST_OF_PASSWORD}",
    # A user name can contain an @ too. The next @ ends the password, unless it is in the query.
    rf"(://[^:/?\[\s]*@[^:/?\[\s]*:)(?![^@]*\?[^@]*=)[^@\s]+@{_REST_OF_PASSWORD}",
)
PARAMETER: Final = r"(?<=[?&])([^?&=]+)=[^&]+"
SECRET_PARAMETERS: Final = frozenset(
    ("password", "sslpassword", "oauth_client_secret", "scram_client_key", "scram_server_key")
)


def redact(text: str) -> str:
    """Replace the passwords in a URL, or in a message that quotes one, with `***`."""
    for pattern in PASSWORDS:
        text = re.sub(pattern, r"\1***@", text)
    return re.sub(PARAMETER, _redact_parameter, text)


def _redact_parameter(match: re.Match[str]) -> str:
    from urllib.parse import unquote  # slow to import

    return f"{match[1]}=***" if unquote(match[1]).strip() in SECRET_PARAMETERS else match[0]
