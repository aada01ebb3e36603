"""Call the WSGI application as a browser would."""

import io
from functools import cached_property
from html.parser import HTMLParser
from urllib.parse import urlencode, urljoin, urlsplit
from wsgiref.util import setup_testing_defaults
from wsgiref.validate import validator

from leasekit import add, connect
from leasekit.dashboard import create_app
from tests.support.queues import QueueTestCase

SAME_ORIGIN = {"HTTP_SEC_FETCH_SITE": "same-origin"}


class Document(HTMLParser):
    """A response: its text without markup, its elements, its links, and its forms by button."""

    def __init__(self, url, status, headers, source):
        super().__init__()
        self.url, self.status, self.headers, self.source = url, status, headers, source
        self.elements, self.links, self.forms = [], {}, {}
        self._words, self._fields = [], {}
        self.feed(source)
        self.close()
        self.text = " ".join("".join(self._words).split())

    def handle_starttag(self, tag, attributes):
        attributes = dict(attributes)
        self.elements.append((tag, attributes))
        if tag == "form":
            self._fields = {}
        elif attributes.get("type") == "hidden":
            self._fields[attributes["name"]] = attributes["value"]

    def handle_endtag(self, tag):
        if tag == "button" and self._fields:
            self.forms.setdefault(self._words[-1], []).append(self._fields)
        elif tag == "a":
            self.links[self._words[-1]] = urljoin(self.url, self.elements[-1][1]["href"])
        if tag not in ("a", "code", "strong"):
            self._words.append(" ")

    def handle_data(self, data):
        self._words.append(data)


class Client:
    """Keeps its cookies, and follows redirects."""

    def __init__(self, app):
        self.app = validator(app)
        self.cookies = {}

    def get(self, url, **environ):
        return self.request("GET", url, b"", environ)

    def job(self, name, **parameters):
        return self.get("/job?" + urlencode({"name": name, **parameters}))

    def press(self, page, button, *, index=0, environ=SAME_ORIGIN, **fields):
        body = urlencode(page.forms[button][index] | fields).encode()
        return self.request("POST", page.url, body, environ)

    def request(self, method, url, body, extra):
        parts, started = urlsplit(url), []
        environ = {
            "REQUEST_METHOD": method,
            "SCRIPT_NAME": "",
            "PATH_INFO": parts.path,
            "QUERY_STRING": parts.query,
            "CONTENT_LENGTH": str(len(body)),
            "HTTP_COOKIE": "; ".join(map("=".join, self.cookies.items())),
            "wsgi.input": io.BytesIO(body),
        } | extra
        setup_testing_defaults(environ)
        chunks = self.app(environ, lambda *arguments: started.extend(arguments))
        source = b"".join(chunks).decode()
        chunks.close()
        status, headers = int(started[0][:3]), dict(started[1])
        if cookie := headers.get("Set-Cookie"):
            self.cookies.update([cookie.partition(";")[0].split("=")])
        if status == 303 and method == "POST":
            return self.get(urljoin(url, headers["Location"]))
        return Document(url, status, headers, source)


class DashboardTestCase(QueueTestCase):
    @cached_property
    def handle(self):
        """It is created late, because a subclass selects PostgreSQL after `setUp`."""
        return self.enterContext(connect())

    @cached_property
    def client(self):
        return self.open()

    def open(self, **options):
        return Client(create_app(**{"authorize": lambda _: True, "db": self.handle} | options))

    def give_up(self, *names, error="no such photo"):
        add(*names)

        def fail(held):
            raise OSError(error)

        self.work(fail, attempts=1)

    def make_unknown(self, name, steps=("payment",)):
        """Return the key of each step, whose call has timed out."""
        add(name)
        keys = []

        def time_out(key):
            keys.append(key)
            raise TimeoutError("no reply")

        def handler(held):
            errors = []
            for step in steps:
                try:
                    held.effect(step, time_out)
                except TimeoutError as error:
                    errors.append(error)
            raise errors[0]

        self.work(handler, attempts=1)
        return keys
