"""Test the comparison harness without third-party libraries."""

import contextlib
import copy
import io
import re
import sqlite3
import sys
import tempfile
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

from benchmarks.survey import __main__ as survey
from benchmarks.survey import controls, report, scenarios, sqlite_scenarios, worker
from benchmarks.survey.locks import CATALOGUE, load
from tools import servers

RECORD = report.read_record()
ANSWERS = {name: lock["answers"] for name, lock in RECORD.items()}


def lock(answers: dict[str, str], *promises: str) -> dict[str, Any]:
    return {"answers": answers, "promises": promises}


class ControlsTest(unittest.TestCase):
    def test_the_controls_on_record_came_out_opposite_ways(self) -> None:
        self.assertEqual(controls.wrong(ANSWERS), [])

    def test_a_control_that_comes_out_like_the_other_is_named(self) -> None:
        for question, (holds, good, broken, bad) in controls.EXPECTED.items():
            for name, other in ((holds, bad), (broken, good)):
                if name:
                    altered = copy.deepcopy(ANSWERS)
                    altered[name][question] = other
                    found = controls.wrong(altered)
                    self.assertEqual(len(found), 1, (name, question))
                    self.assertTrue(found[0].startswith(f"{name}: {question}: "), found)

    def test_a_control_that_gave_no_answer_is_named(self) -> None:
        altered = copy.deepcopy(ANSWERS)
        del altered["broken-careless"]["two at once"]
        self.assertIn("no result", "".join(controls.wrong(altered)))

    def test_each_question_of_the_tables_has_a_control(self) -> None:
        asked = set(report.THROUGH) | {"extend untaken"}
        self.assertEqual(asked - set(controls.EXPECTED), set())


class TwoAtOnceTest(unittest.TestCase):
    def test_one_after_the_other_is_one(self) -> None:
        self.assertEqual(scenarios.most_inside(["1 in a", "1 out a", "2 in a", "2 out a"]), 1)

    def test_one_inside_another_is_two(self) -> None:
        self.assertEqual(scenarios.most_inside(["1 in a", "2 in a", "1 out a", "2 out a"]), 2)

    def test_two_pieces_of_work_are_two_places(self) -> None:
        self.assertEqual(scenarios.most_inside(["1 in a", "2 in b", "1 out a", "2 out b"]), 1)


class RecordTest(unittest.TestCase):
    def test_every_lock_is_on_record_and_none_besides(self) -> None:
        self.assertEqual(list(RECORD), list(CATALOGUE))

    def test_it_holds_words_and_no_times(self) -> None:
        for name, each in ANSWERS.items():
            for question, answer in each.items():
                self.assertIsInstance(answer, str)
                if question != "told how":
                    self.assertNotRegex(answer, r"\d", name)

    def test_a_difference_is_named_by_lock_and_question(self) -> None:
        altered = copy.deepcopy(RECORD)
        altered["leases-claim"]["answers"]["zombie"] = "accepted"
        found = survey.differences(RECORD, altered)
        self.assertEqual(found, ["leases-claim: zombie: got 'accepted', recorded 'refused'"])

    def test_another_version_or_promise_is_a_difference(self) -> None:
        for part in ("title", "asked", "server", "promise", "page", "promises"):
            altered = copy.deepcopy(RECORD)
            altered["leases-claim"][part] = "other"
            self.assertEqual(len(survey.differences(RECORD, altered)), 1)

    def test_a_lock_that_was_not_asked_is_no_difference(self) -> None:
        self.assertEqual(survey.differences(RECORD, {"leases-claim": RECORD["leases-claim"]}), [])

    def test_answers_are_put_beside_those_that_are_there(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder) / "recorded.json"
            ours, other = RECORD["leases-claim"], RECORD["redis-py"]
            unseen = {"release": [["A", "release", "no"]]}
            survey.write(path, {"leases-claim": {**ours, "lanes": unseen}})
            survey.write(path, {"redis-py": other})
            found = survey.read(path)
            self.assertEqual(found, {"redis-py": other, "leases-claim": {**ours, "lanes": {}}})
            self.assertEqual([*found], ["redis-py", "leases-claim"])  # as in the catalogue

    def test_a_file_that_is_no_record_is_an_error_that_names_it(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder) / "recorded.json"
            for text in ("{", "[]", '{"a": 1}'):
                path.write_text(text, encoding="utf-8")
                with self.assertRaisesRegex(ValueError, re.escape(str(path))):
                    survey.read(path)


