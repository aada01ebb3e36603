"""Translate SQLAlchemy's URLs for libpq, and find and validate the schema's name."""

import re
from typing import Final
from urllib.parse import parse_qs, quote, unquote, urlencode

from psycopg.conninfo import make_conninfo

from leasekit.backends.postgres.driver import effective_options, parse
from leases import PASSWORD_PATTERN, check_name

MAX_SCHEMA_BYTES: Final = 63  # the server truncates longer names
SEARCH_PATH: Final = re.compile(r"(?<!\S)(?:-c\s*|--)search[-_]path=((?:\\.|\S)*)", re.IGNORECASE)
IDENTIFIER: Final = re.compile(r'"(?P<quoted>(?:[^"]|"")+)"|(?P<unquoted>[^\s",]+)')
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
    if "@" in match["database"]:  # it may follow the rest of a password, so `parse` must refuse it
        database = database.replace("%40", "@")
    options = parse_qs(match["query"])
    hosts = options.get("host", [])
    is_server_list = len(hosts) > 1 or any(re.fullmatch(r"[^:/]*:\d+", host) for host in hosts)
    if is_server_list and "port" not in options:
        options["host"] = [host.partition(":")[0] for host in hosts]
        options["port"] = [host.partition(":")[2] for host in hosts]
    joined = {name: ",".join(values) for name, values in options.items()}
    query = urlencode(joined, quote_via=quote, errors="surrogatepass")
    return f"postgresql://{user}:{password}@{match['host']}/{database}?{query}"


def escape_option(value: str) -> str:
    """Return a value as the server reads it in the connection's `options`."""
    return re.sub(r"[\\\s]", r"\\\g<0>", value)


def to_url(conninfo: str, schema: str | None) -> str:
    """Return a URL that has the parameters of `conninfo`, and names the schema if there is one."""
    parameters = parse(conninfo)
    if schema is not None:
        is_plain = re.fullmatch("[a-z0-9_]+", schema)
        identifier = schema if is_plain else '"' + schema.replace('"', '""') + '"'
        option = "-csearch_path=" + escape_option(identifier)
        parameters["options"] = f"{effective_options(conninfo)['options']} {option}".lstrip()

    def take(name: str, prefix: str = "") -> str:
        """An empty value overrides the environment, which only the query can express."""
        return prefix + quote(parameters.pop(name), safe="") if parameters.get(name) else ""

    login = take("user") + take("password", ":")
    location = take("host") + take("port", ":") + "/" + take("dbname")
    url = f"postgresql://{login}@{location}" if login else f"postgresql://{location}"
    return f"{url}?{urlencode(parameters, quote_via=quote)}" if parameters else url


def split_search_path(conninfo: str) -> tuple[str | None, str]:
    """Return any `search_path` in the startup options, and `conninfo` without that option.

    The options can also come from PGOPTIONS or a service file. They are read as the server would
    read them.
    """
    options = effective_options(conninfo)["options"]
    search_paths = SEARCH_PATH.findall(options)
    if not search_paths:
        return None, conninfo
    other_options = SEARCH_PATH.sub("", options).strip()
    return re.sub(r"\\(.)", r"\1", search_paths[-1]), make_conninfo(conninfo, options=other_options)


def names_schema(conninfo: str) -> bool:
    """Return whether `conninfo` itself sets `search_path`. Raise ValueError if it is invalid."""
    return bool(SEARCH_PATH.search(parse(conninfo).get("options", "")))


def parse_schema(search_path: str) -> str:
    """Return the only schema in a search path, or raise ValueError."""
    if not (match := IDENTIFIER.fullmatch(search_path)):
        raise ValueError("the URL must name a schema: ?options=-csearch_path%3DNAME")
    if match["quoted"]:
        return match["quoted"].replace('""', '"')
    return match["unquoted"].encode().lower().decode()  # the server folds only ASCII letters


def check_schema_name(name: str) -> None:
    """Raise TypeError or ValueError unless `name` is valid as a table's `database` argument."""
    check_name("database", name)
    if "://" in name or re.search(PASSWORD_PATTERN, name):  # error messages quote the schema
        raise ValueError("database must be a schema name; pass a connection string as server=")
    if len(name.encode()) > MAX_SCHEMA_BYTES:
        raise ValueError(
            f"database must be a schema name of at most {MAX_SCHEMA_BYTES} bytes: {name!r}"
        )
