"""A web service that runs jobs in the background: submit a text, then fetch its word count.

    LEASES_DB=/tmp/leases-service.db uvicorn examples.fastapi_service:app

The API and the worker share one process and one database. On shutdown, the running jobs are
requeued, and the next start runs them again.
"""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse

from leasekit import Held, JobConflict, JobFailed, JobNotFound, JobUnfinished, connect
from leasekit.coroutines import add, result, work

STATUSES = {JobUnfinished: 202, JobNotFound: 404, JobConflict: 409, ValueError: 422, JobFailed: 500}

db = connect()  # reads LEASES_DB; all requests share its connections


async def count_words(held: Held) -> dict[str, int]:
    """Run one job. The return value is stored as its result."""
    return {"words": len(held.payload["text"].split())}


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    """Run a worker for as long as the server runs."""
    with db:
        await add(db=db)  # creates the database, so that a wrong LEASES_DB stops the server now
        worker = asyncio.create_task(work(count_words, forever=True, db=db))
        yield
        worker.cancel()
        await asyncio.wait([worker])


app = FastAPI(lifespan=lifespan)


@app.put("/jobs/{name}", status_code=202)
async def submit(name: str, payload: dict[str, str]) -> None:
    """Add a job. A client can safely repeat the request."""
    await add(name, payload=payload, db=db)


@app.get("/jobs/{name}")
async def fetch(name: str) -> object:
    """Return a job's result, waiting up to a second for it."""
    return await result(name, wait=1, db=db)


async def report(request: Request, error: Exception) -> JSONResponse:
    """Give each outcome its own HTTP status."""
    return JSONResponse({"detail": str(error)}, STATUSES.get(type(error), 422))


for error_type in STATUSES:
    app.add_exception_handler(error_type, report)
