"""Fetch pages concurrently on one event loop, with one queue job per page.

    python3 -m examples.asyncio_queue /tmp/leases-asyncio

Each job has its own lease, which is renewed in the background. Ctrl-C requeues the running jobs,
and the next run fetches only the pages that are not done.
"""

import argparse
import asyncio
import sys
from pathlib import Path

from leasekit import Held
from leasekit.coroutines import add, work

PAGES = [f"page-{number}" for number in range(10)]
CONCURRENCY = 5
FETCH_TIMEOUT_SECONDS = 30


async def fetch(page: str) -> str:
    """Simulate a slow request. Replace this with a call to your HTTP client."""
    await asyncio.sleep(0.2)
    return f"<h1>{page}</h1>\n"


async def save_page(held: Held) -> None:
    """Run one job. If the request fails or times out, the job is retried with backoff."""
    print(f"fetching {held.name}")
    html = await asyncio.wait_for(fetch(held.name), FETCH_TIMEOUT_SECONDS)
    held.output.write_text(html, encoding="utf-8")  # published after this function returns


async def save_pages(directory: Path) -> list[str]:
    """Queue all pages and fetch them. Return the names of the jobs that were given up."""
    database = directory / "jobs.db"
    await add(*PAGES, db=database)
    return await work(
        save_page, output=directory / "{name}.html", concurrency=CONCURRENCY, db=database
    )


def main() -> None:
    """Run the event loop until no jobs remain."""
    parser = argparse.ArgumentParser(description="Fetch simulated pages concurrently.")
    parser.add_argument("directory", type=Path, help="where to keep the pages and the database")
    directory = parser.parse_args().directory
    directory.mkdir(parents=True, exist_ok=True)
    if failed := asyncio.run(save_pages(directory)):
        sys.exit(f"given up: {', '.join(failed)}")


if __name__ == "__main__":
    main()
