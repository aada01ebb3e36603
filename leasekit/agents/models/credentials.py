"""Find the credentials of a failed request, which a server or the HTTP library can quote."""

import base64
import json
import re
from collections.abc import Iterator
from typing import Any, Final
from urllib.parse import quote

from leasekit.util import redaction
from leases import suppress_errors

MIN_LENGTH: Final = 16  # characters; a shorter key can be an ordinary word, such as "ollama"
# An error shows a key without its scheme, and escapes a line break that was read with it.
PRINTABLE_WORD: Final = re.compile("[!-~]+")


def hide_credentials(request: Any) -> None:
    """Keep a request's credentials out of the errors that this process stores or logs."""
    for value in _list_values(request):
        for secret in value.strip(), *PRINTABLE_WORD.findall(value):
            if len(secret) >= MIN_LENGTH:
                in_json = json.dumps(secret)[1:-1]
                forms = secret, quote(secret, safe=""), in_json, in_json.replace("/", r"\/")
                redaction.add_known_secrets(forms)


def _list_values(request: Any) -> Iterator[str]:
    yield request.url.password or request.url.username
    for name, value in *request.headers.multi_items(), *request.url.params.multi_items():
        if name == "cookie":
            yield from (each.partition("=")[2].strip('"') for each in value.split(";"))
        elif redaction.is_name_of_credential(name):
            yield value
            scheme, _, encoded = value.partition(" ")
            if scheme.lower() == "basic":
                with suppress_errors(ValueError):
                    user, _, password = base64.b64decode(encoded).decode().partition(":")
                    yield password or user
