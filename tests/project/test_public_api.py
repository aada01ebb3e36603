"""The exports of every release still exist, and accept the same calls."""

import json
import os
import pickle
import pkgutil
import re
import subprocess
import sys
import unittest
from datetime import datetime, timezone
from importlib.util import find_spec, module_from_spec
from pathlib import Path

import leasekit
import leases
from tests.project.exports import describe
from tests.support.commands import CommandTest
from tests.support.holds import ROOT, TIMEOUT_SECONDS
from tests.support.queues import QueueTestCase
from tests.support.releases import LATEST_RELEASE, RELEASES, extract_release
from tests.support.slow import slow

POSITIONAL = "POSITIONAL_ONLY", "POSITIONAL_OR_KEYWORD"
ANNOUNCED_CHANGES = ("leases:reconcile: margin has another default",)  # see upgrade.md
KEYWORD = "POSITIONAL_OR_KEYWORD", "KEYWORD_ONLY"


def exports(root):
    command = [sys.executable, ROOT / "tests/project/exports.py", root]
    return json.loads(subprocess.check_output(command, timeout=TIMEOUT_SECONDS))


def documented_names():
    """Yield MODULE:NAME for each entry in the index of each module of the reference."""
    for page in ROOT.glob("docs/reference/*.md"):
        _, *parts = re.split(r"(?m)^#+ (?:Module|Package) `(.+)`$", page.read_text("utf-8"))
        for module, text in zip(parts[::2], parts[1::2], strict=True):
            index = re.findall(r"(?m)^\*\*(?:Functions|Types|Exceptions|Constants):.*", text)
            for name in re.findall(r"\[`(\w+)`\]", " ".join(index)):
                yield f"{module}:{name}"


def released_help(*subcommand):
    command = [sys.executable, "-m", "leasekit", *subcommand, "--help"]
    return subprocess.check_output(
        command,
        cwd=extract_release(LATEST_RELEASE),
        env={**os.environ, "NO_COLOR": "1"},
        text=True,
        timeout=TIMEOUT_SECONDS,
    )


def listed_options(help_text):
    """Return the short and long options that start the entries of a subcommand's help."""
    entries = re.findall(r"(?m)^  (-.*?)(?:  |$)", help_text)
    return set(re.findall(r"(?<!\S)--?\w[\w-]*", " ".join(entries)))


def incompatibilities(old, new):
    """Yield each way in which the parameters `new` reject or change a call that `old` accepted."""
    kinds = {name: kind for name, kind, _ in new}
    defaults = {name: default for name, _, default in new}
    positions = [name for name, kind, _ in new if kind in POSITIONAL]
    for index, (name, kind, default) in enumerate(old):
        forwarded = name not in kinds and "VAR_KEYWORD" in kinds.values()
        if kind in KEYWORD and kinds.get(name) not in KEYWORD and not forwarded:
            yield f"{name} is not a keyword"
        absorbed = index >= len(positions) and "VAR_POSITIONAL" in kinds.values()
        if kind in POSITIONAL and positions[index : index + 1] != [name] and not absorbed:
            yield f"{name} has moved"
        if kind.startswith("VAR_") and kind not in kinds.values():
            yield f"*{name} is missing"
        if default and " at 0x" not in default and defaults.get(name) != default and not forwarded:
            yield f"{name} has another default"
    required = {name for name, _, default in old if default is None}
    for name, kind, default in new:
        if default is None and not kind.startswith("VAR_") and name not in required:
            yield f"{name} is required"


class ReleasedExportsTest(unittest.TestCase):
    """Modules that need psycopg are compared only if it is installed, as in `.ci/run agents`."""

    maxDiff = None

    def test_comparison_tells_breaking_changes_from_compatible_ones(self):
        old = describe(lambda name, ttl=1: None)
        for new, breaks in (
            (lambda *names, ttl=1: None, True),
            (lambda name, ttl=2: None, True),
            (lambda name, wait=0, ttl=1: None, True),
            (lambda name, ttl=1, *, db: None, True),
            (lambda name, **options: None, True),
            (lambda name, ttl=1, wait=0: None, False),
            (lambda name, *arguments, **options: None, False),
        ):
            self.assertEqual(any(incompatibilities(old, describe(new))), breaks, describe(new))

    @slow
    def test_every_release_is_compatible(self):
        current = exports(ROOT)
        problems = []
        for version in RELEASES:
            old = exports(extract_release(version))
            self.assertIn("leases:LeaseTable.claim", old)
            for name, parameters in old.items():
                if name not in current:
                    problems.append(f"{version} {name} is missing")
                elif parameters is not None:
                    found = incompatibilities(parameters, current[name] or [])
                    problems += [f"{version} {name}: {problem}" for problem in found]
        self.assertEqual([each for each in problems if not each.endswith(ANNOUNCED_CHANGES)], [])
        self.assertLessEqual({"leasekit.sql:fence", "leasekit.sql.coroutines:fence"}, set(old))


@unittest.skipUnless(os.name == "posix", "some subcommands require POSIX")
class ReleasedOptionsTest(CommandTest):
    @slow
    def test_every_subcommand_keeps_its_options(self):
        (listing,) = re.findall(r"(?s)\nsubcommands:\n(.*?)\n\n", released_help())
        subcommands = re.findall(r"(?m)^  (\w+)", listing)
        self.assertEqual(len(subcommands), 17)
        for subcommand in subcommands:
            old_help = released_help(subcommand)
            _, new_help, _ = self.run_in_process(subcommand, "--help")
            self.assertIn("--help", listed_options(old_help))
            self.assertLessEqual(listed_options(old_help), listed_options(new_help), subcommand)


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
                    self.assertIn(error.name, ("psycopg", "langgraph"))

    def test_result_types_keep_their_earlier_import_paths(self):
        for module, names in {
            "events.reader": ["Event"],
            "events.retention": ["Retention"],
            "files.edit": ["HeldCopy"],
            "queue.details": ["Details", "StepStatus"],
            "queue.status": ["Job", "Status", "UnknownEffect"],
        }.items():
            for name in names:
                earlier = pkgutil.resolve_name(f"leasekit.{module}:{name}")
                self.assertIs(earlier, getattr(leasekit, name))


class PublicApiTest(QueueTestCase):
    def test_retry_accepts_the_keyword_name(self):
        leasekit.add("a", "b")
        self.work(lambda held: 1 / 0, attempts=1)
        self.assertRaises(TypeError, leasekit.retry, name=None)
        self.assertEqual(leasekit.retry(name="a"), ["a"])
        self.assertEqual(self.jobs("state"), [("open",), ("given up",)])

    def test_holding_hold_works_as_a_function_and_as_a_module(self):
        from leasekit.holding import Holding, hold

        self.assertIsInstance(hold("a"), Holding)
        self.assertIsInstance(hold.hold("a"), hold.Holding)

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
            "Taken": ("a", "owner", datetime.now(timezone.utc)),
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
