"""Test that the generated page matches its source, the model checker and results.json.

Its behavior in a browser is tested in tests/experiment/browser/.
"""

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
from experiment.checker.world import RESTORE_CASES, ModelConfig
from experiment.web import build
from experiment.web.build import (
    RECORD,
    bundle_sources,
    configs_by_name,
    pack_recording,
    unpack_recording,
)
from experiment.web.diagram import draw_diagram
from experiment.web.recording import record, record_entry
from experiment.web.story import WALKTHROUGH_STRATEGIES, record_walkthrough, run_schedule
from run_experiment import STRATEGIES, ExperimentError
from tests.support.core import PROJECT_ROOT
from tests.support.slow import slow

RESULTS = json.loads((PROJECT_ROOT / "results.json").read_text(encoding="utf-8"))
PAGE = PROJECT_ROOT / "docs" / "schedules.html"
DIAGRAM = PROJECT_ROOT / "docs" / "stale-write.svg"
MAX_PAGE_BYTES = 200_000


@cache
def embedded_data() -> Any:
    """Return the recording that is embedded in the committed page."""
    match = RECORD.search(unpack_recording(PAGE.read_text(encoding="utf-8")))
    return json.loads(match[2]) if match else None


def run_cli(*arguments: object) -> tuple[int, str]:
    """Call `main`, and return its exit status and combined output."""
    output = io.StringIO()
    with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
        try:
            status = run_experiment.main([str(item) for item in arguments])
        except SystemExit as error:
            status = int(error.code or 0)
    return status, output.getvalue()


@unittest.skipUnless(PAGE.exists(), "docs/schedules.html is missing")
class PageTest(unittest.TestCase):
    def test_page_matches_its_sources(self) -> None:
        page = PAGE.read_text(encoding="utf-8")
        self.assertTrue(
            RECORD.sub(r"\1", page) == bundle_sources(), "run python3 -m tools.regenerate"
        )
        self.assertNotRegex(page, r"(?m)^(import|export) |/\* page\.(css|js) \*/")

    def test_page_is_small_and_self_contained(self) -> None:
        self.assertLessEqual(PAGE.stat().st_size, MAX_PAGE_BYTES)
        self.assertEqual(re.findall(r"(?:https?:)?//\w[\w-]*\.\w+", bundle_sources()), [])

    def test_verdicts_match_recorded_results(self) -> None:
        for name, cells in embedded_data()["cells"].items():
            strategy, _, case = name.partition(".")
            table = RESULTS["restores"][strategy][case] if case else RESULTS["guarantees"][strategy]
            expected = {
                guarantee: {key: cell[key] for key in ("verdict", "schedules", "broken")}
                for guarantee, cell in table.items()
            }
            self.assertEqual(cells, expected, name)
        self.assertEqual(embedded_data()["cells"].keys(), configs_by_name().keys())

    @slow
    def test_lookup_tables_match_the_model_checker(self) -> None:
        for name in ("unfenced", "guarded", "fenced.lease", "fenced.lease_reconciled"):
            *_, entries = record(configs_by_name()[name])
            self.assertEqual(embedded_data()["games"][name], json.loads(json.dumps(entries)), name)

    def test_walkthrough_matches_the_library(self) -> None:
        self.assertEqual(embedded_data()["story"], record_walkthrough(RESULTS["scenarios"]))
        for name in WALKTHROUGH_STRATEGIES:
            (row,) = RESULTS["scenarios"][name]["sink"]
            last = embedded_data()["story"]["11"][name][-1]
            self.assertLessEqual(row.items(), last["sink"][0].items())

    def test_only_the_unfenced_stale_write_overwrites(self) -> None:
        lost = [
            (minute, name)
            for minute, scenario in embedded_data()["story"].items()
            for name, frames in scenario.items()
            if "overwrite" in frames[-1]["broken"]
        ]
        self.assertEqual(lost, [("11", "unfenced")])

    def test_committed_diagram_is_up_to_date(self) -> None:
        self.assertEqual(DIAGRAM.read_text(encoding="utf-8"), draw_diagram(RESULTS))


class TranslationTest(unittest.TestCase):
    def test_every_property_strategy_and_case_is_translated(self) -> None:
        for language in ("english", "chinese"):
            source = (build.HERE / f"{language}.js").read_text(encoding="utf-8")
            for part, names in (
                ("guarantees", PROPERTY_NAMES),
                ("violations", PROPERTY_NAMES),
                ("reasons", PROPERTY_NAMES),
                ("strategies", STRATEGIES),
                ("cases", RESTORE_CASES),
            ):
                match = re.search(rf"(?ms)^  {part}: \{{\n(.*?)^  \}},", source)
                keys = re.findall(r"(?m)^    (\w+):", match[1] if match else "")
                self.assertEqual(sorted(keys), sorted(names), (language, part))

    def test_every_recorded_call_is_translated(self) -> None:
        calls = {"check", "clock", "copy the list", "copy the file", "fence", "put back"}
        for game in embedded_data()["games"].values():
            store_calls = (
                item for item in game["values"] if isinstance(item, dict) and "store" in item
            )
            calls |= {item["name"] for item in store_calls} - {
                "get"
            }  # `check` or `fence`, by the store
        for language in ("english", "chinese"):
            source = (build.HERE / f"{language}.js").read_text(encoding="utf-8")
            match = re.search(r"(?ms)^  calls: \{\n(.*?)^  \},", source)
            keys = re.findall(r'(?m)^    "?([\w ]+)"?:', match[1] if match else "")
            self.assertEqual(sorted(keys), sorted(calls), language)


