# /// script
# requires-python = ">=3.10"
# dependencies = ["psycopg[binary]>=3.1.2"]
# ///
"""Expose `leasekit.postgres` (leases and fences in PostgreSQL) as a file for `--store`.

    python3 run_experiment.py --store examples/postgres_leases.py --check results.json

In a checkout, this works without installing the package. It requires psycopg.
"""

import importlib.util
import sys
from pathlib import Path

if importlib.util.find_spec("leasekit") is None:
    sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from leasekit.postgres import FencedSink, LeaseTable, fresh

__all__ = ["FencedSink", "LeaseTable", "fresh"]
