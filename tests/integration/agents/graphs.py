"""Small LangGraph graphs for tests."""

from typing import TypedDict

from langgraph.graph import START, StateGraph

CONFIG = {"configurable": {"thread_id": "thread"}}


class State(TypedDict):
    text: str


def graph_of(*nodes, **options):
    builder = StateGraph(State).add_sequence([(f"n{i}", node) for i, node in enumerate(nodes)])
    return builder.add_edge(START, "n0").compile(**options)
