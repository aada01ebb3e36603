#!/usr/bin/env python3
"""Check whether litequeue lets a stale worker requeue a message that another worker holds.

    python3 litequeue_late.py

Worker A pops a message and stalls. The message is requeued, and B pops it. A then requeues it. Up
to version 0.9, `retry` takes only the message ID, so C receives the message that B is processing.
Later versions also require the claim ID.

Exits with status 1 if C received the message, or 0 otherwise.
"""

import inspect
import sys
import tempfile
from pathlib import Path
from typing import Any

from litequeue import LiteQueue  # type: ignore[import-untyped]


def main() -> int:
    """Run the scenario and return the exit status."""
    with tempfile.TemporaryDirectory() as folder:
        queue = LiteQueue(Path(folder, "queue.db"))
        queue.put("job")

        def free(message: Any) -> None:
            """Requeue a message, passing the claim ID if this version accepts one."""
            words = {"claim_id"} & {*inspect.signature(queue.retry).parameters}
            queue.retry(message.message_id, **{word: getattr(message, word) for word in words})

        late = queue.pop()
        free(late)
        print("B received:", queue.pop().data)
        free(late)
        third = queue.pop()
        print("after stale worker A called retry(), C received:", third and third.data)
        queue.close()
    return int(third is not None)


if __name__ == "__main__":
    sys.exit(main())
