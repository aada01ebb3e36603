"""Forward connections to a local port, and delay each request. Print the port to connect to.

python3 -m benchmarks.slow_link PORT MILLISECONDS
"""

import socket
import sys
import time
from contextlib import suppress
from threading import Thread
from typing import Final

from tools.servers import LOOPBACK

BUFFER_BYTES: Final = 65536


def main() -> None:
    """Serve until the process is killed."""
    port, delay_ms = map(int, sys.argv[1:])
    with socket.create_server((LOOPBACK, 0)) as listener:
        print(listener.getsockname()[1], flush=True)
        while True:
            client, _ = listener.accept()
            server = socket.create_connection((LOOPBACK, port))
            Thread(target=_forward, args=(client, server, delay_ms), daemon=True).start()
            Thread(target=_forward, args=(server, client, 0), daemon=True).start()


def _forward(source: socket.socket, target: socket.socket, delay_ms: int) -> None:
    with suppress(OSError), source:
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(BUFFER_BYTES):
            if delay_ms:
                time.sleep(delay_ms / 1000)
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)


if __name__ == "__main__":
    main()
