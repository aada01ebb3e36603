"""Entry point of `python3 -m tools.servers`."""

import sys

from tools.servers.cli import main

if __name__ == "__main__":
    sys.exit(main())
