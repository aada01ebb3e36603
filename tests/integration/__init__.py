"""Tests that need a server or a driver. Each starts its own servers on loopback.

    python3 -m unittest discover --top-level-directory . --start-directory tests/integration

They require psycopg and the server programs listed in tools/servers.
"""

import signal
import sys
from pathlib import Path

EXAMPLES = Path(__file__).resolve().parent.parent.parent / "examples"
GUIDES = EXAMPLES.parent / "docs" / "guides"
sys.path.append(str(EXAMPLES))  # test_types imports the stores by their original names

# Some tests send themselves SIGINT, which shells disable for background jobs.
signal.signal(signal.SIGINT, signal.default_int_handler)