class DiagramTest(unittest.TestCase):
    def test_diagram_reflects_the_recorded_responses(self) -> None:
        events = json.loads(json.dumps(RESULTS))
        events["scenarios"]["fenced"]["events"][4]["answer"] = "written"
        self.assertEqual(draw_diagram(RESULTS).count("result is lost"), 1)
        self.assertEqual(draw_diagram(events).count("result is lost"), 2)


class PageBuildTest(unittest.TestCase):
    @slow
    def test_build_fails_if_verdicts_differ_from_results(self) -> None:
        with (
            mock.patch.object(
                build, "configs_by_name", lambda: {"unfenced": ModelConfig("unfenced")}
            ),
            self.assertRaisesRegex(
                ExperimentError, "verdicts for unfenced differ from results.json"
            ),
        ):
            build.record_page_data({"guarantees": {"unfenced": {}}}, lambda _: None)

    def test_build_fails_on_a_mismatched_or_invalid_walkthrough(self) -> None:
        scenarios = json.loads(json.dumps(RESULTS["scenarios"]))
        scenarios["fenced"]["events"][0]["answer"] = None
        with self.assertRaisesRegex(ExperimentError, "scenario fenced differs from results.json"):
            record_walkthrough(scenarios)
        with self.assertRaisesRegex(ExperimentError, "worker A has no calls left"):
            [*run_schedule("fenced", ", ".join(["0 A"] * 4))]

    def test_nondeterministic_transition_is_rejected(self) -> None:
        table = {"claim": 1}
        record_entry(table, "claim", 1)
        with self.assertRaisesRegex(ExperimentError, "claim produced both 1 and 2"):
            record_entry(table, "claim", 2)

    def test_recording_round_trips(self) -> None:
        recording = pack_recording({"a": [1]})
        page = f'<script type="application/octet-stream" id="record">{recording}</script>'
        self.assertIn('"record">{"a":[1]}</script>', unpack_recording(page))


class PageCommandTest(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory(prefix="leases-test-")
        self.addCleanup(directory.cleanup)
        self.directory = Path(directory.name)

    @slow
    def test_progress_is_shown_unless_quiet(self) -> None:
        for quiet, expected in (("--quiet",), []), ((), [mock.call("")]):
            with mock.patch.object(experiment.cli, "show_progress") as progress:
                self.assertEqual(
                    run_cli("--page", self.directory / "stale-write.svg", *quiet)[0], 0
                )
            self.assertEqual(progress.mock_calls, expected)

    def test_output_names_the_file_and_its_url(self) -> None:
        path = self.directory / "stale write.svg"
        status, output = run_cli("--page", path, "--quiet")
        self.assertEqual(status, 0)
        self.assertIn(f"wrote {path}, {path.stat().st_size:,} bytes", output)
        self.assertIn(f"open {path.as_uri()} in a browser", output)
        self.assertEqual(path.read_text(encoding="utf-8"), draw_diagram(RESULTS))

    @slow
    def test_page_embeds_the_recording(self) -> None:
        path = self.directory / "page.html"
        with mock.patch.object(
            build, "configs_by_name", lambda: {"unfenced": ModelConfig("unfenced")}
        ):
            status, output = run_cli("--page", path)
        self.assertEqual(status, 0, output)
        match = RECORD.search(unpack_recording(path.read_text(encoding="utf-8")))
        entries = json.loads(match[2] if match else "")
        self.assertEqual(entries["games"].keys(), {"unfenced"})
        self.assertEqual(entries["cells"]["unfenced"]["window"]["verdict"], "broken")
        self.assertEqual(entries["story"].keys(), {"5", "10", "11"})

    def test_invalid_path_or_options_are_rejected_in_one_line(self) -> None:
        for arguments in (
            ("--page", self.directory),
            ("--page", self.directory / "none" / "page.html"),
            ("--page", self.directory / "page.html", "--check", "results.json"),
            ("--page", self.directory / "page.html", "fenced"),
        ):
            status, output = run_cli(*arguments)
            self.assertEqual((status, output.count("\n")), (2, 1), output)
            self.assertTrue(output.startswith("run_experiment.py: "), output)
        self.assertEqual([*self.directory.iterdir()], [])
