"""The client of `effect_receiver`. As a script, it sends one request and prints the receipt.

    python3 -I -S effect_client.py PORT WORKER JOB STEP

It never retries and has no timeout. It uses plain sockets, because shell workers start it for every
job and `http.client` is slow to import.
"""

import os
import socket
import sys

HOST = "127.0.0.1"
NO_KEY = "none"  # for a request that is not an effect


def send_request(worker: int, job: str, step: str, key: str) -> bytes:
    """Return a request that has an effect. The reply is its receipt."""
    headers = f"Idempotency-Key: {key}\r\nWorker: {worker}\r\nJob: {job}\r\nStep: {step}\r\n"
    return f"POST / HTTP/1.0\r\n{headers}\r\n".encode()


def lookup_request(key: str) -> bytes:
    """Return a request for the receipt of an earlier request."""
    return f"GET /{key} HTTP/1.0\r\n\r\n".encode()


def parse_reply(reply: bytes) -> str | None:
    """Return the receipt, or None if a lookup found none."""
    head, _, body = reply.decode().partition("\r\n\r\n")
    if head.startswith("HTTP/1.0 404"):
        return None
    if not head.startswith("HTTP/1.0 200") or not body:
        raise ConnectionError(f"invalid reply: {reply!r}")
    return body


def exchange(port: int, request: bytes) -> str | None:
    """Send a request, and return the receipt."""
    with socket.socket() as connection:
        connection.connect((HOST, port))
        connection.sendall(request)
        with connection.makefile("rb") as reply:
            return parse_reply(reply.read())


if __name__ == "__main__":
    port, worker, job, step = sys.argv[1:]
    key = os.environ.get("LEASE_KEY", NO_KEY)
    print(exchange(int(port), send_request(int(worker), job, step, key)), end="")
