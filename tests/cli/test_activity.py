"""Workers, schedules and progress in `leases status` and `leases result`."""

import json
import os
import re
import shlex
import signal
import sys
import unittest

from leasekit import Progress, add, list_workers, status
from leasekit.cli.display.activity import format_progress
from leasekit.cli.display.columns import width_of
from tests.queue.tasks.support import TaskTestCase, fail
from tests.support.commands import LEASES, CommandTest, Terminal
from tests.support.heartbeats import store_worker
from tests.support.slow import slow

REPORTING_WORKER = """
import os, time, leasekit
def handler(held):
    held.progress(30, 120, "row \\x1b[2J")
    while not os.path.exists("end"):
        time.sleep(0.01)
    return 42
leasekit.work(handler, forever=True, grace=600)
"""


class OverviewTest(TaskTestCase):
    run_in_process, on_terminal = CommandTest.run_in_process, CommandTest.on_terminal

    def setUp(self):
        super().setUp()
        self.environment = {**os.environ, "COLUMNS": "80", "LINES": "60"}
        self.failed = self.define("send_welcome_email", action=fail, attempts=1).add("ada")
        self.define("resize", queue="images").add()
        self.define("back_up", cron="0 3 1 1 *", queue="nightly")
        self.tasks.work()
        export = self.define("export", lock="user/{key}")
        self.holder, self.waiting = export.add(7), export.add(7)
        self.claim("export")
        store_worker("dead:1", ["gone"])
        self.clock.sleep(200)
        store_worker("other:1", ["default", "images"], ["export", "resize"], 4)
        store_worker("other:2", ["default", "images"], ["export", "resize"], is_draining=True)

    def test_text_fits_80_columns_with_whole_names(self):
        text = self.on_terminal("status")[1]
        self.assertLessEqual(max(map(width_of, text.splitlines())), 80)
        sections = (
            r"task export +1 running, 1 waiting\ntask send_welcome_email +1 given up\n"
            r"task resize in queue images +1 done\n",
            r"workers of queues default, images, for tasks export, resize\n"
            r"  other:1  live      seen \d+ s ago, started \d+ s ago, 4 slots, v1.2.3\n"
            r"  other:2  draining .*\n"
            r"workers of queue gone, for plain jobs\n  dead:1  lost      seen 3 min ago.*\n",
            r"schedules\n  back_up in queue nightly\s+0 3 1 1 \* UTC, next in .*\n",
            rf"name .*\n{self.holder}\s+running .*\n  other:1 for 3 min\n"
            rf"{self.failed}\s+given up +1\n  RuntimeError: broken\n{self.waiting}\s+waiting +0\n",
            rf"needs attention\n1 due for longer than 10s:\s+'{self.waiting}';(?s:.*)"
            rf"'{self.holder}'(?s:.*)1 given up: .*\n    leases retry {self.failed}\n",
        )
        self.assertRegex(text, r"\A" + "\n".join(sections) + r"\Z")

    @slow
    def test_terminal_omits_most_lost_workers(self):
        for number in range(20):
            store_worker(f"crashed:{number}")
        self.clock.sleep(60)
        self.assertEqual(self.on_terminal("status")[1].count(" lost "), 3 + 1)
        self.assertEqual(self.run_in_process("status")[1].count(" lost "), 23)

    def test_name_shows_its_fields_and_the_holder_of_its_lock(self):
        text = self.run_in_process("status", self.waiting, self.failed)[1]
        for pattern in (
            "task +export",
            f"lock +user/7\n  held by +{self.holder}\n  which is +running on other:1 since",
            'arguments +{"key": 7}',
            "added .*\nstarted .*\nfinished .*\nerror type +RuntimeError",
        ):
            self.assertRegex(text, pattern)

    def test_one_name_shows_the_cause_of_its_delay(self):
        self.assertIn("'user/7' is held by", self.run_in_process("status", self.waiting)[1])
        self.expire_leases()
        for names in [], [self.holder]:
            self.assertIn("lease of other:1 has expired", self.run_in_process("status", *names)[1])

    def test_percentage_is_rounded_down(self):
        texts = {(29, 100): "29%", (999.9, 1000): "99%", (7, 5): "100%", (0, 0): "0 of 0"}
        for amounts, text in texts.items():
            self.assertIn(text, format_progress(Progress(*amounts, "")))

    def test_json(self):
        report = json.loads(self.run_in_process("status", "--json", "--queue", "default")[1])
        self.assertEqual(
            report["groups"][0],
            {"queue": "default", "task": "export", "counts": {"running": 1, "waiting": 1}},
        )
        self.assertEqual([each["state"] for each in report["workers"]], ["live", "draining"])
        self.assertRegex(report["workers"][0]["seen_at"], r"\A[-\d]{10}T[:\d]{8}\.\d{3}Z\Z")
        self.assertEqual([each["cause"] for each in report["problems"]], [None, "lock"])
        self.assertEqual(report["schedules"], [])
        report = json.loads(self.run_in_process("status", "--json", "--check")[1])
        self.assertEqual([each["kind"] for each in report["problems"]], ["given up"])
        self.assertEqual(report["schedules"][0]["expression"], "0 3 1 1 *")
        (job,) = json.loads(self.run_in_process("status", "--json", self.waiting)[1])["jobs"]
        self.assertEqual((job["arguments"], job["lock_holder"]["name"]), ({"key": 7}, self.holder))

    def test_prometheus(self):
        lines = self.run_in_process("status", "--prometheus")[1].splitlines()
        samples = dict(line.rsplit(" ", 1) for line in lines if line[0] != "#")
        workers = {name: value for name, value in samples.items() if "leases_workers" in name}
        counts = {"default": "1", "gone": "0", "images": "1", "nightly": "0"}
        self.assertEqual(workers, {f'leases_workers{{queue="{q}"}}': n for q, n in counts.items()})
        for name, value in {
            'leases_task_jobs{queue="images",task="resize",state="done"}': "1",
            'leases_task_jobs{queue="default",task="export",state="given up"}': "0",
            'leases_schedule_lateness_seconds{queue="nightly",task="back_up"}': "0.0",
        }.items():
            self.assertEqual(samples[name], value)
        queues = re.findall(r'leases_jobs{queue="(\w+)"', " ".join(samples))
        self.assertEqual({*queues}, {"default", "images"})

    def test_done_jobs_are_counted_by_task_even_if_they_are_named(self):
        self.define("named").using(name="job").add()
        self.execute("UPDATE leases_queue SET state = 'done' WHERE name = 'job'")
        self.assertRegex(self.run_in_process("status")[1], "task named +1 done")


