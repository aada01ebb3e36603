"""Locate the queue, which is in Django's own database."""

from urllib.parse import quote, urlencode

from django.db import connection
from psycopg.pq import Conninfo

LIBPQ_KEYWORDS = {option.keyword.decode() for option in Conninfo.get_defaults()}


def queue_url() -> str:
    """Return the URL of the current database, which is another one during a test."""
    parameters = connection.get_connection_params()
    query = {key: parameters[key] for key in LIBPQ_KEYWORDS if parameters.get(key) is not None}
    return "postgresql://?" + urlencode(sorted(query.items()), quote_via=quote)
