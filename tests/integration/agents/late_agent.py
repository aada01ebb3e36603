"""One attempt at work that an agent joins late. Its only argument is the name of a scenario.

It imports a framework only when the scenario needs it. It prints each act, request and warning. The
first attempt fails at its end.
"""

import logging
import sys
from contextlib import suppress

from leasekit import NotPerformed, hold

SCENARIOS = {}


def scenario(function):
    SCENARIOS[function.__name__] = function
    return function


def ask(question):
    import httpx2

    from leasekit.agents import http_client

    def serve(request):
        print(question)
        message = {"role": "assistant", "content": "yes"}
        choice = {"index": 0, "finish_reason": "stop", "message": message}
        return httpx2.Response(200, json={"id": question, "choices": [choice]})

    body = {"model": "model", "messages": [{"role": "user", "content": question}]}
    with http_client(transport=httpx2.MockTransport(serve)) as client:
        client.post("http://model.invalid/v1/chat/completions", json=body)


def act(held, step):
    held.effect(step, lambda key: print(step))


def refund(held):
    if held.epoch == 1:
        raise NotPerformed("declined")
    print("refund")


@scenario
def between_effects(held):
    act(held, "before")
    ask("question")
    act(held, "after")


@scenario
def inside_effect(held):
    held.effect("outer", lambda key: [ask("inside"), act(held, "inner")], repeat=True)
    ask("outside")
    act(held, "after")


@scenario
def reordered(held):
    if held.epoch == 1:
        ask("question")
    act(held, "mail")
    if held.epoch > 1:
        ask("question")


@scenario
def tool_first(held):
    @held.tool(once_per=["method"])
    def pay(method):
        return refund(held) if method == "refund" else print(method)

    act(held, "before")
    try:
        pay("refund")
    except NotPerformed as error:
        ask(str(error))
    pay("voucher")


@scenario
def late_graph(held):
    act(held, "before")
    from langgraph.checkpoint.sqlite import SqliteSaver
    from langgraph.graph import StateGraph
    from langgraph.types import Command, interrupt

    def node(state):
        first = held.effect("approval", lambda key: interrupt("refund?"), repeat=True)
        print(first, interrupt("close?"))

    builder = StateGraph(dict).add_node(node).set_entry_point("node")
    config = {"configurable": {"thread_id": "thread"}}
    with SqliteSaver.from_conn_string("graph.db") as saver:
        graph = builder.compile(checkpointer=saver)
        if held.epoch == 1:
            graph.invoke({}, config)
        graph.invoke(Command(resume="yes" if held.epoch == 1 else "no"), config)


if __name__ == "__main__":
    logging.basicConfig(stream=sys.stdout, format="warning: %(message)s")
    with suppress(InterruptedError), hold(sys.argv[1], once=True) as held:
        SCENARIOS[held.name](held)
        if held.epoch == 1:
            raise InterruptedError
