"""The replay rule in LangGraph, whose saver lets a retry skip nodes."""

import sqlite3
from contextlib import closing
from unittest import mock

from langgraph.checkpoint.memory import InMemorySaver
from langgraph.func import entrypoint, task
from langgraph.graph import START, StateGraph
from langgraph.types import Command, RetryPolicy, interrupt

from leasekit import GiveUp, hold, retry
from leasekit.agents import current, tool
from leasekit.holds.held import gate_of
from leasekit.langgraph import fenced
from leasekit.sql import create_tables, fence, record_once
from leasekit.testing import Violation, check_replay
from tests.integration.agents.graphs import CONFIG
from tests.integration.agents.turns import State, TurnTestCase, failing_once, in_sequence, reply
from tests.integration.support.backend import PostgresMixin

POLICY = RetryPolicy(retry_on=OSError, initial_interval=0, jitter=False)


class GraphTest(TurnTestCase):
    def setUp(self):
        super().setUp()
        self.acts = []

    def handler(self, held, question=None, **options):
        held.require_replay(wait=0)
        return super().handler(held, question, **options)

    def acting(self, step):
        return lambda state: current().effect(step, lambda key: self.acts.append(step))

    def run_nodes(self, *nodes):
        self.builder = in_sequence(*nodes)
        self.run_turn("job")

    def assert_resumes(self, *acts, **options):
        self.assertRaises(OSError, self.run_turn, "job", **options)
        self.run_turn("job", **options)
        self.assertEqual(self.acts, list(acts))

    def test_saved_node_stands_for_its_act(self):
        nodes = self.acting("a"), failing_once(self.acting("b")), self.acting("c")
        self.builder = in_sequence(*nodes)
        self.assert_resumes("a", "b", "c")

    def test_saved_branch_stands_for_its_act(self):
        self.builder = in_sequence(self.acting("a"))
        self.builder.add_node("n1", lambda state: self.acting(interrupt("which?"))(state))
        self.builder.add_edge(START, "n1")

        def handler(held):
            held.require_replay(wait=0)
            question = {"log": []} if held.epoch == 1 else Command(resume="b")
            graph = self.builder.compile(fenced(self.saver, held))
            if "__interrupt__" in graph.invoke(question, CONFIG):
                raise OSError

        self.assertRaises(OSError, self.run_job, handler)
        self.run_job(handler)
        self.assertEqual(self.acts, ["a", "b"])

    def test_saved_entry_edge_stands_for_its_act(self):
        self.builder = StateGraph(State).add_node("n", failing_once(self.acting("b")))
        self.builder.add_conditional_edges(START, lambda state: self.acting("a")(state) or "n")
        self.assert_resumes("a", "b")

    def test_node_whose_edge_has_failed_runs_again(self):
        def node(state):
            self.acting("a")(state)
            return {"log": ["a"]}

        self.builder = in_sequence(node).add_node("n1", self.acting("b"))
        self.builder.add_conditional_edges("n0", failing_once(lambda state: "n1"))
        self.assert_resumes("a", "b")

    def test_saved_node_stands_for_a_subgraph_without_a_saver(self):
        subgraph = in_sequence(self.acting("a")).compile(checkpointer=False)
        self.builder = in_sequence(subgraph, failing_once(self.acting("b")))
        self.assert_resumes("a", "b")

    def test_saved_node_of_a_subgraph_stands_for_its_act(self):
        subgraph = in_sequence(self.acting("a"), failing_once(self.acting("b"))).compile()
        self.builder = in_sequence(subgraph, self.acting("c"))
        self.assert_resumes("a", "b", "c")

    def test_saved_task_stands_for_its_subgraph_while_another_call_of_it_runs(self):
        nodes = {"a": self.acting("a"), "b": failing_once(self.acting("b"))}

        @task
        def serve(item):
            in_sequence(nodes[item]).compile().invoke({"log": []})

        def serve_all(items):
            return [serve(item).result() for item in items]

        def handler(held):
            held.require_replay(wait=0)
            graph = entrypoint(checkpointer=fenced(self.saver, held))(serve_all)
            graph.invoke("ab" if held.epoch == 1 else None, CONFIG)

        self.assertRaises(OSError, self.run_job, handler)
        self.run_job(handler)
        self.assertEqual(self.acts, ["a", "b"])

    def test_graph_in_memory_can_share_the_id_of_a_saved_thread(self):
        def handler(held):
            held.require_replay(wait=0)
            scratch = in_sequence(self.acting("a")).compile(InMemorySaver())
            scratch.invoke({"log": []}, {"configurable": {"thread_id": "thread"}})
            self.handler(held)

        self.builder = in_sequence(self.acting("b"), failing_once())
        self.assertRaises(OSError, self.run_job, handler)
        self.run_job(handler)
        self.assertEqual(self.acts, ["a", "b"])

    def test_turn_that_has_stopped_at_an_interrupt_reaches_its_own_acts(self):
        def node(state):
            current().effect("outer", self.acting("a"))
            interrupt("continue?")

        self.builder = in_sequence(node)
        handler = failing_once(lambda held: self.handler(held)["log"])
        self.assertRaises(OSError, self.run_job, handler)
        self.run_job(handler)
        self.assertEqual(self.acts, ["a"])

    def test_restored_node_stands_for_its_act_again(self):
        self.assertRaises(OSError, self.run_nodes, failing_once(self.acting("refund")))
        self.assertRaises(GiveUp, self.run_nodes, self.acting("voucher"))
        retry("job")
        self.builder = in_sequence(self.acting("refund"), failing_once(), self.acting("mail"))
        self.assert_resumes("refund", "mail")

    def test_node_that_was_saved_without_its_act_stops_every_retry(self):
        self.assertRaises(OSError, self.run_nodes, failing_once(self.acting("refund")))
        for _ in range(2):
            self.assertRaises(GiveUp, self.run_nodes, self.ask_model, self.acting("voucher"))
            retry("job")
        self.assertEqual(self.acts, ["refund"])

    def test_graph_that_has_lost_its_checkpoints_must_reach_its_later_acts(self):
        def handler(held):
            held.require_replay(wait=0)
            first = self.acting("voucher") if held.epoch > 1 else lambda state: None
            graph = in_sequence(first, self.acting("refund")).compile(InMemorySaver())
            graph.invoke({"log": []}, CONFIG)

        self.assertRaises(Violation, check_replay, handler)
        self.assertEqual(self.acts, ["refund"])

    def test_plain_saver_stands_for_no_act(self):
        def handler(held):
            held.require_replay(wait=0)
            graph.invoke({"log": []}, {"configurable": {"thread_id": str(held.epoch)}})

        first = failing_once(lambda state: self.acting(f"pay {current().epoch}")(state))
        graph = in_sequence(first).compile(self.saver)
        self.assertRaises(OSError, self.run_job, handler)
        self.assertRaisesRegex(GiveUp, "replay required", self.run_job, handler)
        self.assertEqual(self.acts, ["pay 1"])

    def test_job_with_the_answer_must_reach_the_acts_of_its_node(self):
        def node(state):
            self.acting(current().name)(state)
            interrupt("continue?")

        self.builder = in_sequence(node)
        self.run_turn("question")
        self.assertRaisesRegex(GiveUp, "question", self.run_turn, "answer", Command(resume="yes"))
        self.assertEqual(self.acts, ["question"])

    def test_next_node_does_not_act_after_one_that_has_skipped_its_act(self):
        self.assertRaises(OSError, self.run_nodes, failing_once(self.acting("refund")))
        with self.assertRaisesRegex(GiveUp, "replay required"):
            self.run_nodes(lambda state: None, self.acting("voucher"))
        self.assertEqual(self.acts, ["refund"])

    def test_checkpoint_after_a_node_that_has_skipped_its_act_is_refused(self):
        self.assertRaises(OSError, self.run_nodes, failing_once(self.acting("refund")))
        self.builder = in_sequence(lambda state: None, failing_once(), self.acting("voucher"))
        with self.assertRaisesRegex(GiveUp, "checkpoint was not saved"):
            self.run_turn("job", durability="sync")

    def test_node_that_was_replayed_after_a_lost_checkpoint_stands_for_its_act(self):
        def losing_checkpoints(after):
            return self.losing_writes("put", lambda *arguments: arguments[2]["step"] > after)

        self.builder = in_sequence(lambda state: None, self.acting("a"), self.acting("b"))
        with losing_checkpoints(after=0):
            self.assertRaises(OSError, self.run_turn, "job")
        with losing_checkpoints(after=1):
            self.assertRaises(OSError, self.run_turn, "job", durability="sync")
        self.run_turn("job")
        self.assertEqual(self.acts, ["a", "b"])

    def test_saved_node_stands_for_its_record_once(self):
        def record(step):
            def node(state):
                with closing(sqlite3.connect(self.folder / "app.db")) as connection, connection:
                    create_tables(connection)
                    fence(connection, current())
                    if record_once(connection, current(), step):
                        self.acts.append(step)

            return node

        def under_inner_hold(held):
            with hold("chat") as chat:
                graph = self.builder.compile(fenced(self.saver, chat))
                graph.invoke({"log": []} if held.epoch == 1 else None, CONFIG)

        for name, handler in ("turn", self.handler), ("inner hold", under_inner_hold):
            self.acts.clear()
            self.builder = in_sequence(record("a"), failing_once(record("b")), record("c"))
            self.assertRaises(OSError, self.run_job, handler, name=name)
            self.run_job(handler, name=name)
            self.assertEqual(self.acts, ["a", "b", "c"])

    def test_saver_can_be_fenced_inside_the_work_of_a_parent_process(self):
        with hold("parent", once=True) as parent, mock.patch.object(gate_of(parent), "pid", 0):
            self.assertRaisesRegex(RuntimeError, "forked child", gate_of, parent)
            with hold("chat") as chat:
                graph = in_sequence(reply).compile(fenced(self.saver, chat))
                self.assertEqual(graph.invoke({"log": ["a"]}, CONFIG), {"log": ["a", "re: a"]})

    def calling_tasks(self, *steps):
        def node(state):
            for step in steps:
                task(self.acting(step), name=step)(state).result()

        return node

    def test_saved_task_holds_back_new_acts_until_its_node_calls_it(self):
        self.assertRaises(OSError, self.run_nodes, failing_once(self.calling_tasks("refund")))
        self.assertRaisesRegex(GiveUp, "'refund'", self.run_nodes, self.calling_tasks("voucher"))
        retry("job")
        self.run_nodes(self.calling_tasks("refund", "mail"))
        self.assertEqual(self.acts, ["refund", "mail"])

    def test_replayed_call_stands_for_the_saved_task_inside_it(self):
        def node(state):
            current().effect("outer", lambda key: self.calling_tasks("a")(state))
            fail(state)
            self.acting("b")(state)

        fail, self.builder = failing_once(), in_sequence(node)
        self.assert_resumes("a", "b")

    def test_retry_policy_does_not_repeat_the_task_of_an_earlier_turn(self):
        def node(state):
            self.calling_tasks("charge")(state)
            interrupt("continue?")
            fail(state)

        fail = failing_once()
        self.builder = StateGraph(State).add_node(node, retry_policy=POLICY).add_edge(START, "node")
        self.run_turn("question")
        with self.assertRaisesRegex(GiveUp, "an earlier turn has made that call"):
            self.run_turn("answer", Command(resume="yes"))
        self.assertEqual(self.acts, ["charge"])

    def test_retry_policy_can_replay_several_calls_of_one_tool(self):
        @tool(once_per=["item"])
        def pay(item):
            self.acts.append(item)

        node = failing_once(lambda state: [pay(item) for item in "ab"] and None)
        self.builder = StateGraph(State).add_node("n", node, retry_policy=POLICY)
        self.builder.add_edge(START, "n")
        self.run_turn("job")
        self.assertEqual(self.acts, ["a", "b"])


class PostgresGraphTest(PostgresMixin, GraphTest):
    pass
