"""A queue with a paused worker, a killed one and a running one, and a browser to look at it."""

import os
import signal
import time
from unittest import mock

from playwright.sync_api import sync_playwright

from leasekit import add, history, hold, list_jobs, list_workers, status
from tests.dashboard.browser import shop
from tests.experiment.browser.base import CHROMIUM, TIMEOUT_MS
from tests.support.commands import CommandTest, patched_leases

WIDE = {"width": 1200, "height": 800}
ON_HOST = """
import os, types
uname = os.uname()
fields = {{name: getattr(uname, name) for name in uname.__match_args__}}
os.uname = lambda: types.SimpleNamespace(**fields | {{"nodename": {!r}}})"""


class SceneTestCase(CommandTest):
    """Serves `leases dashboard`, at `self.address`."""

    def setUp(self):
        super().setUp()
        playwright = self.enterContext(sync_playwright())
        self.browser = self.enterContext(playwright.chromium.launch(executable_path=CHROMIUM))

    def set_up_queue(self):
        """Call this once `self.environment` names the database."""
        self.enterContext(mock.patch.dict(os.environ, LEASES_DB=self.environment["LEASES_DB"]))
        add()  # creates the tables
        self.serve()

    def serve(self, *options):
        self.server = self.start("dashboard", *options)
        self.address = self.server.stdout.readline().strip()
        self.root = self.address.partition("?")[0]

    def open(self, path="", **options):
        """Log in, and go to a page. A script error or a request to another host fails the test."""
        context = self.browser.new_context(**{"viewport": WIDE} | options)
        page, self.problems = context.new_page(), []
        page.set_default_timeout(TIMEOUT_MS)
        context.on("weberror", lambda error: self.problems.append(str(error.error)))
        context.on("console", self._note_message)
        context.on("request", self._note_request)
        self.addCleanup(self.assertEqual, self.problems, [])
        page.goto(self.address)
        page.goto(self.root + path)
        return page

    def _note_message(self, message):
        if not message.text.startswith("Failed to load resource"):  # a test checks the status
            self.problems.append(message.text)

    def _note_request(self, request):
        if not request.url.startswith(("http://127.0.0.1:", "http://localhost:")):
            self.problems.append(request.url)

    def start_worker(self, host, queue, *options):
        arguments = "work", "--tasks", f"{shop.__name__}:tasks", "--queue", queue, *options
        return self.start(*arguments, program=patched_leases(ON_HOST.format(host)))

    def work(self, host, queue):
        """Run a worker until its queue is drained."""
        self.start_worker(host, queue, "--ttl", "1s").communicate(timeout=30)

    def state(self, name):
        (job,) = status(name).jobs
        return job.state

    def take_over_from_paused_worker(self, pause_seconds=0):
        shop.report.using(name="report/monday").add("monday")
        paused = self.start_worker("web1", "reports", "--ttl", "1s")
        self.wait_for_text("fetched")
        self.suspend(paused)
        time.sleep(pause_seconds)
        self.work("web2", "reports")
        time.sleep(pause_seconds)
        (self.folder / "resume").touch()
        paused.send_signal(signal.SIGCONT)
        paused.communicate(timeout=30)
        self.assertEqual(history("report/monday")[-1].event, "rejected")

    def kill_worker_during_payment(self):
        """Return the key that the provider has received."""
        shop.charge.using(name="charge/42").add(42, api_key="sk_live_0123456789")
        killed = self.start_worker("web1", "payments", "--ttl", "1s")
        key = self.wait_for_text("charges").strip()
        killed.kill()
        self.work("web2", "payments")
        (self.folder / "reply").touch()
        self.assertEqual(self.state("charge/42"), "unknown")
        return key

    def fail_jobs(self):
        for user in range(3):
            shop.welcome.add(user)
            shop.resize.using(name=f"resize/{user}").add(user)
        self.work("web2", "default")

    def start_export(self):
        """Leave one job running, and another waiting for its lock."""
        shop.export.using(name="export/1").add(7)
        worker = self.start_worker("web3", "exports", "--ttl", "3s", "--forever")
        self.addCleanup((self.folder / "finish").touch)
        self.wait_until(lambda: list_jobs(task="export")[0].progress, "the export has progress")
        self.wait_until(
            lambda: any(each.id.startswith("web3") for each in list_workers()), "web3 is listed"
        )
        shop.export.using(name="export/2").add(7)
        return worker

    def build_whole_scene(self):
        self.take_over_from_paused_worker()
        self.key = self.kill_worker_during_payment()
        self.fail_jobs()
        shop.welcome.using(name="reminder/7", delay=3600).add(7)
        self.start_export()
        self.enterContext(hold("nightly-import"))
