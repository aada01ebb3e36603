"""Test that the generated page matches its source, the model checker and results.json.

Its behavior in a browser is tested in tests/browser/.
"""

from __future__ import annotations

import contextlib
import io
import json
import re
import tempfile
import unittest
from functools import cache
from pathlib import Path
from typing import Any
from unittest import mock

import experiment.cli
import run_experiment
from experiment.checker.properties import PROPERTY_NAMES
from experiment.checker.world import RESTORE_CASES, Row
from experiment.web import build
from experiment.web.build import RECORD, bundle_sources, packed, rows, unpacked
from experiment.web.diagram import draw_diagram
from experiment.web.recording import record, record_entry
from experiment.web.story import WALKTHROUGH_STRATEGIES, record_walkthrough, run_schedule
from run_experiment import STRATEGIES, ExperimentError
from tests.support.core import HERE

RESULTS = json.loads((HERE / "results.json").read_text(encoding="utf-8"))
PAGE, PICTURE = HERE / "docs" / "schedules.html", HERE / "docs" / "stale-write.svg"
LIMIT = 200_000  # bytes


@cache
def recorded() -> Any:
    """Give the record that is in the page."""
    found = RECORD.search(unpacked(PAGE.read_text(encoding="utf-8")))
    return json.loads(found[2]) if found else None


def command(*arguments: object) -> tuple[int, str]:
    """Run the experiment's command; give its exit status and all that it printed."""
    said = io.StringIO()
    with contextlib.redirect_stdout(said), contextlib.redirect_stderr(said):
        try:
            status = run_experiment.main([str(one) for one in arguments])
        except SystemExit as ended:
            status = int(ended.code or 0)
    return status, said.getvalue()


@unittest.skipUnless(PAGE.exists(), "docs/schedules.html is missing")
class PageTest(unittest.TestCase):
    def test_it_is_joined_from_its_source(self) -> None:
        page = PAGE.read_text(encoding="utf-8")
        self.assertTrue(
            RECORD.sub(r"\1", page) == bundle_sources(), "run python3 -m tools.regenerate"
        )
        self.assertNotRegex(page, r"(?m)^(import|export) |/\* page\.(css|js) \*/")

    def test_it_is_small_and_asks_for_nothing(self) -> None:
        self.assertLessEqual(PAGE.stat().st_size, LIMIT)
        self.assertEqual(re.findall(r"(?:https?:)?//\w[\w-]*\.\w+", bundle_sources()), [])

    def test_its_cells_are_the_archives(self) -> None:
        for name, cells in recorded()["cells"].items():
            way, _, case = name.partition(".")
            table = RESULTS["restores"][way][case] if case else RESULTS["guarantees"][way]
            kept = {
                guarantee: {key: cell[key] for key in ("verdict", "schedules", "broken")}
                for guarantee, cell in table.items()
            }
            self.assertEqual(cells, kept, name)
        self.assertEqual(recorded()["cells"].keys(), rows().keys())

    def test_its_games_are_the_searchs(self) -> None:
        for name in ("unfenced", "guarded", "fenced.lease", "fenced.lease_reconciled"):
            *_, entries = record(rows()[name])
            self.assertEqual(recorded()["games"][name], json.loads(json.dumps(entries)), name)

    def test_its_nights_are_the_librarys(self) -> None:
        self.assertEqual(recorded()["story"], record_walkthrough(RESULTS["scenarios"]))
        for name in WALKTHROUGH_STRATEGIES:
            (row,) = RESULTS["scenarios"][name]["sink"]
            last = recorded()["story"]["11"][name][-1]
            self.assertLessEqual(row.items(), last["sink"][0].items())

    def test_only_one_night_loses_a_report(self) -> None:
        lost = [
            (wakes, name)
            for wakes, night in recorded()["story"].items()
            for name, frames in night.items()
            if "overwrite" in frames[-1]["broken"]
        ]
        self.assertEqual(lost, [("11", "unfenced")])

    def test_the_picture_is_the_archives(self) -> None:
        self.assertEqual(PICTURE.read_text(encoding="utf-8"), draw_diagram(RESULTS))


