"""Run the web route and the worker of docs/guides/applications.md, with a local mail server."""

import socketserver
import sys
import threading

from leasekit import history, result, status
from tests.project.documentation import ExampleTest, code_blocks
from tests.support.commands import TIMEOUT_SECONDS

WEB, WORKER, *_ = code_blocks("docs/guides/applications.md", "python")
REQUEST = """
from fastapi.testclient import TestClient
from web import app

print(TestClient(app).post("/users/42/welcome?email=ada@example.com").status_code)
"""
JOB = "welcome/42"


class MailSession(socketserver.StreamRequestHandler):
    """Enough of SMTP for one message."""

    def handle(self):
        self.wfile.write(b"220 ready\r\n")
        for line in self.rfile:
            if line.upper() == b"DATA\r\n":
                self.wfile.write(b"354 continue\r\n")
                self.server.messages.append(b"".join(iter(self.rfile.readline, b".\r\n")))
                if self.server.loses_reply:
                    return
            if line.upper().startswith(b"RCPT") and self.server.refusals:
                self.wfile.write(self.server.refusals.pop())
            else:
                self.wfile.write(b"250 accepted\r\n")


class WebGuideTest(ExampleTest):
    def setUp(self):
        super().setUp()
        (self.folder / "web.py").write_text(WEB)
        # The port refuses connections until `start_mail_server` is called.
        self.mail = socketserver.TCPServer(("127.0.0.1", 0), MailSession, bind_and_activate=False)
        self.addCleanup(self.mail.server_close)
        self.mail.server_bind()
        self.mail.messages = []
        self.environment["SMTP_SERVER"] = "{}:{}".format(*self.mail.server_address)
        self.worker = self.start("-c", WORKER, program=(sys.executable,))

    def start_mail_server(self, *refusals, loses_reply=False):
        self.mail.refusals, self.mail.loses_reply = [*refusals], loses_reply
        self.mail.server_activate()
        threading.Thread(target=self.mail.serve_forever).start()
        self.addCleanup(self.mail.shutdown)

    def request(self):
        self.assertEqual(self.leases("-c", REQUEST, program=(sys.executable,))[:2], (0, "202\n"))

    def read_state(self):
        (job,) = status(JOB, db=self.db).jobs
        return job.state

    def test_one_email_is_sent_after_an_outage_a_refusal_and_a_repeated_request(self):
        def has_failed():
            return any(event.event == "failed" for event in history(JOB, db=self.db))

        self.request()
        self.wait_until(has_failed, "the first attempt has failed")
        self.start_mail_server(b"451 try again later\r\n")
        result(JOB, wait=TIMEOUT_SECONDS, db=self.db)
        self.request()
        self.worker.terminate()
        self.assertEqual(self.worker.wait(TIMEOUT_SECONDS), 0)
        self.assertEqual(self.read_state(), "done")
        (message,) = self.mail.messages
        self.assertIn(b"To: ada@example.com", message)

    def test_email_whose_reply_is_lost_is_not_repeated(self):
        self.start_mail_server(loses_reply=True)
        self.request()
        self.wait_until(lambda: self.read_state() == "unknown", "the job is unknown")
        self.assertEqual(len(self.mail.messages), 1)
