"""What the pages show."""

import sqlite3
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from unittest import mock

from leasekit import LeaseLost, add, forget, history, hold, retry
from leasekit.dashboard import summary
from leasekit.dashboard.pages import job
from tests.dashboard.support import DashboardTestCase
from tests.support.holds import TIMEOUT_SECONDS, run_empty_block
from tests.support.queues import succeed
from tests.support.slow import slow
from tests.support.sqlite_only import sqlite_only


def take_over(test, name):
    with suppress(LeaseLost), hold(name):
        test.expire_leases()
        run_empty_block(hold(name))


class OverviewTest(DashboardTestCase):
    def test_empty_database_says_how_to_add_a_job(self):
        add()
        for path in "/", "/jobs":
            self.assertRegex(self.client.get(path).text, "queue is empty.*leases add hello")
        self.assertIn("The health check passes", self.client.get("/").text)
        self.assertIn("Nothing needs attention", self.client.get("/attention").text)

    def test_verdict_links_to_its_jobs_and_counts_to_their_list(self):
        self.give_up("a", "b")
        add("c")
        self.clock.sleep(60)
        page = self.client.get("/")
        self.assertRegex(page.text, "check fails 2 given up: a, b 1 due .*: c; no live worker")
        self.assertEqual(page.links["c"], "/job?name=c")
        listed = self.client.get(page.links["2"]).links
        self.assertEqual({*listed} & {*"abc"}, {*"ab"})
        self.assertRegex(self.client.get("/attention").text, "2 given up: OSError.*no live worker")

    def test_chart_counts_the_events_of_its_period(self):
        self.give_up("too old")
        self.clock.sleep(23 * 3600)
        self.give_up("a", "b", "c")
        self.clock.sleep(2 * 3600)
        add("d")
        self.work(succeed)
        with hold("e"):
            pass
        self.assertIn("2 done", (hour := self.client.get("/")).text)
        self.assertRegex(hour.text, "0 failed 0 taken over")
        self.assertRegex(self.client.get(hour.links["Last day"]).text, "2 done .* 3 failed")

    def test_chart_says_where_a_pruned_history_begins(self):
        self.give_up("a")
        self.assertNotIn("no events before", self.client.get("/").text)
        self.execute("DELETE FROM leases_event WHERE kind = 'started'")
        self.assertIn("no events before", self.open().get("/").text)

    def test_database_with_only_holds_shows_them_and_their_takeovers(self):
        take_over(self, "a")
        with hold("b"):
            text = self.client.get("/").text
            self.assertIn("Cancel hold", self.client.job("b").forms)
        self.assertRegex(text, "1 taken over.* a rejected 1 .* a taken over 2 .*Holds.* b held")

    @slow
    def test_large_group_lists_its_first_jobs_and_suggests_a_command_for_all(self):
        self.give_up(*(f"photo/{number}" for number in range(70)))
        page = self.client.get("/attention")
        self.assertRegex(page.text, "70 given up.*and 50 more.*leases retry photo/0.*--same-reason")
        self.assertEqual(list(page.forms), ["Retry these 20 jobs"])


class CacheTest(DashboardTestCase):
    def setUp(self):
        super().setUp()
        add("a")
        self.client = self.open()  # before any threads
        self.enterContext(mock.patch.object(summary, "time", self.clock))
        self.read = self.enterContext(
            mock.patch.object(summary, "read_report", wraps=summary.read_report)
        )

    def test_all_tabs_share_one_summary_for_ten_seconds(self):
        with mock.patch("leasekit.dashboard.pages.layout.time", self.clock):
            self.client.get("/")
            self.clock.sleep(7)
            for path in "/?period=day", "/attention":
                self.assertRegex(self.client.get(path).text, "as of .*, [789] s ago")
        self.assertEqual(self.read.call_count, 1)
        self.clock.sleep(3)
        self.client.get("/")
        self.assertEqual(self.read.call_count, 2)

    def test_concurrent_requests_share_one_failure_and_the_next_tries_again(self):
        arrivals = threading.Semaphore(0)

        def arrive():
            now = self.clock.monotonic()
            arrivals.release()
            return now

        def fail(*_):
            for _ in range(4):  # the three requests, and the start of this read
                arrivals.acquire(timeout=TIMEOUT_SECONDS)
            self.clock.sleep(1)
            raise sqlite3.OperationalError("disk I/O error")

        self.read.side_effect = fail
        with mock.patch.object(summary, "time", monotonic=arrive), ThreadPoolExecutor(3) as pool:
            statuses = [page.status for page in pool.map(self.client.get, "///")]
        self.assertEqual((statuses, self.read.call_count), ([503] * 3, 1))
        self.read.side_effect = None
        self.assertEqual(self.client.get("/").status, 200)


