"""Who may read and act, and what a page may reveal or make the browser do."""

import os
from unittest import mock

from leasekit import EffectResultUnavailable, add, hold, status
from leasekit.dashboard import create_app
from tests.dashboard.support import Client, DashboardTestCase

PATHS = "/", "/attention", "/jobs", "/job?name=a", "/style.css", "/missing"
MARKUP = "<i x=\"1\" y='2'>&amp;`</textarea>{0}\r\n\u202e"


class AccessTest(DashboardTestCase):
    def setUp(self):
        super().setUp()
        add("a")
        self.page = self.client.job("a")

    def assert_refused(self, response, status=403):
        self.assertEqual((response.status, self.jobs("state")), (status, [("open",)]))

    def test_authorize_has_no_default(self):
        self.assertRaises(TypeError, create_app)
        self.assertRaises(TypeError, create_app, authorize=True)

    def test_missing_database_setting_is_reported_at_once(self):
        with mock.patch.dict(os.environ, LEASES_DB=""), self.assertRaisesRegex(ValueError, "db="):
            create_app(authorize=bool)

    def test_each_request_is_authorized(self):
        client = self.open(authorize=lambda environ: environ.get("REMOTE_USER") and True)
        client.cookies = self.client.cookies
        self.assertEqual(client.get("/", REMOTE_USER="ada").status, 200)
        for path in PATHS:
            self.assertEqual(client.get(path).status, 403)
        self.assert_refused(client.press(self.page, "Cancel job"))
        self.assertEqual(self.open(authorize=lambda _: False).get("/").status, 403)

    def test_value_that_is_only_true_by_accident_grants_nothing(self):
        with self.assertRaisesRegex(TypeError, "must return a bool"):
            self.open(authorize=lambda _: "401 Unauthorized").get("/")

    def test_read_only_offers_no_action_and_refuses_the_form_of_another_dashboard(self):
        client = self.open(read_only=True)
        client.cookies = self.client.cookies
        self.assert_refused(client.press(self.page, "Cancel job"))
        self.give_up("a")
        self.make_unknown("b")
        for page in client.get("/attention"), client.job("a"), client.job("b"):
            self.assertEqual(page.forms, {})
        self.assertIn("unknown outcome", page.text)

    def test_post_must_be_from_the_same_origin(self):
        own = {"HTTP_HOST": "ops.example", "HTTP_ORIGIN": "http://ops.example"}
        for environ in (
            {},
            own | {"HTTP_ORIGIN": "null"},
            own | {"HTTP_ORIGIN": "http://ops.example:8000"},
            own | {"HTTP_ORIGIN": "http://["},
            own | {"HTTP_SEC_FETCH_SITE": "same-site"},
        ):
            self.assert_refused(self.client.press(self.page, "Cancel job", environ=environ))
        self.assertEqual(self.client.press(self.page, "Cancel job", environ=own).status, 200)

    def test_post_needs_the_token_of_its_own_form_and_browser(self):
        add("b", delay=60)
        other = self.client.job("b").forms["Wake job"][0]["token"]
        for token in "", "é", other:
            response = self.client.press(self.page, "Cancel job", token=token)
            self.assertEqual(response.status, 403)
        stranger = self.open()
        for _ in "without a cookie", "with its own":
            self.assertEqual(stranger.press(self.page, "Cancel job").status, 403)
        self.assertEqual(status().counts["cancelled"], 0)

    def test_another_process_accepts_the_form(self):
        client = self.open()
        client.cookies = {"odd": '{"json": 1}', **self.client.cookies}
        self.assertEqual(client.press(self.page, "Cancel job").status, 200)

    def test_only_post_acts(self):
        for method, expected in ("GET", 200), ("HEAD", 200), ("PUT", 405):
            environ = {"REQUEST_METHOD": method, "HTTP_SEC_FETCH_SITE": "same-origin"}
            self.assert_refused(
                self.client.press(self.page, "Cancel job", environ=environ), expected
            )

    def test_huge_form_is_not_read(self):
        environ = {"CONTENT_LENGTH": str(10**9), "HTTP_SEC_FETCH_SITE": "same-origin"}
        self.assert_refused(self.client.press(self.page, "Cancel job", environ=environ), 413)

    def test_every_response_restricts_the_browser(self):
        denied = self.open(authorize=lambda _: False).get("/")
        for page in denied, *map(self.client.get, PATHS):
            policy = page.headers["Content-Security-Policy"]
            self.assertRegex(policy, "^default-src 'none';.*frame-ancestors 'none'")
            self.assertNotRegex(policy, r"unsafe|\*|http")
            self.assertEqual(page.headers["X-Frame-Options"], "DENY")
            self.assertEqual(page.headers["Cache-Control"], "no-store")

    def test_cookie_of_forms_is_hidden_from_scripts_and_from_plain_http(self):
        page = Client(self.client.app).get("/", **{"wsgi.url_scheme": "https"})
        self.assertRegex(page.headers["Set-Cookie"], "; HttpOnly; .*; Secure$")


class ContentTest(DashboardTestCase):
    def test_users_text_stays_text(self):
        def handler(held):
            held.progress(1, 2, MARKUP)
            pages.append(self.client.get("/jobs"))
            held.effect(MARKUP, lambda key: MARKUP)
            raise OSError(MARKUP)

        pages, queue = [], MARKUP.partition("\r")[0]
        add(MARKUP, payload={MARKUP: MARKUP}, queue=queue)
        self.work(handler, attempts=1, queue=queue)
        with hold(f"{MARKUP}!"):
            pages += map(self.client.get, ("/", "/attention", "/jobs", "/jobs?prefix=%22><i>"))
        pages += self.client.job(f"{MARKUP}?"), self.client.job(MARKUP, values="show")
        for page in pages:
            self.assertNotIn("i", dict(page.elements))
            self.assertNotIn("\u202e", page.source)
            self.assertRegex(page.source, "&lt;i")
        self.assertEqual(self.client.press(pages[-1], "Retry job").status, 200)
        self.assertEqual(self.jobs("name, state"), [(MARKUP, "open")])

    def test_values_appear_only_on_request_redacted_and_cut(self):
        def handler(held):
            held.effect("step", lambda key: {"receipt": "of-step", "token": ["hunter2"]})
            return ["of-job", "postgresql://ada:hunter2@db/shop", "x" * 100_000]

        add("a", payload={"to": "of-payload", "password": "hunter2"})
        self.work(handler)
        for page in map(self.client.get, PATHS):
            self.assertNotRegex(page.source, "of-step|of-job|of-payload")
        shown = self.client.get(self.client.job("a").links["Show them"])
        self.assertRegex(shown.text, "of-payload.*of-job.*truncated.*of-step")
        self.assertNotIn("hunter2", shown.source)
        self.assertLess(len(shown.source), 20_000)

    def test_result_that_an_error_quotes_appears_only_on_request(self):
        class Table:
            def __repr__(self):
                return "heading\nof-step"

        def handler(held):
            try:
                held.effect("step", lambda key: Table())
            except EffectResultUnavailable as error:
                if held.name == "b":
                    raise KeyError("later") from error
                raise

        add("a", "b")
        self.work(handler, attempts=1)
        self.assertRegex(self.client.job("b").text, r"shown with the results.*KeyError: 'later'")
        for page in *map(self.client.get, PATHS), self.client.job("b"):
            self.assertNotIn("of-step", page.source)
        self.assertIn("of-step", self.client.job("a", values="show").text)
