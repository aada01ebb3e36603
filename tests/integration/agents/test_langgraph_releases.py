"""What work does on an old LangGraph, and on one that has renamed a private name.

The stage `slow_agents` also runs RetriedNodeTest with the oldest supported release.
"""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from unittest import mock

import langgraph.graph
from langgraph.graph import START, StateGraph
from langgraph.types import Command, RetryPolicy, interrupt

from leasekit import GiveUp, retry
from leasekit.agents import current, langgraph_internals
from leasekit.langgraph import fenced
from tests.integration.agents.turns import State, TurnTestCase, failing_once, in_sequence
from tests.support.holds import ROOT, TIMEOUT_SECONDS, HoldTestCase

POLICY = RetryPolicy(retry_on=OSError, initial_interval=0, jitter=False)

# Prints the jobs that are given up, without any call, for the name in its argument.
PROGRAM = """
import contextlib, sys, httpx2
from langgraph.checkpoint.sqlite import SqliteSaver
from leasekit import add, status, work
from leasekit.agents import current, http_client
from leasekit.langgraph import turn
from tests.integration.agents.graphs import CONFIG, graph_of

def act(state):
    with contextlib.suppress(Exception):
        current().effect("mail", lambda key: calls.append(current().name))

def serve(request):
    calls.append(current().name)
    return httpx2.Response(200, json={"choices": [{"message": {"content": "text"}}]})

def ask(state):
    client = http_client(transport=httpx2.MockTransport(serve))
    client.post("http://127.0.0.1/chat/completions", json={"model": "fake"})

def run_turn():
    with turn(saver, current(), "chat") as this:
        graph_of(act, checkpointer=this.checkpointer).invoke({"text": ""}, this.config)

calls, jobs = [], {
    "effect": lambda: graph_of(graph_of(act)).invoke({"text": ""}),
    "saver": lambda: graph_of(act, checkpointer=saver).invoke({"text": ""}, CONFIG),
    "request": lambda: graph_of(ask).invoke({"text": ""}),
    "subgraph": lambda: graph_of(graph_of(ask)).invoke({"text": ""}),
    "turn": run_turn,
}
add(*jobs, db="jobs.db")
with SqliteSaver.from_conn_string("graph.db") as saver:
    for name in work(lambda held: jobs[held.name](), attempts=1, db="jobs.db"):
        assert name not in calls and sys.argv[1] in status(name, db="jobs.db").jobs[0].reason
        print(name)
"""


class RenamedNameTest(HoldTestCase):
    def list_stopped_jobs(self, name):
        copy = self.folder / name
        shutil.copytree(Path(langgraph.graph.__file__).parents[1], copy / "langgraph")
        for file in copy.rglob("*.py"):
            file.write_bytes(file.read_bytes().replace(name.encode(), b"__renamed__"))
        process = subprocess.run(
            [sys.executable, "-c", PROGRAM, name],
            cwd=copy,
            env={**os.environ, "PYTHONPATH": os.pathsep.join(map(str, [copy, ROOT]))},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_SECONDS,
        )
        self.assertEqual(process.returncode, 0, process.stderr)
        return process.stdout.split()

    def test_only_work_that_needs_the_name_stops(self):
        for name, jobs in {
            "_xxhash_str": ["subgraph"],
            "__pregel_checkpointer": ["saver", "turn"],
            "__pregel_resume_map": ["turn"],
            "interrupt_counter": ["saver", "request", "subgraph", "turn"],
        }.items():
            with self.subTest(name):
                self.assertCountEqual(self.list_stopped_jobs(name), jobs)


class RetriedNodeTest(TurnTestCase):
    def use_retried_node(self, node):
        self.builder = StateGraph(State).add_node("n", node, retry_policy=POLICY)
        self.builder.add_edge(START, "n")

    def test_answer_approves_the_draft_that_was_shown_after_a_retry(self):
        def draft_and_ask(state):
            update = draft(state)
            interrupt(*update["log"])
            return update

        draft = failing_once(self.ask_model)
        self.use_retried_node(draft_and_ask)
        shown = self.run_turn("a")
        self.assertEqual(self.run_turn("b", Command(resume="yes")), shown)

    def test_node_that_asks_no_question_can_be_retried(self):
        self.use_retried_node(failing_once(self.ask_model))
        self.assertEqual((len(self.run_turn("a")), len(self.requests)), (2, 2))

    def offer_two_drafts(self, state):
        drafts = [self.ask_model(state) for _ in range(2)]
        return drafts[interrupt(drafts)]

    def test_node_that_is_not_retried_can_offer_two_drafts(self):
        self.use_retried_node(self.offer_two_drafts)
        _, shown = self.run_turn("a")
        self.assertEqual(self.run_turn("b", Command(resume=1))[1:], shown[1]["log"])

    def test_node_without_a_policy_can_offer_two_drafts_in_a_run_that_has_resumed(self):
        self.builder = in_sequence(self.offer_two_drafts)
        self.attempt(self.handler, name="a")
        _, shown = self.run_turn("a")
        self.assertEqual(self.run_turn("b", Command(resume=1))[1:], shown[1]["log"])


class OldReleaseTest(TurnTestCase):
    def test_work_is_refused_until_the_upgrade(self):
        graph = in_sequence(lambda _: current().effect("mail", self.calls.append)).compile()
        jobs = {
            "turn": self.handler,
            "fenced": lambda held: fenced(self.saver, held) and None,
            "node": lambda held: graph.invoke({"log": []}),
        }
        forget_version = langgraph_internals.find_old_version.cache_clear
        self.addCleanup(forget_version)
        forget_version()
        with mock.patch("importlib.metadata.version", return_value="1.2.9"):
            for name, handler in jobs.items():
                self.assertRaisesRegex(
                    GiveUp, r"1\.2\.9.*upgrade", self.run_job, handler, name=name
                )
        self.assertEqual(self.calls, [])
        forget_version()
        for name, handler in jobs.items():
            retry(name)
            self.run_job(handler, name=name)
        self.assertEqual(len(self.calls), 1)