class StatusTest(unittest.TestCase):
    """The command's exit status, without running a scenario."""

    def run_it(
        self, found: dict[str, Any], trouble: dict[str, str], *arguments: str
    ) -> tuple[int, str]:
        asked = mock.patch.object(survey, "run_all", return_value=(found, trouble))
        argv = mock.patch.object(sys, "argv", ["survey", *arguments])
        with asked, argv, contextlib.redirect_stdout(io.StringIO()) as out:
            return survey.main(), out.getvalue()

    def test_answers_as_on_record_are_0(self) -> None:
        status, told = self.run_it(RECORD, {}, "--check", str(report.RECORD_FILE))
        self.assertEqual(
            (status, told), (0, f"OK: tested {len(RECORD)} lock(s); all results match the record\n")
        )

    def test_an_answer_that_differs_is_1(self) -> None:
        altered = copy.deepcopy(RECORD)
        altered["leases-etcd"]["answers"]["server"] = "freed"
        status, told = self.run_it(altered, {}, "--check", str(report.RECORD_FILE))
        self.assertEqual(status, 1)
        self.assertIn("leases-etcd: server: got 'freed', recorded 'kept'", told)

    def test_a_control_that_comes_out_wrong_is_1_without_a_record_too(self) -> None:
        altered = copy.deepcopy(RECORD)
        altered["broken-careless"]["answers"]["zombie"] = "refused"
        self.assertEqual(self.run_it(altered, {})[0], 1)

    def test_what_is_left_out_is_2_if_it_is_on_record(self) -> None:
        rest = {name: RECORD[name] for name in RECORD if name != "leases-etcd"}
        trouble = {"leases-etcd": "skipped: etcd is not installed"}
        status, told = self.run_it(rest, trouble, "--check", str(report.RECORD_FILE))
        self.assertEqual(status, 2)
        self.assertIn("leases-etcd: skipped: etcd is not installed", told)
        self.assertEqual(self.run_it(rest, trouble)[0], 0)

    def test_failed_scenario_exits_2(self) -> None:
        rest = {name: RECORD[name] for name in RECORD if name != "leases-etcd"}
        self.assertEqual(self.run_it(rest, {"leases-etcd": "failed: worker exited"})[0], 2)

    def test_nothing_asked_is_2(self) -> None:
        self.assertEqual(self.run_it({}, {"leases-etcd": "skipped: no etcd"})[0], 2)

    def test_no_record_to_compare_with_is_2(self) -> None:
        with contextlib.redirect_stderr(io.StringIO()) as told:
            status, _ = self.run_it(RECORD, {}, "--check", "no such file")
        self.assertEqual(status, 2)
        self.assertIn("no such file", told.getvalue())


