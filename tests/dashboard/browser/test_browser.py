"""Each page and action, in Chromium: python3 -m unittest tests.dashboard.browser.test_browser"""

import re
import signal
import sqlite3
from contextlib import closing

from playwright.sync_api import expect

from leasekit import add, history, result
from tests.dashboard.browser import shop
from tests.dashboard.browser.scene import SceneTestCase
from tests.experiment.browser.base import PHONE, press, text
from tests.integration.support.backend import PostgresMixin

expect.set_options(timeout=15_000)
REFRESH_MS = 5000
BRIGHTNESS = "getComputedStyle(document.documentElement).backgroundColor.match(/\\d+/)[0]"


def follow(page, name):
    page.get_by_role("link", name=name, exact=True).first.click()


def lane(page, number):
    """Return the names of the events in a lane."""
    cells = page.locator(f".timeline tbody td:nth-of-type({number}) strong")
    return cells.all_inner_texts()


class BothDatabasesTestCase(SceneTestCase):
    def test_pages_of_a_queue_with_paused_and_killed_workers(self):
        self.set_up_queue()
        self.build_whole_scene()
        page = self.open()
        expected = (
            r"check fails 3 given up.*1 unknown: charge/42.*task welcome 1 3 .*2 taken over"
            r".*report/monday effect rejected 1 web1.*web3:\d+ live"
            r".*back_up.*Europe/Berlin, next in.*nightly-import held"
        )
        self.assertRegex(text(page, "main"), expected)
        follow(page, "Last day")
        expect(page.get_by_role("img", name=re.compile("taken over: at most [12]"))).to_be_visible()

        follow(page, "report/monday")
        effect = ["effect started", "effect done"]
        self.assertEqual(lane(page, 1), ["started", *effect, "effect rejected", "rejected"])
        self.assertEqual(lane(page, 2), ["taken over", *effect, "succeeded"])
        self.assertRegex(text(page, ".story"), r"web2:\d+ \(epoch 2\) took over from web1:\d+")
        follow(page, "Show them")
        self.assertIn('"epoch": 2', text(page, "main"))
        self.assertEqual((self.folder / "published").read_text(), "2\n")

        follow(page, "Jobs")
        self.assertEqual(page.get_by_role("progressbar").get_attribute("value"), "0.124")
        page.get_by_label("Task").fill("export")
        page.get_by_label("State").select_option("waiting")
        press(page, "Filter")
        expect(page.locator("tbody .name")).to_have_text(["export/2"])
        follow(page, "export/2")
        follow(page, "export/1")  # which has its lock
        expect(page.locator(".state")).to_contain_text("photo 124")

        paths = ["", "attention", "jobs", "job?name=nightly-import"]
        paths += (
            f"job?name={name}&values=show" for name in ("report/monday", "charge/42", "resize/1")
        )
        for scheme, is_dark in ("light", False), ("dark", True):
            phone = self.open(viewport=PHONE, color_scheme=scheme)
            self.assertEqual(int(phone.evaluate(BRIGHTNESS)) < 128, is_dark)
            for path in paths:
                self.assertEqual(phone.goto(self.root + path).status, 200)
                width = phone.evaluate("document.documentElement.scrollWidth")
                self.assertEqual(width, PHONE["width"], path)

    def test_payment_that_took_effect_is_resolved_with_the_keyboard(self):
        self.set_up_queue()
        key = self.kill_worker_during_payment()
        page = self.open("attention")
        expect(page.locator("tbody")).to_contain_text(key)
        follow(page, "Resolve")
        expect(page.locator(".key")).to_have_text(key)
        expect(page.locator(".story")).to_contain_text("has recorded no end")
        stale = page.context.new_page()
        stale.goto(page.url)
        stale.get_by_label("Refresh").uncheck()
        for keystroke in *["Tab"] * 5, "Space", "Tab", "Tab":
            page.keyboard.press(keystroke)
        page.keyboard.type('{"id": "ch_17"}')
        page.keyboard.press("Tab")
        page.keyboard.press("Enter")
        expect(page.get_by_role("status")).to_have_text("Your answer was recorded.")

        stale.get_by_label("If it did not").check()
        press(stale, "Resolve")
        expect(stale.get_by_role("alert")).to_contain_text("Nothing was changed")
        self.work("web2", "payments")
        self.assertEqual(result("charge/42"), {"id": "ch_17"})
        self.assertEqual((self.folder / "charges").read_text().split(), [key])

    def test_payment_that_did_not_take_effect_is_made_again(self):
        self.set_up_queue()
        key = self.kill_worker_during_payment()
        page = self.open("job?name=charge/42", java_script_enabled=False)
        page.get_by_label("If it did not").check()
        press(page, "Resolve")
        expect(page.get_by_role("status")).to_be_visible()
        self.work("web2", "payments")
        self.assertEqual(result("charge/42"), {"id": "ch_new"})
        self.assertEqual((self.folder / "charges").read_text().split(), [key, key])

    def test_jobs_are_retried_and_woken(self):
        self.set_up_queue()
        self.fail_jobs()
        shop.welcome.using(name="reminder/7", delay=3600).add(7)
        (self.folder / "repaired").touch()
        page = self.open()
        for path, button in (
            ("job?name=resize/0", "Retry job"),
            ("attention", "Retry these 2 jobs"),
            ("job?name=reminder/7", "Wake job"),
        ):
            page.goto(self.root + path)
            press(page, button)
            expect(page.get_by_role("status")).to_be_visible()
        self.work("web2", "default")
        self.assertEqual({*map(self.state, ("resize/0", "resize/1", "reminder/7"))}, {"done"})

    def test_job_of_a_paused_worker_is_cancelled(self):
        self.set_up_queue()
        shop.report.using(name="report/monday").add("monday")
        worker = self.start_worker("web1", "reports")
        self.wait_for_text("fetched")
        self.suspend(worker)
        page = self.open("job?name=report/monday")
        press(page, "Cancel job")
        expect(page.locator(".state")).to_contain_text("cancelled")
        (self.folder / "resume").touch()
        worker.send_signal(signal.SIGCONT)
        expect(page.locator(".story")).to_contain_text("its outcome was rejected")  # by refreshing
        self.assertFalse((self.folder / "published").exists())


