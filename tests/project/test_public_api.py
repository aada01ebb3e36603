"""The documented names exist, `leasekit` needs few others, and the exceptions behave alike."""

import ast
import pickle
import pkgutil
import re
import unittest
from datetime import UTC, datetime
from importlib.util import find_spec, module_from_spec
from pathlib import Path

import leasekit
import leases
from tests.support.holds import ROOT
from tests.support.queues import QueueTestCase
from tests.support.slow import slow


def documented_names():
    """Yield MODULE:NAME for each entry in the index of each module of the reference."""
    for page in ROOT.glob("docs/reference/*.md"):
        _, *parts = re.split(r"(?m)^#+ (?:Module|Package) `(.+)`$", page.read_text("utf-8"))
        for module, text in zip(parts[::2], parts[1::2], strict=True):
            index = re.findall(r"(?m)^\*\*(?:Functions|Types|Exceptions|Constants):.*", text)
            for name in re.findall(r"\[`(\w+)`\]", " ".join(index)):
                yield f"{module}:{name}"


class DocumentedNamesTest(unittest.TestCase):
    @slow
    def test_every_documented_name_imports_from_its_documented_module(self):
        """Names that need a package are checked if it is installed, as in `.ci/run agents`."""
        names = list(documented_names())
        self.assertLessEqual({f"leases:{name}" for name in leases.__all__}, set(names))
        self.assertLessEqual({f"leasekit:{name}" for name in leasekit.__all__}, set(names))
        self.assertLessEqual(
            {"leasekit.etcd:fresh", "leasekit.sql:DDL", "leasekit.sql.coroutines:fence"}, set(names)
        )
        for name in names:
            with self.subTest(name):
                try:
                    pkgutil.resolve_name(name)
                except ModuleNotFoundError as error:
                    self.assertIn(error.name, ("psycopg", "langgraph", "asgiref"))


def leasekit_nodes(containing):
    """Yield the syntax nodes of each module of `leasekit` in which a pattern occurs."""
    for path in ROOT.glob("leasekit/**/*.py"):
        if re.search(containing, source := path.read_text("utf-8")):
            yield from ast.walk(ast.parse(source))


@slow
class InternalInterfaceTest(unittest.TestCase):
    def test_leasekit_uses_exactly_the_listed_names_besides_the_documented_ones(self):
        used = set()
        for node in leasekit_nodes("(from|import) leases"):
            match node:
                case ast.ImportFrom(module="leases", names=aliases):
                    used.update(alias.name for alias in aliases)
                case ast.Attribute(value=ast.Name(id="leases"), attr=name) if name in vars(leases):
                    used.add(name)
        documented = {name.removeprefix("leases:") for name in documented_names()}
        listed = " ".join(leases._INTERNAL_INTERFACE.values()).split()
        self.assertCountEqual(used - documented - {"__file__", "__version__"}, listed)

    def test_modules_that_have_a_connection_use_no_private_attribute_of_another_object(self):
        nodes = leasekit_nodes("SessionTable|SessionDatabase")
        attributes = {ast.unparse(node) for node in nodes if isinstance(node, ast.Attribute)}
        self.assertIn("self._db.query", attributes)
        private = [each for each in attributes if re.search(r"(?<!^self)\._[a-z]\w*$", each)]
        self.assertEqual(private, [])


class PublicApiTest(QueueTestCase):
    def test_dir_lists_every_export(self):
        spec = find_spec("leasekit")
        unused = module_from_spec(spec)  # other tests have loaded the lazy names of `leasekit`
        spec.loader.exec_module(unused)
        self.assertLessEqual(set(unused.__all__), set(dir(unused)))

    def test_exceptions_share_a_base_and_survive_pickling(self):
        arguments = {
            "Retry": [60, "rate limit"],
            "Cancelled": ("a", 1, 2),
            "Changed": ("file", Path("output"), Path("input"), "reason"),
            "Closed": ("a", "cancelled"),
            "Done": ("a", "result"),
            "EffectResultUnavailable": ("a", "step", 1, "reason"),
            "EffectUnknown": ("a", "step", "key", 1),
            "Fenced": ("a", 1, 2),
            "JobConflict": ("a", "with a different payload"),
            "JobFailed": ("a", "given up", "reason"),
            "ResultUnavailable": ("a", "reason"),
            "LeaseLost": ("a", 1, 2),
            "Superseded": ("a", 1, 1),
            "Taken": ("a", "owner", datetime.now(UTC)),
            "ToolConflict": ("a", "step", "key", 1, ["body"], True),
        }
        self.assertLessEqual(set(arguments), set(leasekit.__all__))
        for module in leases, leasekit:
            for name in module.__all__:
                kind = getattr(module, name)
                if isinstance(kind, type) and issubclass(kind, BaseException):
                    self.assertIs(getattr(leasekit, name), kind)
                    error = kind(*arguments.get(name, ["message"]))
                    self.assertIsInstance(error, leases.LeasesError)
                    copy = pickle.loads(pickle.dumps(error))
                    self.assertEqual(
                        (type(copy), str(copy), vars(copy)), (kind, str(error), vars(error))
                    )
