#!/usr/bin/env python3
# /// script
# requires-python = ">=3.10"
# ///
"""An alias of `tools.servers`, both as a command and for `import serve`."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from tools.servers import (
    KINDS,
    LOOPBACK,
    Etcd,
    Postgres,
    Redis,
    Server,
    ServerError,
    ZooKeeper,
    etcd,
    main,
    postgres,
    program,
    redis,
    wait_for,
    zookeeper,
)

__all__ = [
    "KINDS",
    "LOOPBACK",
    "Etcd",
    "Postgres",
    "Redis",
    "Server",
    "ServerError",
    "ZooKeeper",
    "etcd",
    "main",
    "postgres",
    "program",
    "redis",
    "wait_for",
    "zookeeper",
]

if __name__ == "__main__":
    sys.exit(main("serve.py"))
