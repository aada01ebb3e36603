# /// script
# requires-python = ">=3.10"
# dependencies = []
# ///
"""Expose `leasekit.etcd` (leases and fences in etcd) as a file for `--store`.

    python3 run_experiment.py --store examples/etcd_leases.py --check results.json

In a checkout, this works without installing the package.
"""

import importlib.util
import sys
from pathlib import Path

if importlib.util.find_spec("leasekit") is None:
    sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from leasekit.etcd import EtcdError, FencedSink, LeaseTable, fresh

__all__ = ["EtcdError", "FencedSink", "LeaseTable", "fresh"]
