"""Translate SQLAlchemy's `postgresql+DRIVER://` URLs for libpq."""

from __future__ import annotations

import re
from typing import Final
from urllib.parse import parse_qs, quote, unquote, urlencode

SQLALCHEMY_URL: Final = re.compile(
    r"postgres(?:ql)?\+\w+://(?:(?P<user>[^:/]*)(?::(?P<password>[^@]*))?@)?"
    r"(?P<host>[^/?]*)/?(?P<database>[^?]*)\??(?P<query>.*)"
)


def to_libpq(url: str) -> str:
    """Return the libpq form of a URL with a driver suffix, and any other string unchanged.

    SQLAlchemy requires less escaping than libpq, reads a + in the query as a space, and lists
    several servers as `?host=a:5432&host=b:5432`.
    """
    if not (match := SQLALCHEMY_URL.fullmatch(url)):
        return url
    if any("=" not in field for field in match["query"].split("&") if field):
        return url  # libpq refuses it: the field may be the rest of a password with an unescaped &
    user, password, database = (
        quote(unquote(match[part] or ""), safe="", errors="surrogatepass")
        for part in ("user", "password", "database")
    )
    options = parse_qs(match["query"])
    hosts = options.get("host", [])
    is_server_list = len(hosts) > 1 or any(re.fullmatch(r"[^:/]*:\d+", host) for host in hosts)
    if is_server_list and "port" not in options:
        options["host"] = [host.partition(":")[0] for host in hosts]
        options["port"] = [host.partition(":")[2] for host in hosts]
    joined = {name: ",".join(values) for name, values in options.items()}
    query = urlencode(joined, quote_via=quote, errors="surrogatepass")
    return f"postgresql://{user}:{password}@{match['host']}/{database}?{query}"