class ListTest(DashboardTestCase):
    def test_pages_keep_the_filters(self):
        add(*(f"a/{number}" for number in range(51)), "b")
        first = self.client.get("/jobs?prefix=a%2F&task=&state=waiting")
        second = self.client.get(first.links["Older"])
        self.assertEqual(
            [sum(name.startswith("a/") for name in page.links) for page in (first, second)], [50, 1]
        )
        self.assertNotIn("Older", second.links)
        self.assertNotIn("b", self.client.get(second.links["Newest"]).links)

    def test_invalid_address_gets_an_error_page(self):
        add("a")
        for path in (
            "/?period=week",
            "/jobs?state=lost",
            "/jobs?before=-1",
            f"/jobs?before={'9' * 30}",
            "/jobs?prefix=%00",
            "/job",
            "/job?name=%00",
        ):
            page = self.client.get(path)
            self.assertEqual((path, page.status, "invalid" in page.text), (path, 400, True))
        self.assertEqual(self.client.job("b").status, 404)

    def test_address_without_the_final_slash_is_completed(self):
        page = self.client.get("", SCRIPT_NAME="/ops/job queue")
        self.assertEqual((page.status, page.headers["Location"]), (303, "./job%20queue/"))

    @sqlite_only
    def test_missing_database_is_an_outage_and_is_not_created(self):
        for path in "/", "/attention", "/jobs", "/job?name=a":
            page = self.client.get(path)
            self.assertEqual(page.status, 503)
            self.assertRegex(page.text, "database is unavailable .* No such database")
        self.assertEqual(list(self.folder.iterdir()), [])


class TimelineTest(DashboardTestCase):
    def test_takeover_and_rejection_are_told_in_order(self):
        take_over(self, "a")
        story = (
            r"\(epoch 2\) took over from \S+ \(epoch 1\)\. At .*\(epoch 2\) succeeded.*"
            r"\(epoch 1\) ended, and its outcome was rejected"
        )
        self.assertRegex(self.client.job("a").text, story)

    def test_earlier_page_does_not_call_a_worker_dead_that_has_ended_later(self):
        take_over(self, "a")
        text = self.client.job("a", before=history("a")[-1].number).text
        self.assertRegex(text, r"took over from \S+ \(epoch 1\)\. At")

    def test_state_agrees_with_the_timeline_of_a_job_that_ends_meanwhile(self):
        self.give_up("a")
        retry("a")
        read_events = job.read_events

        def finish_and_read(*arguments):
            self.work(succeed)
            return read_events(*arguments)

        with mock.patch.object(job, "read_events", finish_and_read):
            self.assertRegex(self.client.job("a").text, "done 1 attempt.*succeeded")

    def test_late_result_of_a_stale_worker_is_told(self):
        def stall(key):
            self.expire_leases()
            with suppress(InterruptedError), hold("a", once=True):
                raise InterruptedError

        with suppress(LeaseLost), hold("a", once=True) as held:
            held.effect("payment", stall)
        self.assertIn("(epoch 1) returned from a call", self.client.job("a").text)

    def test_long_history_has_pages_that_omit_nothing(self):
        for _ in range(8):
            with hold("a"):
                pass
        latest = self.client.job("a")
        earlier = self.client.get(latest.links["Earlier events"])
        self.assertRegex(latest.text, "Time Epoch 3.*Epoch 8")
        self.assertRegex(earlier.text, r"Time Epoch 1\S+ Epoch 2\S+ \d")
        self.assertEqual(latest.text.count("started") + earlier.text.count("started"), 8)
        self.assertNotIn("Earlier events", earlier.links)

    def test_operator_has_a_lane_and_a_forgotten_job_has_none(self):
        self.give_up("a", error="of the old job")
        forget("a")
        self.give_up("a")
        retry("a")
        page = self.client.job("a")
        self.assertRegex(page.text, "Actions .* retried it was given up.*Traceback.*raise OSError")
        self.assertNotIn("of the old job", page.text)
