"""The programs that fill the dumps, and the handlers that finish their jobs.

`write_dump` runs each function of `PARTS` in a process of its own, with a release's library. A part
imports what it needs, because an early release lacks the rest. A test then passes the same handler
to today's worker, and finds in `calls` what has acted again.
"""

import dataclasses
import logging
import os
import signal
import sqlite3
import sys
import time
from contextlib import closing, contextmanager
from pathlib import Path
from typing import TypedDict

calls = []


def is_filling():
    return __name__ == "__main__"


def is_postgres():
    return "://" in os.environ["LEASES_DB"]


def act(*call):
    calls.append(call)
    return list(call)


def fail_while_filling():
    if is_filling():
        raise RuntimeError("broken")


# ---- Leases and sinks


def fill_leases():
    from leases import FencedSink, LeaseTable

    with LeaseTable(os.environ["LEASES_DB"]) as table, FencedSink(os.environ["LEASES_DB"]) as sink:
        table.claim("done", "A", now=0, ttl=10)
        lease = table.claim("done", "B", now=10, ttl=10)
        sink.write("done", lease.epoch, "new")
        table.complete(lease, "new", now=11)
        sink.write("open", table.claim("open", "A", now=0, ttl=10).epoch, "half")


# ---- Edit copies


def fill_edit():
    from leasekit.__main__ import main

    Path("plan.md").write_text("one\ntwo\nthree\n")
    main(["edit", "plan.md", "--begin", "draft.md"])
    Path("draft.md").write_text("one\ntwo\nthree\nfour\n")


# ---- Jobs


def fill_jobs():
    """Leave a job in every state, and exit during an attempt, as a worker that is killed does."""
    from leasekit import add, cancel, hold, work

    def handle(held):
        if held.name == "dead":
            os._exit(0)
        if held.name != "done":
            raise RuntimeError("broken")
        held.output.write_text("report")

    with hold("once", once=True):
        pass
    add("done", "given up", "cancelled")
    cancel("cancelled")
    work(handle, attempts=1, output="{name}.txt")
    add("backoff", "dead", "z waiting", "a waiting é")
    work(handle, ttl=600, output="{name}.txt")


def fill_payloads():
    from leasekit import add, forget, work

    add("echo", "forgotten", payload={"text": "é"}, queue="payloads")
    work(lambda held: held.payload, queue="payloads")
    forget("forgotten")
    add("later", payload=[1, None], queue="payloads", delay=600)
    add("urgent", payload=2, queue="payloads", priority=3)


def fill_uncounted():
    """Exit once a shutdown has taken the attempt out of the count."""
    from leasekit import add, status, work

    def handle(held):
        signal.raise_signal(signal.SIGTERM)
        while status(held.name).jobs[0].attempts:
            time.sleep(0.01)
        os._exit(0)

    add("uncounted", queue="uncounted")
    work(handle, queue="uncounted", grace=600, ttl=600)


def fill_crashed():
    """Exit during an attempt. The second run takes over from the first, and stores that reason."""
    from leasekit import add, work

    add("crashed", queue="crashed")
    work(lambda held: os._exit(0), queue="crashed", ttl=1)


# ---- Fenced transactions


def open_shop():
    if is_postgres():
        import psycopg

        return psycopg.connect(os.environ["LEASES_DB"])
    return sqlite3.connect("shop.db")


def pay(held):
    from leasekit.sql import fence, record_once

    with closing(open_shop()) as shop:
        fence(shop, held)
        if record_once(shop, held, "payment"):
            act(held.name, "payment")
        shop.commit()
    fail_while_filling()


def fill_operations():
    from leasekit import add, forget, work
    from leasekit.sql import create_tables

    with closing(open_shop()) as shop:
        create_tables(shop)
        shop.commit()
    add("paid", "paid again", queue="operations")
    work(pay, queue="operations", attempts=1)
    forget("paid again")  # so that its next job has a generation
    add("paid again", queue="operations")
    work(pay, queue="operations", attempts=1)


# ---- Effects


def send_mail(held):
    def send(key):
        if is_filling() and held.name in ("unknown", "resolved"):
            raise TimeoutError
        return act(held.name, "mail")

    receipt = held.effect("mail", send)
    if is_filling() and held.name == "running":
        os._exit(0)
    if held.name == "failed":
        fail_while_filling()
    return receipt


def fill_effects():
    from leasekit import add, resolve, work

    add("sent", "failed", "unknown", "resolved", queue="effects")
    work(send_mail, queue="effects", attempts=1)
    resolve("resolved", "mail", attempt=1, done="found")
    add("running", priority=1, queue="effects")
    add("waiting", queue="effects")
    work(send_mail, queue="effects", ttl=600)


def fill_retention():
    from leasekit import retention

    retention(max_events=5000)


def take_path(held, path=("mail", "refund")):
    for step in path:
        held.effect(step, lambda key, step=step: act(held.name, step))
    fail_while_filling()


def fill_marks():
    from leasekit import add, work

    def handle(held):
        held.require_replay()
        take_path(held)

    add("marked", queue="marks")
    work(handle, queue="marks", attempts=1)


# ---- Tasks


def define_tasks():
    from leasekit import GiveUp
    from leasekit.tasks import Tasks

    tasks = Tasks()

    @tasks.task(queue="hooks")
    def notify(held, name, state, reason, arguments):
        act("notify", state, arguments)

    @tasks.task(queue="tasks", lock="account/{account}", on_give_up=notify)
    def deposit(held, account, amount):
        if amount < 0:
            raise GiveUp("negative")
        held.effect("pay", lambda key: act("pay", amount))
        if is_filling():
            os._exit(0)

    @tasks.task(queue="schedule", every=60)
    def sweep(held):
        act("sweep")

    return tasks, deposit


