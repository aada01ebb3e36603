"""`leases dashboard`, as a real process."""

import http.client
import os
import signal
import socket
import unittest
from contextlib import closing
from urllib.parse import urlsplit

from leasekit import add
from tests.support.commands import TIMEOUT_SECONDS, CommandTest
from tests.support.slow import slow


@slow
class ServerTest(CommandTest):
    def serve(self, *options, **process_options):
        add("a", db=self.db)
        self.server = self.start("dashboard", *options, **process_options)
        self.url = urlsplit(self.server.stdout.readline().strip())

    def get(self, path, **headers):
        connection = http.client.HTTPConnection(self.url.netloc, timeout=TIMEOUT_SECONDS)
        with closing(connection):
            connection.request("GET", path, headers=headers)
            response = connection.getresponse()
            response.text = response.read().decode()
            return response

    def log_in(self, **headers):
        return self.get(f"/?{self.url.query}", **headers).headers["Set-Cookie"]

    def test_token_is_exchanged_for_a_cookie(self):
        self.serve()
        token, name = self.url.query.removeprefix("token="), f"leases_{self.url.port}"
        for path, cookie in ("/", ""), ("/?token=x%C3%A9", ""), ("/", f"{name}={token}"):
            self.assertEqual(self.get(path, Cookie=cookie).status, 403)
        self.assertEqual(self.get(f"/?token={token}").headers["Location"], "/")
        cookie = self.log_in()
        self.assertRegex(cookie, rf"^{name}=[\w-]{{40,}}; Path=/; HttpOnly; SameSite=Strict$")
        self.assertIn("Cancel job", self.get("/job?name=a", Cookie=cookie).text)
        self.server.terminate()
        self.assertNotIn(token, self.server.communicate()[1])

    def test_each_start_has_another_token(self):
        self.serve()
        first = self.url.query
        self.serve()
        self.assertEqual(self.get(f"/?{first}").status, 403)

    def test_only_loopback_names_are_served_at_any_port_of_a_tunnel(self):
        self.serve()
        port, cookie = self.url.port, self.log_in()
        for host in f"rebound.example:{port}", f"localhost.example:{port}", "":
            for path in "/", f"/?{self.url.query}":
                self.assertEqual(self.get(path, Host=host, Cookie=cookie).status, 403)
        cookie = self.log_in(Host="localhost:9000")
        self.assertRegex(cookie, "^leases_9000=")
        self.assertEqual(self.get("/", Host="localhost:9000", Cookie=cookie).status, 200)

    @unittest.skipUnless(os.path.exists("/proc/net/tcp"), "requires /proc/net/tcp")
    def test_listens_only_on_loopback(self):
        self.serve()
        with open("/proc/net/tcp", encoding="ascii") as sockets:
            self.assertRegex(sockets.read(), f" (0100007F|7F000001):{self.url.port:04X} 0+:0+ 0A")

    def test_read_only(self):
        self.serve("--read-only")
        text = self.get("/job?name=a", Cookie=self.log_in()).text
        self.assertEqual(("read-only" in text, "<button" in text), (True, False))

    @unittest.skipUnless(os.name == "posix", "requires POSIX signals")
    def test_interrupt_ends_it_quietly_despite_an_idle_connection(self):
        self.serve("--quiet")
        with socket.create_connection(("127.0.0.1", self.url.port)):
            self.assertEqual(self.get("/").status, 403)
            self.server.send_signal(signal.SIGINT)
            self.assertEqual(self.server.communicate(timeout=TIMEOUT_SECONDS), ("", ""))
        self.assertEqual(self.server.returncode, -signal.SIGINT)

    def test_problems_are_reported_before_it_serves(self):
        self.assertEqual(self.run_in_process("dashboard")[0], 125)
        self.assertFalse(self.db.exists())
        self.assertEqual(self.run_in_process("dashboard", "--port", "70000")[0], 2)
        self.serve()
        status, _, error = self.run_in_process("dashboard", "--port", str(self.url.port))
        self.assertEqual((status, "choose another --port" in error), (125, True))