class TableTest(unittest.TestCase):
    def test_headline_counts_only_third_party_locks(self) -> None:
        record = {name: RECORD[name] for name in ("redis-py", "fencekit", "broken-careless")}
        self.assertEqual(re.findall(r"\d+", report.headline(record)), ["2", "1"])

    def test_each_schedule_that_went_through_is_drawn_once_and_linked(self) -> None:
        steps = {"zombie": [["A", "write old", "yes"]], "release": [["A", "release", "no"]]}
        one = lock({"zombie": "accepted", "release": "kept"}) | {"lanes": steps}
        other = copy.deepcopy(one)
        other["lanes"]["zombie"][0][1] = "write older"
        found = report.schedules({"redis-py": one, "again": one, "filelock": other})
        self.assertEqual(
            [heading for _, heading in found.values()], ["Stale write 1", "Stale write 2"]
        )
        shown = report.linked({"redis-py": one, "filelock": other})["filelock"]
        self.assertEqual(report.cell(shown, "zombie"), "[accepted](#stale-write-2) (no guarantee)")
        self.assertEqual(report.cell(shown, "release"), "no effect")

    def test_summary_counts_only_third_party_locks(self) -> None:
        names = ("redis-py", "huey-redis", "fencekit", "leases-claim", "broken-careless")
        record = {name: RECORD[name] for name in names}
        self.assertEqual(
            re.findall(r"\d+|not a bug", report.summary(record)), ["3", "2", "not a bug", "1", "0"]
        )

    def test_summary_counts_unmet_guarantees(self) -> None:
        record = {"example": lock({"zombie": "accepted"}, "zombie")}
        self.assertIn("For 1 of them, this breaks", report.summary(record))
        self.assertIn("1 of them promised", report.headline(record))

    def test_it_has_at_most_eight_columns(self) -> None:
        for heads in (report.STALE_WORKERS, report.NUMBERS):
            self.assertLessEqual(len(heads) + 1, 8)

    def test_a_word_that_lets_the_old_worker_through_says_what_was_promised(self) -> None:
        self.assertEqual(
            [
                report.cell(lock({"zombie": "accepted"}, *promises), "zombie")
                for promises in ((), ("zombie",))
            ],
            ["accepted (no guarantee)", "accepted (**guarantee not met**)"],
        )

    def test_a_word_that_keeps_it_out_says_no_more(self) -> None:
        self.assertEqual(report.cell(lock({"zombie": "refused"}, "zombie"), "zombie"), "rejected")

    def test_a_setting_that_changes_the_answer_is_shown_beside_it(self) -> None:
        both = {"server": "freed", "server, most durable": "kept"}
        self.assertEqual(
            report.cell(lock(both), "server", "server, most durable"),
            "lost (no guarantee); durable settings: survives",
        )
        same = {"server": "kept", "server, most durable": "kept"}
        self.assertEqual(report.cell(lock(same), "server", "server, most durable"), "survives")

    def test_what_was_not_asked_is_a_dash(self) -> None:
        self.assertEqual(report.cell(lock({}), "server"), "-")

    def test_a_lock_without_an_answer_has_no_row(self) -> None:
        asked, other = (lock(answers) | {"title": "t"} for answers in ({"told": "never"}, {}))
        made = report.table(
            {"told": report.STALE_WORKERS["Loss detection"]}, {"asked": asked, "other": other}
        )
        self.assertEqual(made.splitlines()[2:], ["| t | never (no guarantee) |"])


