"""A program without agents does not load their code."""

import sys

from tests.support.commands import CommandTest
from tests.support.slow import slow

PROGRAM = """
import contextlib, sys
import leasekit.coroutines, leasekit.sql, leasekit.__main__
from leasekit import NotPerformed, Retry, add, result, status, work
def handle(held):
    def fail_once(error):
        if held.epoch == 1:
            raise error
    if held.name == "strict":
        held.require_replay()
    held.effect("outer", lambda key: held.effect("inner", str))
    with contextlib.suppress(TimeoutError):
        held.effect("checked", lambda key: fail_once(TimeoutError), check=str)
    with contextlib.suppress(NotPerformed):
        held.effect("refused", lambda key: fail_once(NotPerformed))
    fail_once(Retry(after=0))
    return held.epoch
add("plain", "strict")
work(handle, limit=60)
status("plain")
print(result("plain"), result("strict"))
print(*{name.split(".")[1] for name in sys.modules if name.startswith("leasekit.")})"""
TOOL_PROGRAM = """
import sys
from leasekit import hold
from leasekit.agents import tool
@tool(once_per=["to"])
def send(to): ...
with hold("job", once=True):
    send("a")
print(*sys.modules)"""


@slow
class LoadingTest(CommandTest):
    def test_plain_effects_and_their_retries_load_no_layer_for_agents(self):
        exit_status, stdout, stderr = self.leases(program=(sys.executable, "-c", PROGRAM))
        self.assertEqual(exit_status, 0, stderr)
        epochs, layers = map(str.split, stdout.splitlines())
        self.assertEqual(epochs, ["2", "2"])
        self.assertEqual(set(layers) & {"holds", "agents", "langgraph"}, {"holds"})

    def test_tool_loads_no_model_client(self):
        exit_status, stdout, stderr = self.leases(program=(sys.executable, "-c", TOOL_PROGRAM))
        self.assertEqual(exit_status, 0, stderr)
        loaded = {"leasekit.agents.tools", "leasekit.agents.models"} & set(stdout.split())
        self.assertEqual(loaded, {"leasekit.agents.tools"})
