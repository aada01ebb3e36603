"""The tasks of the scene. They signal through files in the working directory."""

import time
from pathlib import Path

from leasekit.tasks import Tasks

tasks = Tasks()


def wait_for(name):
    while not Path(name).exists():
        time.sleep(0.02)


def append(name, line):
    with open(name, "a", encoding="utf-8") as file:
        print(line, file=file)


@tasks.task(queue="reports")
def report(held, day):
    held.effect("fetch", lambda key: {"orders": 1204})
    if held.attempt == 1:
        append("fetched", day)
        wait_for("resume")
    held.effect("publish", lambda key: append("published", held.epoch))
    return {"epoch": held.epoch}


@tasks.task(queue="payments")
def charge(held, order, api_key):
    def call_provider(key):
        append("charges", key)
        wait_for("reply")
        return {"id": "ch_new"}

    return held.effect("payment", call_provider)


@tasks.task(queue="exports", lock="user/{user}")
def export(held, user):
    held.progress(124, 1000, "photo 124")
    wait_for("finish")


@tasks.task
def welcome(user):
    return f"sent to {user}"


@tasks.task(attempts=1)
def resize(photo):
    if not Path("repaired").exists():
        raise OSError(f"cannot read photo {photo}")


@tasks.task(queue="exports", cron="0 3 * * *", timezone="Europe/Berlin")
def back_up():
    pass
