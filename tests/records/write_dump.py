"""Write the dumps of a release, from that release's own source tree.

    python3 -m tests.records.write_dump TREE NAME PART...

Each PART is a key of `PARTS` in `old_programs`. The dumps go to `tests/records/dumps/NAME/`. The
command needs PostgreSQL and the packages that `.ci/setup` installs.
"""

import json
import os
import re
import socket
import sqlite3
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from pathlib import Path

from tests.records.support import DUMPS, WRITTEN_AT, hash_path
from tools import servers

PROGRAMS = Path(__file__).with_name("old_programs.py")
SCHEMA = "dumped"
# What pg_dump adds for a whole database. A test loads the rest into a schema of its own.
PG_DUMP_SETTINGS = r"(?m)^(--|\\|SET |SELECT pg_catalog.set_config|CREATE SCHEMA ).*\n|^\n"


def fill(tree, parts, folder, **variables):
    environment = {**os.environ, "PYTHONPATH": tree, **variables}
    for part in parts:
        subprocess.run([sys.executable, PROGRAMS, part], cwd=folder, env=environment, check=True)


def save(path, script, folder):
    """Save a dump without this machine's names."""
    for old, new in (
        (folder, "/srv/app"),
        (str(PROGRAMS.parent), "/srv/app"),
        (sys.prefix, "/srv/venv"),
        (sys.base_prefix, "/usr"),
        (sys.argv[1], "/srv/leases"),
    ):
        script = script.replace(old, new)
    script = re.sub(rf"\b{re.escape(socket.gethostname())}(?=:\d|/srv/)", "host", script)
    path.write_text(f"{WRITTEN_AT}{time.time_ns() // 10**6}\n{script}", "utf-8")


def save_edit(path, folder):
    """Save the files of an edit. One name depends on the file's path, so it gets a placeholder."""
    files = (each for each in folder.rglob("*") if each.is_file() and ".db" not in each.name)
    texts = json.dumps(
        {str(each.relative_to(folder)): each.read_text() for each in files}, indent=2
    )
    path.write_text(texts.replace(hash_path(folder / "plan.md"), "HASH") + "\n")


def dump_sqlite(tree, parts, target):
    with tempfile.TemporaryDirectory() as folder:
        fill(tree, parts, folder, LEASES_DB=f"{folder}/jobs.db")
        if "edit" in parts:
            save_edit(target / "edit.json", Path(folder))
        for path in Path(folder).glob("*.db"):
            with closing(sqlite3.connect(path)) as connection:
                save(target / f"{path.name}.sql", "\n".join([*connection.iterdump(), ""]), folder)


def dump_postgres(tree, parts, target):
    with tempfile.TemporaryDirectory() as folder, servers.postgres() as server:
        server.ask(f"CREATE SCHEMA {SCHEMA}")
        url = f"postgresql:///postgres?options=-csearch_path%3D{SCHEMA}"
        fill(tree, parts, folder, LEASES_DB=url, **server.environment)
        command = ["pg_dump", "--inserts", "--no-owner", "--schema", SCHEMA, "postgres"]
        script = subprocess.check_output(command, env=os.environ | server.environment, text=True)
        script = re.sub(PG_DUMP_SETTINGS, "", script).replace(f"{SCHEMA}.", "")
        save(target / "postgres.sql", script, folder)


if __name__ == "__main__":
    _, tree, name, *parts = sys.argv
    (DUMPS / name).mkdir(exist_ok=True)
    dump_sqlite(tree, parts, DUMPS / name)
    if Path(tree, "leasekit").exists():
        dump_postgres(tree, parts, DUMPS / name)