def fill_tasks():
    """Leave a schedule, a hook's job, a lock whose holder has died, and a job that needs it."""
    tasks, deposit = define_tasks()
    tasks.work(queues=["schedule"])
    for amount in -1, 1, 2:
        deposit.add("ada", amount)
    tasks.work(queues=["tasks"], ttl=600)


def define_family():
    from leasekit.tasks import Tasks

    tasks = Tasks()

    @tasks.task(queue="children")
    def resize(photo):
        act("resize", photo)

    @tasks.task(queue="parents")
    def resize_all(held):
        resize.add(1)
        if is_filling():
            held.progress(1, 2, "resized é")
            exit_once_listed(held)
        resize.add(2)

    @tasks.task(queue="unique", unique=True)
    def reindex(page):
        if is_filling():
            os._exit(0)
        return act("reindex", page)

    return tasks, resize_all, reindex


def exit_once_listed(held):
    """Exit as soon as the worker has stored its own row and the job's progress."""
    from leasekit import list_workers, status

    while not (list_workers() and status(held.name).jobs[0].progress):
        time.sleep(0.1)
    os._exit(0)


def fill_children():
    """Leave a dead worker, and its job with progress and with one of two children."""
    tasks, resize_all, _reindex = define_family()
    resize_all.using(name="parent").add()
    tasks.work(queues=["parents"], ttl=600)


def fill_unique():
    """Leave a unique job whose worker has died, and two that it has absorbed."""
    tasks, _resize_all, reindex = define_family()
    for _ in range(3):
        reindex.add(7)
    tasks.work(queues=["unique"], ttl=600)


# ---- Tools


@dataclasses.dataclass
class Letter:
    lines: list


def call_tool(held, bodies=("bad", "good")):
    @held.tool(once_per=["to"], refusals=[LookupError])
    def send(to, letter, body, options=(1.0, None, "é" * 200)) -> Letter | str:
        act(held.name, body)
        if body == "bad":
            raise LookupError("no")
        return Letter(["sent"]) if held.name == "typed" else "sent"

    replies = []
    for body in bodies:
        try:
            replies.append(str(send("ada", Letter([2.5]), body)))
        except LookupError as error:
            replies.append(str(error))
    fail_while_filling()
    return replies


def fill_tools(name="tool"):
    from leasekit import add, work

    add(name, queue="tools")
    work(call_tool, queue="tools", attempts=1)


# ---- Agents


def ask_model(path="chat/completions", **options):
    import httpx2

    from leasekit.agents import http_client

    def serve(request):
        act("model", path)
        return httpx2.Response(201, json={"choices": [{"text": f"from the dump: {is_filling()}"}]})

    messages = [
        {"role": "system", "content": "It is 2027-01-02 in Zürich."},
        {"tool_calls": [{"id": "1", "type": "function", "function": {"name": "search"}}]},
        {"role": "tool", "tool_call_id": "1", "content": "found"},
    ]
    with http_client(transport=httpx2.MockTransport(serve), **options) as client:
        reply = client.post(f"http://model.invalid/{path}", json={"messages": messages})
    return reply.json()["choices"][0]["text"]


def run_agent(held):
    options = {"path": "listed", "record": ["/listed"]} if held.name == "listed" else {}
    text = ask_model(**options)
    held.tool(once_per=[])(act)(held.name, text)
    fail_while_filling()
    return text


def fill_replies(name="agent"):
    from leasekit import add, work

    add(name, queue="agents")
    work(run_agent, queue="agents", attempts=1)


class State(TypedDict):
    outcome: str


@contextmanager
def open_saver():
    if is_postgres():
        from langgraph.checkpoint.postgres import PostgresSaver

        manager = PostgresSaver.from_conn_string(os.environ["LEASES_DB"])
    else:
        from langgraph.checkpoint.sqlite import SqliteSaver

        manager = SqliteSaver.from_conn_string("graph.db")
    with manager as saver:
        saver.setup()
        yield saver


def run_turn(held):
    """Ask a model, call a tool and ask a person. The thread "broken" fails before it asks."""
    from langgraph.graph import StateGraph
    from langgraph.types import Command, interrupt

    from leasekit.langgraph import turn

    thread, _, number = held.name.partition("/")

    @held.tool(once_per=["text"])
    def note(text):
        act(thread, "note")

    def settle(state):
        text = ask_model()
        note(text)
        if thread == "broken":
            fail_while_filling()
        return {"outcome": f"{text}, {interrupt('Refund?')}"}

    builder = StateGraph(State).add_node(settle).set_entry_point("settle")
    message = {"outcome": ""} if number == "1" else Command(resume="approved")
    with open_saver() as saver, turn(saver, held, thread) as this:
        graph = builder.compile(checkpointer=this.checkpointer)
        state = graph.invoke(None if this.has_started else message, this.config, durability="sync")
    return state["outcome"]


def fill_turns():
    from leasekit import add, work

    add("asked/1", "broken/1", queue="turns")
    work(run_turn, queue="turns", attempts=1)


PARTS = {
    "leases": fill_leases,
    "edit": fill_edit,
    "jobs": fill_jobs,
    "payloads": fill_payloads,
    "uncounted": fill_uncounted,
    "crashed": fill_crashed,
    "operations": fill_operations,
    "effects": fill_effects,
    "retention": fill_retention,
    "marks": fill_marks,
    "tasks": fill_tasks,
    "children": fill_children,
    "unique": fill_unique,
    "tools": fill_tools,
    "typed": lambda: fill_tools("typed"),
    "replies": fill_replies,
    "listed": lambda: fill_replies("listed"),
    "turns": fill_turns,
}

if __name__ == "__main__":
    logging.disable()
    PARTS[sys.argv[1]]()
