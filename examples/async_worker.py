# /// script
# requires-python = ">=3.10"
# dependencies = []
# ///
"""Launch the chaos harness in tests/faults/chaos/async_worker.py. `--help` describes it.

For code to copy, see asyncio_queue.py.
"""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tests.faults.chaos.async_worker import main

if __name__ == "__main__":
    sys.exit(main())
