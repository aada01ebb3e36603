"""Read the site in $SITE as a visitor does. A request to another host or a dead link fails."""

import os
import re
import threading
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import PurePosixPath

from playwright.sync_api import expect

import leases
from tests.experiment.browser.base import PHONE, ROOT, TIMEOUT_MS, BrowserTestCase, play

expect.set_options(timeout=TIMEOUT_MS)


class QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, *arguments):
        pass


class SiteTest(BrowserTestCase):
    def setUp(self):
        # GitHub Pages serves a project below a path, where a link that starts with / is dead.
        parent, name = os.path.split(os.path.abspath(os.environ["SITE"]))
        server = ThreadingHTTPServer(("127.0.0.1", 0), partial(QuietHandler, directory=parent))
        threading.Thread(target=server.serve_forever).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.home = f"http://127.0.0.1:{server.server_port}/{name}/"
        self.page = self.browser.new_page(base_url=self.home)
        self.addCleanup(self.page.close)
        self.problems = problems = []
        self.addCleanup(self.assertEqual, problems, [])
        self.page.route(lambda url: not url.startswith(self.home), self.refuse)
        self.page.on("response", lambda reply: reply.status < 400 or problems.append(reply.url))
        self.page.on("pageerror", lambda error: problems.append(str(error)))
        self.page.goto("")

    def refuse(self, route):
        self.problems.append(route.request.url)
        route.abort()

    def search(self, query):
        self.page.get_by_role("textbox", name="Search").fill(query)
        self.page.keyboard.press("Enter")
        return self.page.locator(".search a")

    def follow(self, text):
        self.page.get_by_role("link", name=text).first.click()

    def test_search_finds_an_exception(self):
        self.search("NotPerformed").first.click()
        expect(self.page.get_by_role("heading", name="NotPerformed")).to_be_in_viewport()

    def test_search_for_an_error_message_lists_its_remedies_first(self):
        results = self.search("database is locked")
        expect(results.nth(0)).to_contain_text("The database is locked")
        expect(results.nth(1)).to_have_text("Troubleshooting")

    def test_search_finds_the_terms_of_other_queues(self):
        guide = (ROOT / "docs/guides/queue.md").read_text("utf-8")
        terms = re.findall(r"(?m)^- \*\*(.+?)\*\*", guide)
        self.assertIn("Dead letter queue", terms)
        for term in terms:
            with self.subTest(term):
                self.page.goto(f"search.html?q={term}")
                results = self.page.locator(".search a", has_text="The job queue")
                expect(results.first).to_be_visible()

    def test_sidebar_shows_the_version(self):
        expect(self.page.locator(".sidebar-brand")).to_have_text(f"leases {leases.__version__}")

    def test_sidebar_has_the_order_of_the_index(self):
        """The index can mention a page before it lists it."""
        index = (ROOT / "docs/README.md").read_text("utf-8")
        pages = [
            str(PurePosixPath("docs", link).with_suffix(".html")).removeprefix("docs/../")
            for link in re.findall(r"\]\(([^)#]+\.md)\)", index)
        ]
        listed = [*dict.fromkeys(reversed(pages))][::-1]
        sidebar = [link.get_attribute("href") for link in self.page.locator(".toctree-l1 a").all()]
        self.assertEqual([page for page in sidebar if page in listed], listed)

    def test_state_diagram_is_legible(self):
        self.follow("Job states and outcomes")
        label = self.page.locator(".diagram svg").get_by_text("backoff elapsed")
        expect(label).to_be_visible()
        size = "label => parseFloat(getComputedStyle(label).fontSize) * label.getScreenCTM().a"
        self.assertGreaterEqual(label.evaluate(size), 11)

    def test_demo_opens_as_a_page(self):
        self.follow("interactive demo")
        play(self.page, "AttBA")
        expect(self.page.locator("#status")).to_contain_text("Goal reached")

    def test_source_file_opens_as_text(self):
        self.follow("Audit the code")
        self.follow("leasekit/records/leases/rules.py")
        source = (ROOT / "leasekit/records/leases/rules.py").read_text("utf-8")
        expect(self.page.locator("article pre")).to_have_text(source)

    def test_diagram_scrolls_sideways_on_a_phone(self):
        self.page.set_viewport_size(PHONE)
        self.page.goto("docs/reference/job-states.html")
        diagram = self.page.locator(".diagram")
        diagram.evaluate("diagram => diagram.scrollTo(100, 0)")
        expect(diagram).to_have_js_property("scrollLeft", 100)