class ActorTest(unittest.TestCase):
    def test_a_worker_that_ends_gives_its_last_line(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            actor = scenarios.Actor("no such lock", Path(folder), {})
            self.addCleanup(actor.close)
            with self.assertRaisesRegex(scenarios.ScenarioError, "KeyError: 'no such lock'"):
                actor.answer()

    def test_a_worker_that_is_stopped_gives_no_answer_until_it_wakes(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            actor = scenarios.Actor("leases-claim", Path(folder), {})
            self.addCleanup(actor.close)
            actor.answer()
            actor.stop()
            actor.send("take", "r", ttl=60, limit=0, refusals=1)
            with mock.patch.object(scenarios, "PATIENCE", 0.0):
                self.assertFalse(actor.ready())
            actor.wake()
            self.assertEqual(actor.answer()["said"], "yes")

    def test_no_worker_runs_while_its_server_is_down(self) -> None:
        seen = mock.Mock()
        seen.a.take.return_value = {"said": "yes", "number": 1}
        seen.b.take.return_value = {"said": "no", "refused": scenarios.REFUSALS}
        seen.place.actors.return_value = contextlib.nullcontext((seen.a, seen.b))
        asked = scenarios._Scenarios("leases-claim", load("leases-claim"))
        asked.crash_of_the_server(seen.place, "server")
        self.assertEqual(asked.found, {"server": "kept"})
        calls = [name for name, _, _ in seen.mock_calls if "take" not in name]
        order = ["a.stop", "b.stop", "place.kill_and_start", "a.wake", "b.wake"]
        self.assertEqual(calls[-len(order) :], order)

    def test_a_zookeeper_is_up_once_it_serves(self) -> None:
        server = object.__new__(servers.ZooKeeper)
        server._port = 0
        for mode, up in ((b"", False), (b"null", False), (b"rw", True)):
            says = {b"ruok": b"imok", b"isro": mode}  # the first as soon as it listens
            with mock.patch(
                "tools.servers.zookeeper_server.tcp_request",
                lambda _, asked, says=says: says[asked],
            ):
                self.assertIs(server._ready(0), up)


class SqliteScenariosTest(unittest.TestCase):
    """The two controls are asked, and the judge is given what other locks might say."""

    def asked(self, name: str) -> dict[str, str]:
        answers: dict[str, str] = {}
        sqlite_scenarios.run(name, answers, {})
        return answers

    def test_a_file_kept_open_fails_each_scenario(self) -> None:
        self.assertEqual(self.asked("control-open"), ANSWERS["control-open"])

    def test_a_file_opened_for_each_call_keeps_all(self) -> None:
        self.assertEqual(self.asked("control-anew"), ANSWERS["control-anew"])

    def test_a_lock_that_loses_without_cause_is_a_failure(self) -> None:
        answers = {"file read": "work lost"}
        with mock.patch.object(sqlite_scenarios._Scenarios, "read"):
            with self.assertRaisesRegex(scenarios.ScenarioError, "file read: work lost"):
                sqlite_scenarios.run("control-open", answers, {})

    def judged(self, worker: dict[str, Any], rival: dict[str, Any]) -> dict[str, str]:
        """Judge a worker and its rival by what they say to each order."""
        answers: dict[str, str] = {}
        asked = sqlite_scenarios._Scenarios(
            "control-open", load("control-open"), answers, {"q": []}
        )
        other = mock.Mock()
        other.take.return_value = rival
        asked.judge("q", ("A", lambda do, name, **more: worker[do]), ("B", other))
        return answers

    def test_an_error_that_tells_it_is_a_refusal(self) -> None:
        error = {"said": "no", "error": "OperationalError"}
        found = self.judged({"take": error}, {"said": "yes"})
        self.assertEqual(found, {"q": "refused", "q: told": "OperationalError"})

    def test_a_worker_that_may_ask_is_told(self) -> None:
        yes, no = {"said": "yes"}, {"said": "no"}
        worker = {"take": yes, "finish": yes, "heard": {"heard": ""}, "held": no}
        found = self.judged(worker, yes)
        self.assertEqual(found, {"q": "granted twice, work lost", "q: told": "if it asks"})
        found = self.judged(worker | {"heard": {"heard": "its listener"}}, yes)
        self.assertEqual(found["q: told"], "by itself")

    def test_a_lock_that_nobody_gets_is_a_failure(self) -> None:
        no = {"said": "no", "refused": scenarios.REFUSALS}
        with self.assertRaises(scenarios.ScenarioError):
            self.judged({"take": no}, no)

    def test_a_forked_worker_opens_its_own_only_if_told_to(self) -> None:
        for anew, opened in ((False, 0), (True, 1)):
            kind, orders = mock.Mock(), mock.Mock()
            orders.recv.side_effect = [{"do": "held", "name": "lock"}, EOFError]
            forked = worker.Worker(kind, Path())
            forked._child, forked._locks = mock.Mock(), {"lock": mock.Mock()}
            forked._serve(orders, anew)
            self.assertEqual(kind.call_count, opened)
            orders.send.assert_called_once_with({"said": "yes"})

    def test_an_error_on_opening_is_a_forked_workers_answer(self) -> None:
        kind, orders = mock.Mock(side_effect=RuntimeError("close it before")), mock.Mock()
        orders.recv.side_effect = [{"do": "held", "name": "lock"}, EOFError]
        forked = worker.Worker(kind, Path())
        forked._child = mock.Mock()
        forked._serve(orders, anew=True)
        self.assertEqual(orders.send.call_args[0][0]["error"], "RuntimeError")

    def test_only_the_database_is_read(self) -> None:
        with tempfile.TemporaryDirectory() as folder, sqlite3.connect(f"{folder}/a.db") as open_one:
            self.addCleanup(open_one.close)
            open_one.execute("PRAGMA journal_mode = WAL")
            open_one.execute("CREATE TABLE t (x)")
            self.assertTrue((Path(folder) / "a.db-wal").exists())
            self.assertEqual(sqlite_scenarios.databases(Path(folder)), ["a.db"])
