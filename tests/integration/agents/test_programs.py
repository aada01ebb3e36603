"""The programs in `examples/agents/`, and pydantic arguments in several processes."""

import sys

from tests.project.documentation import code_blocks
from tests.support.commands import CommandTest

PYDANTIC_PROGRAM = """
import datetime, decimal, sys
from pydantic import BaseModel, SecretStr
from leasekit import hold
from contextlib import suppress
class Order(BaseModel):
    tags: set[str]
    prices: dict[datetime.date, decimal.Decimal]
    card: SecretStr
with suppress(KeyError), hold("job", once=True) as held:
    held.allow_skipping()
    @held.tool(once_per=["order"])
    def place(order):
        print(type(order).__name__)
    place(Order(tags=set("abcdef"), prices={"2026-12-28": "1.10"}, card=sys.argv[1]))
    raise KeyError"""


class ProgramTest(CommandTest):
    def output_of(self, *arguments):
        process = self.start(*arguments, program=(sys.executable,))
        stdout, stderr = process.communicate(timeout=120)
        self.assertEqual(process.returncode, 0, stderr)
        return stdout

    def test_langgraph_example_shows_the_stale_checkpoint_and_its_fix(self):
        output = self.output_of("-m", "examples.agents.with_langgraph")
        self.assertIn(output, code_blocks("examples/README.md", "text"))

    def test_pydantic_ai_example_reports_the_one_email(self):
        output = self.output_of("-m", "examples.agents.with_pydantic_ai")
        self.assertRegex(output, r"\Aepoch 1\n  sent: (.*)\nepoch 2\nresult: \1\n\Z")

    def test_pydantic_ai_example_passes_its_own_test(self):
        output = self.output_of("-m", "unittest", "examples.agents.test_with_pydantic_ai")
        self.assertRegex(output, r"\Aepoch 1\n  sent: .*\nepoch 2\n\Z")

    def test_openai_agents_example_pays_what_was_approved(self):
        output = self.output_of("-m", "examples.agents.with_openai_agents")
        self.assertRegex(
            output, r"\Aepoch 1\n.*approval: (.*)\nepoch 2\n  paid: \1\nresult: \1\n\Z"
        )

    def test_pydantic_model_names_the_same_step_in_every_process(self):
        for seed, card, output in ("1", "a", "Order\n"), ("2", "a", ""), ("1", "b", "Order\n"):
            self.environment["PYTHONHASHSEED"] = seed
            self.assertEqual(self.output_of("-c", PYDANTIC_PROGRAM, card), output)
