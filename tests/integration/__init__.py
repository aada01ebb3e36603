"""Tests that need a server or a driver. Each starts its own servers on loopback.

    python3 -m unittest discover --top-level-directory . --start-directory tests/integration

They require psycopg and the server programs listed in examples/serve.py.
"""

import signal
import sys
from pathlib import Path

EXAMPLES = Path(__file__).resolve().parent.parent.parent / "examples"
GUIDES = EXAMPLES.parent / "docs" / "guides"
sys.path.append(str(EXAMPLES))  # serve.py is there, and the stores' names of the first release

# Tests interrupt themselves, which a job in the background would ignore, as shells start it.
signal.signal(signal.SIGINT, signal.default_int_handler)
