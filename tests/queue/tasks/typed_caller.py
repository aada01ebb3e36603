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
    welcome.add()  # type: ignore[call-overload]
    welcome.add(user_id="42")  # type: ignore[call-overload]
    welcome.using(name="welcome/42").add(user=42)  # type: ignore[call-overload]
    await fetch.add_async(url=1)  # type: ignore[call-overload]


@tasks.task
def resize(path: str, width: int = 100) -> int:
    return width


@tasks.task(unique=True, backoff=(30, 300))
def reindex(page: int) -> None: ...


def call_both_forms(held: Held) -> None:
    assert_type(resize("a.png"), int)
    resize.add("a.png", width=5)
    reindex.add(1)
    run_job(resize, payload={"path": "a.png"})
    resize.add(width=5)  # type: ignore[call-arg]
    reindex.add("1")  # type: ignore[arg-type]
    reindex(held)  # type: ignore[arg-type]
    welcome(1)  # type: ignore[call-arg, arg-type]
