"""Compare the hand-written reference pages with the code."""

import ast
import json
import re
from typing import get_args

import leasekit
from leasekit.agents.graphs import turn_table
from leasekit.cli.display.status_json import STEP_FLAGS
from leasekit.cli.exits import ExitStatus
from leasekit.records.events.logger import WARNING_KINDS
from leasekit.records.events.model import EventKind
from leasekit.records.jobs.report_sql import MARK_LOST_RESULTS
from leasekit.sql import DDL, TABLES
from tests.project.documentation import code_blocks
from tests.support.commands import ROOT, CommandTest
from tests.support.slow import slow

# The messages in the troubleshooting page that a database or its driver writes.
FOREIGN_MESSAGES = {
    "attempt to write a readonly database",
    "not authorized",
    "file is not a database",
    "database disk image is malformed",
    "can only be used in that same thread",
    "password authentication failed",
    "no password supplied",
    'relation "leases_retention" does not exist',
    "index row size",
    "index row requires",
    "canceling statement due to lock timeout",
    "user name is empty",
    "request is too large",
    "database space exceeded",
}
# The start of a command or other code on that page. Any other span with a space is a message.
CODE = re.compile(
    r"(leases|resolve|etcdctl|find|git|lsof|set|sh|ulimit|ALTER|CREATE) |with connection$|\w+[(\[]"
)


def read_page(name):
    return (ROOT / "docs" / name).read_text(encoding="utf-8")


def read_section(name, heading):
    """Return the text of a page from one second-level heading to the next."""
    _, text = read_page(name).split(f"\n## {heading}\n")
    return text.partition("\n## ")[0]


def code_spans(text):
    return re.findall(r"`([^`\n]+)`", text)


def first_column(text):
    """Return the code spans in the first column of all tables."""
    return code_spans(" ".join(re.findall(r"(?m)^\| (.+?) \|", text)))


def string_literals():
    """Yield the strings in the installed code, except docstrings, with … for each field."""
    for path in (ROOT / "leases.py", *ROOT.glob("leasekit/**/*.py")):
        nodes = list(ast.walk(ast.parse(path.read_text(encoding="utf-8"))))
        docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
        for node in nodes:
            if isinstance(node, ast.Constant) and node not in docstrings:
                yield str(node.value)
            elif isinstance(node, ast.JoinedStr):
                yield "".join(
                    part.value if isinstance(part, ast.Constant) else "…" for part in node.values
                )


