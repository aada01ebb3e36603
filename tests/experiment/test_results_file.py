"""Pin that --check compares the whole document, and what is read and written."""

from __future__ import annotations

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

from run_experiment import ExperimentError, check_results, flatten, load_results, save, text
from tests.support.core import HERE

RESULTS = HERE / "results.json"


def keyed(node: Any) -> Iterator[tuple[Any, Any]]:
    """Give what an object or a list holds, each with its key or place."""
    return iter(node.items() if isinstance(node, dict) else enumerate(node))


def paths(node: Any, path: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Give the path of each leaf of a parsed document; an empty list or object is one too."""
    if isinstance(node, (dict, list)) and node:
        for key, value in keyed(node):
            yield from paths(value, (*path, key))
    else:
        yield path


def spell(path: tuple[Any, ...]) -> str:
    return "".join(f"[{p}]" if isinstance(p, int) else f".{p}" for p in path)[1:]


def others(leaf: Any) -> list[Any]:
    """Give values that differ from a leaf, some of them equal to it for Python."""
    if isinstance(leaf, bool) or leaf is None:
        return [not leaf, int(leaf or 0), float(leaf or 0), str(leaf), "", [], {}]
    if isinstance(leaf, (dict, list)):
        return [[leaf], {"more": 1}, None, 0, "", False]
    if isinstance(leaf, int):
        return [leaf + 1, -leaf - 1, float(leaf), str(leaf), bool(leaf), None]
    return [f"{leaf}x", leaf.upper() + "_", None, 0, True, [leaf]]


class LeavesTest(unittest.TestCase):
    """Two documents have the same leaves only if they are the same, types included."""

    def setUp(self) -> None:
        self.archived = json.loads(RESULTS.read_text(encoding="utf-8"))

    def sections(self, node: Any = None, path: tuple[Any, ...] = ()) -> Iterator[Any]:
        """Give each event, and each other part that holds no event, by the path that leads to it.

        A difference is looked for in a part at a time: the way there is the same for all of them.
        """
        node = self.archived if node is None else node
        inner = [key for key, child in keyed(node) if isinstance(child, (dict, list)) and child]
        if "actor" in node or not inner:
            yield path, node
            return
        for key, child in keyed(node):
            if key in inner:
                yield from self.sections(child, (*path, key))
            else:
                yield path, {key: child}

    def test_a_change_of_any_leaf_is_found_and_named(self) -> None:
        changed, seen = 0, []
        for where, section in self.sections():
            tampered, true_leaves = copy.deepcopy(section), dict(flatten(section))
            for path in paths(section):
                parent = tampered
                for key in path[:-1]:
                    parent = parent[key]
                true = parent[path[-1]]
                for other in others(true):
                    parent[path[-1]] = other
                    found = {way for way, _ in {*flatten(tampered)} ^ {*true_leaves.items()}}
                    self.assertTrue(found, (path, other))
                    self.assertTrue(all(way.startswith(spell(path)) for way in found), found)
                    changed += 1
                parent[path[-1]] = true
                seen.append((*where, *path))
        self.assertGreater(changed, 20_000)
        self.assertEqual(seen, [*paths(self.archived)])
        self.assertEqual([*map(spell, seen)], [way for way, _ in flatten(self.archived)])

    def test_no_key_can_pass_for_a_way(self) -> None:
        nested: list[Any] = [{"a": {"b": 1}}, {"a.b": 1}, {'a."b"': 1}, {"a": [1]}, {"a[0]": 1}]
        nested += [{"": 1}, 1, {"a": {"": 1}}, {"a.": 1}, {"a": {}}, {"a": []}, {"a": None}]
        self.assertEqual(len({tuple(flatten(one)) for one in nested}), len(nested))


class JudgeTest(unittest.TestCase):
    """What --check says of a run that gave the true results."""

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.path = Path(folder.name, "archive.json")
        self.found = json.loads(RESULTS.read_text(encoding="utf-8"))

    def verdict(
        self,
        archive: Any,
        *names: str,
        found: Any = None,
        out: tuple[str, ...] = (),
        verbose: bool = False,
    ) -> tuple[int, list[str]]:
        """Compare an archive, parsed or written, with what was run."""
        written = archive if isinstance(archive, str) else text(archive) + "\n"
        self.path.write_text(written, encoding="utf-8", newline="\n")
        recorded = load_results(self.path)
        with contextlib.redirect_stdout(io.StringIO()) as told:
            status = check_results(
                recorded, found or self.found, names=names, skipped=out, verbose=verbose
            )
        return status, told.getvalue().replace(str(self.path), "archive").splitlines()

    def test_a_change_anywhere_is_judged_different(self) -> None:
        every = [*paths(self.found)]
        for path in every[:: len(every) // 5]:
            tampered = copy.deepcopy(self.found)
            parent = tampered
            for key in path[:-1]:
                parent = parent[key]
            parent[path[-1]] = others(parent[path[-1]])[0]
            status, told = self.verdict(tampered)
            self.assertEqual(status, 1)
            self.assertIn(f"first at {spell(path)}", told[-1])
        for wrong in ({}, {"scenarios": None}, {**self.found, "more": 1}):
            self.assertEqual(self.verdict(wrong)[0], 1)

    def test_each_leaf_that_differs_is_shown_on_both_sides(self) -> None:
        tampered = copy.deepcopy(self.found)
        last = tampered["scenarios"]["fenced"]["events"][4]
        last["answer"], last["more"] = "written", None
        del last["tick"]
        way = "scenarios.fenced.events[4]"
        self.assertEqual(
            self.verdict(tampered),
            (
                1,
                [
                    f'-{way}.answer: "written"',
                    f'+{way}.answer: "stale"',
                    f"-{way}.more: null",
                    f"+{way}.tick: 11",
                    f'DIFFERENT from archive, first at {way}.answer: "written" became "stale"',
                ],
            ),
        )

    def test_of_many_leaves_the_first_are_shown_and_all_if_asked_for(self) -> None:
        many = {**self.found, "more": [*range(100)]}
        for verbose, shown in ((False, 40), (True, 100)):
            self.assertEqual(len(self.verdict(many, verbose=verbose)[1]), shown + 1)

    def test_a_long_value_is_cut_in_the_verdict(self) -> None:
        told = self.verdict({**self.found, "more": "x" * 100})[1]
        self.assertEqual(len(told[0]), 109)
        self.assertIn(f'first at more: "{"x" * 59} became nothing', told[-1])

    def test_the_same_values_in_other_bytes_are_reproduced(self) -> None:
        self.assertEqual(self.verdict(self.found), (0, ["REPRODUCED: archive (all results)"]))
        turned = {**self.found, "scenarios": dict(reversed(self.found["scenarios"].items()))}
        for written in (json.dumps(self.found), f" {text(self.found)}\n", turned):
            status, told = self.verdict(written)
            self.assertEqual((status, len(told)), (0, 2))
            self.assertIn("different formatting or encoding", told[0])
            self.assertEqual(told[1], "REPRODUCED: archive (all results)")

    def test_named_scenarios_are_compared_alone(self) -> None:
        self.found["scenarios"]["window"]["events"].clear()
        true = RESULTS.read_text(encoding="utf-8")
        self.assertEqual(
            self.verdict(true, "fenced", "sealed")[1], ["REPRODUCED: archive (fenced, sealed)"]
        )
        self.assertEqual(self.verdict(true, "fenced", "window")[0], 1)
        self.assertEqual(self.verdict({}, "fenced")[0], 1)

    def test_what_was_left_out_is_not_compared_and_said(self) -> None:
        some = {"scenarios": self.found["scenarios"]}
        out = ("guarantees", "restores")
        told = ["REPRODUCED: archive (all results; skipped: guarantees, restores)"]
        self.assertEqual(self.verdict(self.found, found=some, out=out), (0, told))
        self.assertEqual(self.verdict(self.found, found=some, out=out[:1])[0], 1)
        part = {"left_out": dict.fromkeys(out, "it is not here"), **some}
        for found in (self.found, part):  # of a whole run, and of another part
            self.assertEqual(self.verdict(part, found=found), (0, told))
        everything = {"left_out": dict.fromkeys(("scenarios", *out), "it is not here")}
        for names in ((), ("fenced",)):
            with self.assertRaisesRegex(ExperimentError, "skips every requested result"):
                self.verdict(everything, *names)
        arm = "scenarios.every_pause.guarded before claim"
        some["scenarios"] = copy.deepcopy(some["scenarios"])
        del some["scenarios"]["every_pause"]["guarded before claim"]
        self.assertEqual(self.verdict(self.found, found=some, out=(*out, arm))[0], 0)


class TextTest(unittest.TestCase):
    def test_the_archive_round_trips(self) -> None:
        written = RESULTS.read_text(encoding="utf-8")
        self.assertEqual(text(json.loads(written)) + "\n", written)

    def test_what_fits_in_two_hundred_columns_stands_in_one_line(self) -> None:
        for length, lines in ((191, 1), (192, 3)):
            self.assertEqual(len(text({"a": "x" * length}).splitlines()), lines)
            inner = text([{"a": "x" * (length - 1)}, 1]).splitlines()  # a column further in
            self.assertEqual(len(inner), lines + 3)
        self.assertEqual(json.loads(text(["x" * 300])), ["x" * 300])


class FileTest(unittest.TestCase):
    """A save has happened whole or not at all, and nothing that is left over stops the next one."""

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.path = Path(folder.name, "results.json")
        self.path.write_text("old", encoding="utf-8")
        self.part = self.path.with_name(f"results.json.{os.getpid()}.part")

    def saved(self) -> str:
        return self.path.read_text(encoding="utf-8")

    def test_an_archive_has_at_most_a_mebibyte(self) -> None:
        self.path.write_text("{}".ljust(2**20), encoding="utf-8")
        self.assertEqual(load_results(self.path), (self.path, {}, b"{}".ljust(2**20)))
        self.path.write_text("{}".ljust(2**20 + 1), encoding="utf-8")
        self.assertRaisesRegex(ExperimentError, "1,048,576 bytes", load_results, self.path)

    def test_an_archive_may_be_in_any_encoding_that_json_has(self) -> None:
        """As editors and PowerShell save it: with a byte-order mark, or in UTF-16."""
        for encoding in ("utf-8", "utf-8-sig", "utf-16", "utf-16-le", "utf-32"):
            self.path.write_text('{"new": "\u65b0"}\r\n', encoding=encoding)
            self.assertEqual(load_results(self.path).results, {"new": "\u65b0"}, encoding)

    def test_a_killed_run_of_the_same_id_stops_no_save(self) -> None:
        self.part.write_text("half", encoding="utf-8")
        save("new", self.path)
        self.assertEqual((self.saved(), self.part.exists()), ("new", False))

    def test_without_content_it_is_only_tried(self) -> None:
        save("", self.path)
        self.assertEqual((self.saved(), self.part.exists()), ("old", False))

    def test_all_of_it_is_synced_before_it_takes_the_name(self) -> None:
        steps = []

        def sync(number: int) -> None:
            steps.append((self.part.read_text(encoding="utf-8"), self.saved()))

        with mock.patch.object(os, "fsync", sync):
            save("new", self.path)
        self.assertEqual((steps, self.saved()), ([("new", "old")], "new"))

    def test_a_failure_to_tidy_up_is_none_of_the_save(self) -> None:
        real, calls = Path.unlink, []

        def unlink(path: Path, missing_ok: bool = False) -> None:
            calls.append(path)
            if self.saved() != "old":  # after the step
                raise OSError(5, "Input/output error")
            real(path, missing_ok)

        with mock.patch.object(Path, "unlink", unlink):
            save("new", self.path)
        self.assertEqual((self.saved(), calls), ("new", [self.part] * 2))

    def test_a_save_that_fails_keeps_the_old_and_names_the_path(self) -> None:
        for step in ("unlink", "open", "replace"):
            with mock.patch.object(Path, step, side_effect=OSError(28, "No space left on device")):
                with self.assertRaisesRegex(ExperimentError, "results.json.*No space"):
                    save("new", self.path)
            self.assertEqual(self.saved(), "old")
        with mock.patch.object(os, "fsync", side_effect=OSError(5, "Input/output error")):
            self.assertRaisesRegex(ExperimentError, "results.json", save, "new", self.path)
        self.assertEqual((self.saved(), self.part.exists()), ("old", False))
