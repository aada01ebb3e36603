"""Tell apart the errors that share the code SQLITE_ERROR. For others, see `leases.result_code`."""

import re
import sqlite3
from typing import Final

from leases import result_code

_MISSING_OBJECT: Final = r"(?:no such|unknown(?= function)) (\w+)"


def find_missing_kind(error: BaseException) -> str | None:
    """Return the kind of object that a statement lacks, such as "table" or "function", if any."""
    if result_code(error) not in (sqlite3.SQLITE_ERROR, sqlite3.SQLITE_OK):  # as for a wrapper
        return None
    found = re.match(_MISSING_OBJECT, str(error))  # a name or a path can only follow it
    return found[1] if found else None
