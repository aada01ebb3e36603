"""Test how results files are compared, formatted, read and written."""

import contextlib
import copy
import io
import json
import os
import tempfile
import unittest
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

from run_experiment import (
    ExperimentError,
    check_results,
    flatten,
    format_json,
    load_results,
    write_atomically,
)
from tests.support.core import PROJECT_ROOT
from tests.support.slow import slow

RESULTS = PROJECT_ROOT / "results.json"


def children(node: Any) -> Iterator[tuple[Any, Any]]:
    """Iterate over the (key or index, child) pairs of an object or a list."""
    return iter(node.items() if isinstance(node, dict) else enumerate(node))


def paths(node: Any, path: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Yield the path of each leaf. An empty list or object counts as a leaf."""
    if isinstance(node, (dict, list)) and node:
        for key, value in children(node):
            yield from paths(value, (*path, key))
    else:
        yield path


def format_path(path: tuple[Any, ...]) -> str:
    return "".join(f"[{p}]" if isinstance(p, int) else f".{p}" for p in path)[1:]


def different_values(leaf: Any) -> list[Any]:
    """Return JSON values that differ from a leaf, including some that Python considers equal."""
    if isinstance(leaf, bool) or leaf is None:
        return [not leaf, int(leaf or 0), float(leaf or 0), str(leaf), "", [], {}]
    if isinstance(leaf, (dict, list)):
        return [[leaf], {"more": 1}, None, 0, "", False]
    if isinstance(leaf, int):
        return [leaf + 1, -leaf - 1, float(leaf), str(leaf), bool(leaf), None]
    return [f"{leaf}x", leaf.upper() + "_", None, 0, True, [leaf]]


class FlattenTest(unittest.TestCase):
    """Two documents have the same leaves only if they are the same, types included."""

    def setUp(self) -> None:
        self.recorded = json.loads(RESULTS.read_text(encoding="utf-8"))

    def sections(self, node: Any = None, path: tuple[Any, ...] = ()) -> Iterator[Any]:
        """Yield (path, section) for each event and each other innermost part of the results.

        Sections can be tested separately, because all leaves of one share its path as a prefix.
        """
        node = self.recorded if node is None else node
        inner = [key for key, child in children(node) if isinstance(child, (dict, list)) and child]
        if "actor" in node or not inner:
            yield path, node
            return
        for key, child in children(node):
            if key in inner:
                yield from self.sections(child, (*path, key))
            else:
                yield path, {key: child}

    @slow
    def test_every_changed_leaf_is_detected_at_its_path(self) -> None:
        changed = 0
        seen = []
        for section_path, section in self.sections():
            tampered = copy.deepcopy(section)
            original_leaves = dict(flatten(section))
            for path in paths(section):
                parent = tampered
                for key in path[:-1]:
                    parent = parent[key]
                original = parent[path[-1]]
                for other in different_values(original):
                    parent[path[-1]] = other
                    actual = {
                        leaf_path
                        for leaf_path, _ in {*flatten(tampered)} ^ {*original_leaves.items()}
                    }
                    self.assertTrue(actual, (path, other))
                    self.assertTrue(
                        all(leaf_path.startswith(format_path(path)) for leaf_path in actual), actual
                    )
                    changed += 1
                parent[path[-1]] = original
                seen.append((*section_path, *path))
        self.assertGreater(changed, 20_000)
        self.assertEqual(seen, [*paths(self.recorded)])
        self.assertEqual(
            [*map(format_path, seen)], [leaf_path for leaf_path, _ in flatten(self.recorded)]
        )

    def test_keys_cannot_be_confused_with_paths(self) -> None:
        nested: list[Any] = [{"a": {"b": 1}}, {"a.b": 1}, {'a."b"': 1}, {"a": [1]}, {"a[0]": 1}]
        nested += [{"": 1}, 1, {"a": {"": 1}}, {"a.": 1}, {"a": {}}, {"a": []}, {"a": None}]
        self.assertEqual(len({tuple(flatten(document)) for document in nested}), len(nested))


class CheckResultsTest(unittest.TestCase):
    """Test --check with correct results and a modified results file."""

    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(directory.cleanup)
        self.path = Path(directory.name, "archive.json")
        self.actual = json.loads(RESULTS.read_text(encoding="utf-8"))

    def check(
        self,
        recorded: Any,
        *names: str,
        actual: Any = None,
        skipped: tuple[str, ...] = (),
        verbose: bool = False,
    ) -> tuple[int, list[str]]:
        """Check the results against a file's text or JSON value. Return (status, lines)."""
        written = recorded if isinstance(recorded, str) else format_json(recorded) + "\n"
        self.path.write_text(written, encoding="utf-8", newline="\n")
        file = load_results(self.path)
        with contextlib.redirect_stdout(io.StringIO()) as output:
            status = check_results(
                file, actual or self.actual, names=names, skipped=skipped, verbose=verbose
            )
        return status, output.getvalue().replace(str(self.path), "archive").splitlines()

    @slow
    def test_any_change_fails_the_check(self) -> None:
        all_paths = [*paths(self.actual)]
        for path in all_paths[:: len(all_paths) // 5]:
            tampered = copy.deepcopy(self.actual)
            parent = tampered
            for key in path[:-1]:
                parent = parent[key]
            parent[path[-1]] = different_values(parent[path[-1]])[0]
            status, output = self.check(tampered)
            self.assertEqual(status, 1)
            self.assertIn(f"first at {format_path(path)}", output[-1])
        for wrong in ({}, {"scenarios": None}, {**self.actual, "more": 1}):
            self.assertEqual(self.check(wrong)[0], 1)

    @slow
    def test_differences_show_expected_and_actual_values(self) -> None:
        tampered = copy.deepcopy(self.actual)
        last = tampered["scenarios"]["fenced"]["events"][4]
        last["answer"], last["more"] = "written", None
        del last["tick"]
        prefix = "scenarios.fenced.events[4]"
        self.assertEqual(
            self.check(tampered),
            (
                1,
                [
                    f'-{prefix}.answer: "written"',
                    f'+{prefix}.answer: "stale"',
                    f"-{prefix}.more: null",
                    f"+{prefix}.tick: 11",
                    f'DIFFERENT from archive, first at {prefix}.answer: "written" became "stale"',
                ],
            ),
        )

    @slow
    def test_differences_are_limited_unless_verbose(self) -> None:
        many = {**self.actual, "more": [*range(100)]}
        for verbose, shown in ((False, 40), (True, 100)):
            self.assertEqual(len(self.check(many, verbose=verbose)[1]), shown + 1)

    @slow
    def test_long_value_is_truncated_in_the_verdict(self) -> None:
        output = self.check({**self.actual, "more": "x" * 100})[1]
        self.assertEqual(len(output[0]), 109)
        self.assertIn(f'first at more: "{"x" * 59} became nothing', output[-1])

    @slow
    def test_different_formatting_passes_with_a_note(self) -> None:
        self.assertEqual(self.check(self.actual), (0, ["REPRODUCED: archive (all results)"]))
        reordered = {**self.actual, "scenarios": dict(reversed(self.actual["scenarios"].items()))}
        for written in (json.dumps(self.actual), f" {format_json(self.actual)}\n", reordered):
            status, output = self.check(written)
            self.assertEqual((status, len(output)), (0, 2))
            self.assertIn("different formatting or encoding", output[0])
            self.assertEqual(output[1], "REPRODUCED: archive (all results)")

    @slow
    def test_only_named_scenarios_are_compared(self) -> None:
        self.actual["scenarios"]["window"]["events"].clear()
        original = RESULTS.read_text(encoding="utf-8")
        self.assertEqual(
            self.check(original, "fenced", "sealed")[1], ["REPRODUCED: archive (fenced, sealed)"]
        )
        self.assertEqual(self.check(original, "fenced", "window")[0], 1)
        self.assertEqual(self.check({}, "fenced")[0], 1)

    @slow
    def test_skipped_parts_are_listed_and_not_compared(self) -> None:
        scenarios_only = {"scenarios": self.actual["scenarios"]}
        skipped = ("guarantees", "restores")
        output = ["REPRODUCED: archive (all 16 scenarios match; skipped: guarantees, restores)"]
        self.assertEqual(
            self.check(self.actual, actual=scenarios_only, skipped=skipped), (0, output)
        )
        self.assertEqual(self.check(self.actual, actual=scenarios_only, skipped=skipped[:1])[0], 1)
        partial = {"left_out": dict.fromkeys(skipped, "it is not here"), **scenarios_only}
        self.assertEqual(self.check(partial, actual=scenarios_only, skipped=skipped), (0, output))
        self.assertEqual(
            self.check(partial), (0, [output[0].replace("skipped", "not in the file")])
        )
        everything = {"left_out": dict.fromkeys(("scenarios", *skipped), "it is not here")}
        for names in ((), ("fenced",)):
            with self.assertRaisesRegex(ExperimentError, "lacks every requested result"):
                self.check(everything, *names)
        variant = "scenarios.every_pause.guarded before claim"
        scenarios_only["scenarios"] = copy.deepcopy(scenarios_only["scenarios"])
        del scenarios_only["scenarios"]["every_pause"]["guarded before claim"]
        self.assertEqual(
            self.check(self.actual, actual=scenarios_only, skipped=(*skipped, variant)),
            (0, [f"REPRODUCED: archive (in part; skipped: guarantees, restores, {variant})"]),
        )

    @slow
    def test_left_out_does_not_exempt_a_part_that_the_file_contains(self):
        for part in "scenarios", "scenarios.fenced", "scenarios.fenced.events":
            recorded = {"left_out": {part: "no reason"}, **copy.deepcopy(self.actual)}
            self.assertEqual(self.check(recorded, "fenced"), (0, ["REPRODUCED: archive (fenced)"]))
            recorded["scenarios"]["fenced"]["events"].pop()
            self.assertEqual(self.check(recorded, "fenced")[0], 1, part)


class FormatJsonTest(unittest.TestCase):
    def test_results_file_round_trips(self) -> None:
        written = RESULTS.read_text(encoding="utf-8")
        self.assertEqual(format_json(json.loads(written)) + "\n", written)

    def test_value_within_200_columns_stays_on_one_line(self) -> None:
        for length, lines in ((191, 1), (192, 3)):
            self.assertEqual(len(format_json({"a": "x" * length}).splitlines()), lines)
            inner = format_json(
                [{"a": "x" * (length - 1)}, 1]
            ).splitlines()  # indented by one column
            self.assertEqual(len(inner), lines + 3)
        self.assertEqual(json.loads(format_json(["x" * 300])), ["x" * 300])


class ResultsFileTest(unittest.TestCase):
    """Reading validates the file. Saving is atomic and tolerates leftover temporary files."""

    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(directory.cleanup)
        self.path = Path(directory.name, "results.json")
        self.path.write_text("old", encoding="utf-8")
        self.temporary = self.path.with_name(f"results.json.{os.getpid()}.part")

    def saved(self) -> str:
        return self.path.read_text(encoding="utf-8")

    def test_every_json_encoding_is_accepted(self) -> None:
        """Editors and PowerShell may add a byte-order mark or use UTF-16."""
        for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32"):
            self.path.write_text('{"new": "\u65b0"}\r\n', encoding=encoding)
            self.assertEqual(load_results(self.path).results, {"new": "\u65b0"}, encoding)

    def test_leftover_temporary_file_does_not_block_saving(self) -> None:
        self.temporary.write_text("half", encoding="utf-8")
        write_atomically("new", self.path)
        self.assertEqual((self.saved(), self.temporary.exists()), ("new", False))

    def test_empty_content_leaves_the_file_unchanged(self) -> None:
        write_atomically("", self.path)
        self.assertEqual((self.saved(), self.temporary.exists()), ("old", False))

    def test_content_is_synced_before_the_rename(self) -> None:
        steps = []

        def sync(descriptor: int) -> None:
            steps.append((self.temporary.read_text(encoding="utf-8"), self.saved()))

        with mock.patch.object(os, "fsync", sync):
            write_atomically("new", self.path)
        self.assertEqual((steps, self.saved()), ([("new", "old")], "new"))

    def test_cleanup_failure_does_not_fail_the_save(self) -> None:
        real_unlink = Path.unlink
        calls = []

        def unlink(path: Path, missing_ok: bool = False) -> None:
            calls.append(path)
            if self.saved() != "old":  # after the rename
                raise OSError(5, "Input/output error")
            real_unlink(path, missing_ok)

        with mock.patch.object(Path, "unlink", unlink):
            write_atomically("new", self.path)
        self.assertEqual((self.saved(), calls), ("new", [self.temporary] * 2))

    def test_failed_save_keeps_the_old_file_and_names_the_path(self) -> None:
        for step in ("unlink", "open", "replace"):
            with mock.patch.object(Path, step, side_effect=OSError(28, "No space left on device")):
                with self.assertRaisesRegex(ExperimentError, "results.json.*No space"):
                    write_atomically("new", self.path)
            self.assertEqual(self.saved(), "old")
        with mock.patch.object(os, "fsync", side_effect=OSError(5, "Input/output error")):
            self.assertRaisesRegex(
                ExperimentError, "results.json", write_atomically, "new", self.path
            )
        self.assertEqual((self.saved(), self.temporary.exists()), ("old", False))
