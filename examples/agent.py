"""Answer a ticket with a model call and an email, and repeat neither after a SIGKILL.

    python3 -m examples.agent /tmp/leases-agent

The model and the mail service are stand-ins that log each request to a file, so this needs no
network. It requires a POSIX system.
"""

import argparse
import multiprocessing
import os
import signal
from functools import partial
from pathlib import Path

from leasekit import Held, add, result, work

MODEL_LOG = Path("model.log")
MAIL_LOG = Path("mail.log")


def answer_ticket(held: Held) -> object:
    """Run the agent. Every attempt starts here, and replays the steps that have a result."""
    print(f"attempt {held.attempt}", flush=True)
    # A second model call only costs money, so it may be repeated if its outcome is unknown.
    reply = held.effect("draft", partial(ask_model, held.payload), repeat=True)
    # A second email is not acceptable. Without `check`, a person would have to resolve this step.
    return held.effect("mail", partial(send_email, reply), check=find_email)


def ask_model(question: str, key: str) -> str:
    """Stand in for a model that charges for every request."""
    with MODEL_LOG.open("a", encoding="utf-8") as log:
        print(key, question, file=log)
    print("  paid for a model call", flush=True)
    return "It ships on Monday."


def send_email(text: str, key: str) -> str:
    """Stand in for a mail service, and kill the worker before it can record the receipt."""
    with MAIL_LOG.open("a", encoding="utf-8") as log:
        print(key, text, file=log)
    print("  sent the email", flush=True)
    os.kill(os.getpid(), signal.SIGKILL)
    return "delivered"


def find_email(key: str) -> str | None:
    """Stand in for the mail service's search: return the receipt, or None."""
    if not MAIL_LOG.exists() or key not in MAIL_LOG.read_text(encoding="utf-8"):
        return None
    print("  found the earlier email", flush=True)
    return "delivered"


def main() -> None:
    """Add a ticket, and start workers until one survives."""
    parser = argparse.ArgumentParser(description="Run an agent that is killed and resumes.")
    parser.add_argument("directory", type=Path, help="where to keep the logs and the database")
    directory = parser.parse_args().directory
    directory.mkdir(parents=True, exist_ok=True)
    os.chdir(directory)

    add("ticket/42", payload="Where is my order?", db="jobs.db")
    run_worker = partial(work, answer_ticket, ttl=1, db="jobs.db")  # a short lease, to resume soon
    while True:
        worker = multiprocessing.get_context("spawn").Process(target=run_worker)
        worker.start()
        worker.join()
        if worker.exitcode != -signal.SIGKILL:
            break
        print("the worker was killed", flush=True)
    print(f"result: {result('ticket/42', db='jobs.db')}")


if __name__ == "__main__":
    main()
