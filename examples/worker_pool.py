# /// script
# requires-python = ">=3.10"
# dependencies = []
# ///
"""Launch the chaos harness in tests/faults/chaos/worker_pool.py. `--help` describes it."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tests.faults.chaos.worker_pool import main

if __name__ == "__main__":
    sys.exit(main())