class ReferenceTest(CommandTest):
    def create_every_table(self):
        """Return the columns of each table that the library can create."""
        leasekit.add("a", db=self.db)
        for statement in *DDL, turn_table.DDL, *MARK_LOST_RESULTS:
            self.query(statement)
        return {
            table: [name for _id, name, *_ in self.query(f"PRAGMA table_info({table})")]
            for (table,) in self.query("SELECT name FROM sqlite_master WHERE type = 'table'")
        }

    def test_schemas_list_every_table_and_column(self):
        sections = re.findall(r"(?s)## Table `(\w+)`(.*?)(?=##)", read_page("reference/schemas.md"))
        documented = {table: first_column(text) for table, text in sections}
        table, *columns = code_spans(read_section("reference/schemas.md", "After `leases salvage`"))
        self.assertEqual(documented | {table: columns}, self.create_every_table())

    def test_exported_names_are_those_of_the_created_tables(self):
        self.assertCountEqual(TABLES, self.create_every_table())

    def test_schemas_show_the_published_ddl(self):
        script = "".join(f"{statement};\n" for statement in DDL)
        self.assertEqual(code_blocks("docs/reference/schemas.md", "sql"), [script])

    def test_schemas_give_the_current_version(self):
        leasekit.add("a", db=self.db)
        ((version,),) = self.query("SELECT version FROM leases_schema")
        self.assertIn(f"currently {version}.", read_page("reference/schemas.md"))

    def test_signatures_show_the_values_of_their_defaults(self):
        pages = ROOT.glob("docs/reference/*.md")
        signatures = "".join(block for page in pages for block in code_blocks(page, "python"))
        self.assertIn("queue: str = 'default'", signatures)
        self.assertEqual(re.findall(r" = ([A-Z_]+)[,)]", signatures), [])

    def test_every_state_and_json_key_is_defined(self):
        def fail(key):
            raise TimeoutError

        # An unknown job and an ended hold have all the optional keys, except the flags of a step.
        leasekit.add("job", db=self.db)
        with self.assertLogs("leasekit"):
            leasekit.work(lambda held: held.effect("mail", fail), attempts=1, db=self.db)
        with leasekit.hold("hold", db=self.db):
            pass
        report = json.loads(self.run_in_process("status", "--json", "job", "hold")[1])
        (job,), (ended,) = report["jobs"], report["ended"]
        (effect,), details = job["effects"], job["details"]
        (step,) = details["steps"]

        states = first_column(read_section("reference/job-states.md", "States"))
        self.assertCountEqual([*report["counts"], ended["state"]], states)
        section = read_section("reference/job-states.md", "JSON status format")
        overview = json.loads(self.run_in_process("status", "--json")[1])
        self.assertLessEqual({*report, *overview}, {*code_spans(section)})
        self.assertCountEqual(job | ended, first_column(section))
        (effects_row,) = re.findall(r"(?m)^\| `effects` \|.*", section)
        self.assertLessEqual({*effect}, {*code_spans(effects_row)})
        for keys, name in (details, "`Details`"), ([*step, *STEP_FLAGS], "`StepStatus`"):
            self.assertCountEqual(keys, first_column(read_section("reference/leasekit.md", name)))
        event_keys = first_column(read_section("reference/events.md", "JSON format"))
        self.assertCountEqual(details["history"][0], event_keys)
        self.assertCountEqual(details["last_error"], [*event_keys, "traceback"])

    def test_every_event_kind_is_listed_with_its_log_level(self):
        page = read_page("reference/events.md")
        kinds = [kind for group in get_args(EventKind) for kind in get_args(group)]
        self.assertCountEqual(
            re.findall(r"(?m)^\| `(\w+)` \| (INFO|WARNING) \|", page),
            [(kind, "WARNING" if kind in WARNING_KINDS else "INFO") for kind in kinds],
        )

    def test_every_key_of_an_event_is_defined(self):
        with leasekit.hold("a", db=self.db):
            event = json.loads(self.run_in_process("log", "--json")[1])
        self.assertEqual(first_column(read_section("reference/events.md", "JSON format")), [*event])

    @slow
    def test_every_exit_status_and_variable_is_listed(self):
        page = read_page("reference/cli.md")
        self.assertEqual({*map(int, re.findall(r"(?m)^\| (\d+) \|", page))}, {0, 1, *ExitStatus})
        variables = {text for text in string_literals() if re.fullmatch(r"LEASES?_[A-Z_]+", text)}
        variables.remove("LEASES_DATABASE")  # which is a setting of Django
        self.assertEqual({name for name in first_column(page) if "LEASE" in name}, variables)

    @slow
    def test_troubleshooting_quotes_real_messages(self):
        page = read_page("operations/troubleshooting.md")
        own_messages, database_messages = page.split("## Messages from the database")
        source = "\n".join(string_literals())
        fragments = first_column(own_messages)
        self.assertGreater(len(fragments), 30)
        self.assertLessEqual(FOREIGN_MESSAGES, {*first_column(database_messages)})
        fragments += {*first_column(database_messages)} - FOREIGN_MESSAGES
        phrases = {span for span in code_spans(page) if " " in span and not CODE.match(span)}
        fragments += phrases - FOREIGN_MESSAGES - {*fragments}
        self.assertEqual([fragment for fragment in fragments if fragment not in source], [])