@slow
@unittest.skipUnless(os.name == "posix", "it requires signals and a terminal")
class ProcessTest(CommandTest):
    def start_worker(self):
        self.address = self.environment["LEASES_DB"]
        add("job", db=self.address)
        return self.start(REPORTING_WORKER, program=(sys.executable, "-c"))

    def wait_for_states(self, *states):
        def has_states():
            return tuple(worker.state for worker in list_workers(db=self.address)) == states

        self.wait_until(has_states, f"the workers are {states}")

    def test_worker_with_default_settings_is_live_then_drains_and_then_disappears(self):
        worker = self.start_worker()
        self.wait_for_states("live")
        self.assertEqual(status("job", db=self.address).jobs[0].progress.done, 30)
        worker.send_signal(signal.SIGTERM)
        self.wait_for_states("draining")
        (self.folder / "end").touch()
        self.assertEqual(worker.communicate(timeout=30), ("", ""))
        self.assertEqual(list_workers(db=self.address), [])

    def test_result_draws_a_bar_only_on_a_terminal(self):
        self.start_worker()
        terminal = Terminal(self)
        terminal.type(f"{shlex.join(LEASES)} result job --wait 30\n")
        terminal.expect(re.escape("\r[#####---------------] 30 of 120 (25%): row \\x1b[2J\r"))
        self.assertEqual(self.leases("result", "job", "--wait", "0.1")[2].count("#"), 0)
        (self.folder / "end").touch()
        terminal.expect("\r {40,}\r42\r\n")
