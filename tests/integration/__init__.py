"""Tests that need a server or a driver, in one directory for each requirement.

Every directory requires PostgreSQL and psycopg. The table lists what each requires in addition.

    postgres/   PgBouncer
    drivers/    PgBouncer, and the drivers, frameworks and HTTP clients of the group `dev`
    etcd/       etcd
    uwsgi/      uWSGI
    agents/     the groups `dev` and `agents`
    survey/     the packages of benchmarks/survey

support/ contains the fixtures that they share. The tests start their own servers on the loopback
interface, with the programs listed in tools/servers. To run one directory:

    python3 -m unittest discover --top-level-directory . --start-directory tests/integration/etcd
"""

import signal
from pathlib import Path

EXAMPLES = Path(__file__).resolve().parent.parent.parent / "examples"
GUIDES = EXAMPLES.parent / "docs" / "guides"

# Some tests send themselves SIGINT, which shells disable for background jobs.
signal.signal(signal.SIGINT, signal.default_int_handler)
