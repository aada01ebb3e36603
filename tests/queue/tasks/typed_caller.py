"""A caller of tasks, which only mypy checks. It reports an `ignore` that hides no error."""

from typing import assert_type

from leasekit import Held
from leasekit.tasks import Tasks
from leasekit.testing import run_job

tasks = Tasks()


@tasks.task(queue="mail")
def welcome(held: Held, user_id: int) -> str:
    return str(user_id)


@tasks.task
async def fetch(held: Held, *, url: str) -> None:
    assert_type(welcome(held, 1), str)


async def add_jobs() -> None:
    assert_type(welcome.add(user_id=42), str)
    assert_type(await fetch.using(delay=60).add_async(url="/"), str)
    run_job(welcome, payload={"user_id": 42})
    welcome.add()  # type: ignore[call-arg]
    welcome.add(user_id="42")  # type: ignore[arg-type]
    welcome.using(name="welcome/42").add(user=42)  # type: ignore[call-arg]
    await fetch.add_async(url=1)  # type: ignore[arg-type]
