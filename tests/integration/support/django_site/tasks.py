"""Tasks of both kinds."""

import os
import sqlite3
import time
from contextlib import closing
from functools import partial
from pathlib import Path

from django.db import connection, transaction
from django.tasks import task

from leasekit import cancel, current, forget, sql
from leasekit.django import queue_url, tasks

from .models import Note, write


@tasks.task
def note(text):
    return write(text)


@tasks.task(queue="coroutines")
async def note_async(text):
    await Note.objects.acreate(text=text)
    await note.add_async(f"child of {text}")


@tasks.task(attempts=2)
def family(held, failures=0):
    held.effect("mail", lambda key: write("effect"))
    note.add("child")
    with transaction.atomic():
        sql.fence(connection, held)
        note.add("child in a transaction")
        if sql.record_once(connection, held, "once"):
            transaction.on_commit(partial(write, "callback"))
    if held.attempt <= failures:
        raise ValueError("the parent has failed")


@tasks.task(attempts=1)
def break_transaction():
    with connection.cursor() as cursor:
        cursor.execute("SELECT * FROM missing")


@tasks.task(priority=1)
def replace_job(name):
    cancel(name, db=queue_url())
    forget(name, db=queue_url())
    note.using(name=f"new {name}").add("replacement")
    cancel(note.using(name="cancelled").add("cancelled"), db=queue_url())


@tasks.task(attempts=1)
def long_block(held):
    with transaction.atomic():
        write(f"stopped: {held.lost.wait(2)}")


@tasks.task
def add_after_cancel(held):
    cancel(held.name, db=queue_url())
    with transaction.atomic():
        note.add("child of a stale parent")


@tasks.task
def hide_failure(held):
    try:
        held.effect("mail", lambda key: 1 / 0)
    except ZeroDivisionError:
        return


@task
def echo(*args, **kwargs):
    write(f"echo {args}")
    return args, kwargs


@task(queue_name="mail", priority=5)
async def echo_async(text):
    return (await Note.objects.acreate(text=text)).text


@task(takes_context=True)
def describe(context, failures=0):
    result = context.task_result
    if context.attempt <= failures:
        raise (KeyError if context.attempt == 1 else Note.DoesNotExist)("on purpose")
    result.refresh()
    return [result.id, result.status, context.attempt, current().attempt]


@task
def return_infinity():
    return float("inf")


@task
def wait_for_file():
    with Path("starts").open("a") as file:
        print(os.getpid(), file=file)
    while not Path("continue").exists():
        time.sleep(0.01)
    return "finished"


@task
def outlast_outage():
    with closing(sqlite3.connect(queue_url())) as other:
        other.execute("BEGIN IMMEDIATE")
        return current().lost.wait(20)


@task
def press_ctrl_c():
    raise KeyboardInterrupt