class WordsTest(unittest.TestCase):
    def test_there_are_words_for_all_that_is_judged_and_played(self) -> None:
        for language in ("english", "chinese"):
            words = (build.HERE / f"{language}.js").read_text(encoding="utf-8")
            for part, names in (
                ("promises", PROPERTY_NAMES), ("harm", PROPERTY_NAMES), ("why", PROPERTY_NAMES), ("ways", STRATEGIES),
                ("cases", RESTORE_CASES),
            ):  # fmt: skip
                found = re.search(rf"(?ms)^  {part}: \{{\n(.*?)^  \}},", words)
                keys = re.findall(r"(?m)^    (\w+):", found[1] if found else "")
                self.assertEqual(sorted(keys), sorted(names), (language, part))

    def test_there_are_words_for_each_call_that_is_recorded(self) -> None:
        calls = {"check", "clock", "copy the list", "copy the file", "fence", "put back"}
        for game in recorded()["games"].values():
            made = (one for one in game["values"] if isinstance(one, dict) and "store" in one)
            calls |= {one["name"] for one in made} - {"get"}  # `check` or `fence`, by the store
        for language in ("english", "chinese"):
            words = (build.HERE / f"{language}.js").read_text(encoding="utf-8")
            found = re.search(r"(?ms)^  calls: \{\n(.*?)^  \},", words)
            keys = re.findall(r'(?m)^    "?([\w ]+)"?:', found[1] if found else "")
            self.assertEqual(sorted(keys), sorted(calls), language)


class PictureTest(unittest.TestCase):
    def test_it_says_what_the_archive_says(self) -> None:
        events = json.loads(json.dumps(RESULTS))
        events["scenarios"]["fenced"]["events"][4]["answer"] = "written"
        self.assertEqual(draw_diagram(RESULTS).count("result is lost"), 1)
        self.assertEqual(draw_diagram(events).count("result is lost"), 2)


class MakingTest(unittest.TestCase):
    def test_other_verdicts_than_the_archives_are_no_page(self) -> None:
        with (
            mock.patch.object(build, "rows", lambda: {"unfenced": Row("unfenced")}),
            self.assertRaisesRegex(
                ExperimentError, "verdicts for unfenced differ from results.json"
            ),
        ):
            build.record_page_data({"guarantees": {"unfenced": {}}}, lambda _: None)

    def test_another_story_than_the_archives_is_no_page(self) -> None:
        scenarios = json.loads(json.dumps(RESULTS["scenarios"]))
        scenarios["fenced"]["events"][0]["answer"] = None
        with self.assertRaisesRegex(ExperimentError, "scenario fenced differs from results.json"):
            record_walkthrough(scenarios)
        with self.assertRaisesRegex(ExperimentError, "worker A has no calls left"):
            [*run_schedule("fenced", ", ".join(["0 A"] * 4))]

    def test_one_call_with_two_answers_is_no_record(self) -> None:
        known = {"claim": 1}
        record_entry(known, "claim", 1)
        with self.assertRaisesRegex(ExperimentError, "claim produced both 1 and 2"):
            record_entry(known, "claim", 2)

    def test_a_record_is_unpacked_as_it_was(self) -> None:
        page = f'<script type="application/octet-stream" id="record">{packed({"a": [1]})}</script>'
        self.assertIn('"record">{"a":[1]}</script>', unpacked(page))


class CommandTest(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def test_progress_is_shown_unless_quiet(self) -> None:
        for quiet, told in (("--quiet",), []), ((), [mock.call("")]):
            with mock.patch.object(experiment.cli, "progress") as tell:
                self.assertEqual(command("--page", self.folder / "stale-write.svg", *quiet)[0], 0)
            self.assertEqual(tell.mock_calls, told)

    def test_it_says_what_it_wrote_and_how_to_open_it(self) -> None:
        path = self.folder / "stale write.svg"
        status, said = command("--page", path, "--quiet")
        self.assertEqual(status, 0)
        self.assertIn(f"wrote {path}, {path.stat().st_size:,} bytes", said)
        self.assertIn(f"open {path.as_uri()} in a browser", said)
        self.assertEqual(path.read_text(encoding="utf-8"), draw_diagram(RESULTS))

    def test_it_records_what_the_page_plays(self) -> None:
        path = self.folder / "page.html"
        with mock.patch.object(build, "rows", lambda: {"unfenced": Row("unfenced")}):
            status, said = command("--page", path)
        self.assertEqual(status, 0, said)
        found = RECORD.search(unpacked(path.read_text(encoding="utf-8")))
        entries = json.loads(found[2] if found else "")
        self.assertEqual(entries["games"].keys(), {"unfenced"})
        self.assertEqual(entries["cells"]["unfenced"]["window"]["verdict"], "broken")
        self.assertEqual(entries["story"].keys(), {"5", "10", "11"})

    def test_what_can_not_be_written_is_said_in_a_line(self) -> None:
        for arguments in (
            ("--page", self.folder),
            ("--page", self.folder / "none" / "page.html"),
            ("--page", self.folder / "page.html", "--check", "results.json"),
            ("--page", self.folder / "page.html", "fenced"),
        ):
            status, said = command(*arguments)
            self.assertEqual((status, said.count("\n")), (2, 1), said)
            self.assertTrue(said.startswith("run_experiment.py: "), said)
        self.assertEqual([*self.folder.iterdir()], [])
