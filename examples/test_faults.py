#!/usr/bin/env python3
# /// script
# requires-python = ">=3.10"
# dependencies = ["psycopg[binary]>=3.1.2"]
# ///
"""Run the server fault-injection tests: python3 examples/test_faults.py [--majority]

The tests in tests/integration/etcd/ start their own PostgreSQL and etcd servers, kill them while
workers compete for leases, and restore old backups. With --majority, they also kill a majority of
an etcd cluster. Other options are passed to unittest.
"""

import os
import sys
from pathlib import Path

TESTS = ("test_faults", "test_restores", "test_invariants")

if __name__ == "__main__":
    options = sys.argv[1:]
    if "--majority" in options:
        options.remove("--majority")
        os.environ["LEASES_MAJORITY"] = "1"
    os.chdir(Path(__file__).resolve().parent.parent)
    names = [f"tests.integration.etcd.{test}" for test in TESTS]
    os.execv(sys.executable, [sys.executable, "-m", "unittest", *options, *names])