class PostgresTest(PostgresMixin, BothDatabasesTestCase):
    pass


class SQLiteTest(BothDatabasesTestCase):
    def test_refresh_keeps_what_the_user_has_entered_and_reports_an_outage(self):
        self.set_up_queue()
        page = self.open()
        page.clock.install()
        page.goto(self.root + "jobs")
        expect(page.locator("main")).to_contain_text("The queue is empty")
        page.get_by_label("Task").fill("typed")
        page.get_by_role("heading").click()
        add("first")
        page.clock.run_for(REFRESH_MS)
        expect(page.locator("#refresh")).to_contain_text("waits for you")
        page.get_by_label("Task").clear()
        page.get_by_role("heading").click()
        page.clock.run_for(REFRESH_MS)
        expect(page.locator("tbody")).to_contain_text("first")

        with closing(sqlite3.connect(self.db)) as connection:
            connection.execute("ALTER TABLE lease RENAME TO away")
            expect(page.get_by_role("heading")).to_have_text("The database is unavailable")
            connection.execute("ALTER TABLE away RENAME TO lease")
        expect(page.locator("tbody")).to_contain_text("first")
        self.server.terminate()
        expect(page.locator("#refresh")).to_contain_text("out of date")

    def test_second_half_of_a_double_click_presses_nothing_on_the_next_page(self):
        self.set_up_queue()
        add("a")
        page = self.open("job?name=a")
        animations = page.context.new_cdp_session(page)
        animations.send("Animation.setPlaybackRate", {"playbackRate": 0})  # stays in that moment
        press(page, "Cancel job")
        page.get_by_role("button", name="Retry job").click(force=True)
        animations.send("Animation.setPlaybackRate", {"playbackRate": 1})
        press(page, "Retry job")
        expect(page.get_by_role("status")).to_have_text("The job was requeued.")

    def test_name_survives_the_browser_unchanged(self):
        self.set_up_queue()
        name = '<img src=x onerror=alert(1)> "é" 任务 +&#%20\r\n\n\t/../'
        add(name)
        page = self.open("jobs")
        page.locator(".name").click()
        press(page, "Cancel job")
        expect(page.get_by_role("status")).to_be_visible()
        self.assertEqual((self.state(name), page.locator("img").count()), ("cancelled", 0))

    def test_page_on_another_port_can_neither_act_nor_frame_it(self):
        self.set_up_queue()
        add("a")
        page = self.open("job?name=a")
        form = page.locator("form").evaluate("form => form.outerHTML")
        form = form.replace("<form", f'<form action="{page.url}"')
        body = f'{form}<iframe src="{page.url}"></iframe>'
        page.route(
            "http://127.0.0.1:1024/",
            lambda route: route.fulfill(content_type="text/html", body=body),
        )
        page.goto("http://127.0.0.1:1024/")
        self.assertEqual(page.frame_locator("iframe").get_by_text("Cancel job").count(), 0)
        press(page, "Cancel job")
        expect(page.locator("main")).to_contain_text("has not come from this dashboard")
        self.assertEqual(history("a"), [])
        self.problems.clear()  # the browser reports the frame

    def test_address_works_as_a_link_on_another_site(self):
        self.set_up_queue()
        page = self.browser.new_page()
        link = f'<a href="{self.address}">open</a>'
        page.route(
            "http://localhost:1024/",
            lambda route: route.fulfill(content_type="text/html", body=link),
        )
        page.goto("http://localhost:1024/")
        follow(page, "open")
        expect(page.get_by_role("heading", name="Overview")).to_be_visible()
        self.assertEqual(page.url, self.root)


del BothDatabasesTestCase
