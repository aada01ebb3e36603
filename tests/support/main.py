"""What `python3 test_leases.py` does in a clone: options of its own, and all tests side by side."""

from __future__ import annotations

import argparse
import random
import sys
import unittest

import test_leases
from experiment.adapters import process
from experiment.adapters.stores import fresh, load_store
from tests.conformance.soak import soak
from tests.support.runner import Loader, StoreRunner, use_ram_disk


def main() -> None:
    """Take what is about stores and --soak SECONDS, and leave the other options to unittest."""
    parser = argparse.ArgumentParser(
        "test_leases.py", usage=argparse.SUPPRESS, add_help=False, allow_abbrev=False
    )
    parser.add_argument("--store", default="")
    parser.add_argument("--process", type=process.command)
    parser.add_argument("--patience", type=float, default=15)
    parser.add_argument("--soak", type=float)
    parser.add_argument("--seed", type=int)
    options, rest = parser.parse_known_args()
    if {"-h", "--help"} & {*rest}:
        print(test_leases.__doc__)
    use_ram_disk()
    if options.soak is not None and (rest or not options.soak > 0):
        parser.error("--soak requires a duration of more than 0 seconds; no tests may be named")
    if options.soak is None and options.seed is not None:
        parser.error("--seed requires --soak")
    if options.process and options.store:
        parser.error("--process and --store are mutually exclusive")
    try:
        if options.process:
            options.store = process.use(options.process, options.patience)
        with fresh(load_store(options.store)):
            pass
        if options.soak is not None:
            first = random.randrange(10**9) if options.seed is None else options.seed
            sys.exit(soak(options.store, options.soak, first))
        loader = Loader(options.store, options.process)
        runner = StoreRunner if options.store else None
        argv = [sys.argv[0], *rest]
        unittest.main(module="test_leases", testRunner=runner, testLoader=loader, argv=argv)
    except Exception as error:  # it can't be imported, or no server answers
        if not options.store and options.soak is None:
            raise  # it's a bug of the tests
        store = options.process or options.store
        print(f"test_leases.py: {store}: {' '.join(str(error).split())}", file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        print("test_leases.py: interrupted", file=sys.stderr)
        sys.exit(130)
