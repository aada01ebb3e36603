"""Run the web route and the worker of docs/guides/applications.md, with a local mail server."""

import signal
import sys

from leasekit import history, result, status
from tests.integration.support.mail import OUTCOMES, MailServer
from tests.project.documentation import ExampleTest, code_blocks
from tests.support.commands import TIMEOUT_SECONDS

JOBS, WEB, *_ = code_blocks("docs/guides/applications.md", "python")
REQUEST = """
from fastapi.testclient import TestClient
from web import app

print(TestClient(app).post("/users/42/welcome?email=ada@example.com").status_code)
"""
ONE_ATTEMPT = """
import smtplib, jobs
from unittest import mock

task = jobs.tasks.task(name="once", attempts=1)(jobs.send_welcome.__wrapped__)
for name, email in {emails}.items():
    task.using(name=name).add(email)
with mock.patch("smtplib.SMTP", wraps=smtplib.SMTP) as connect:
    jobs.tasks.work()
print(connect.call_args.args[0])  # the name that `starttls` would check
"""
JOB = "welcome/42"
WORK = "work", "--tasks", "jobs:tasks", "--forever", "--grace", "60"


class WebGuideTest(ExampleTest):
    def setUp(self):
        super().setUp()
        (self.folder / "web.py").write_text(WEB)
        (self.folder / "jobs.py").write_text(JOBS)
        self.mail = MailServer(self)
        self.environment |= {"SMTP_HOST": self.mail.host, "SMTP_PORT": str(self.mail.port)}

    def request(self):
        self.assertEqual(self.leases("-c", REQUEST, program=(sys.executable,))[:2], (0, "202\n"))

    def read_states(self):
        return {job.name: job.state for job in status(done=True, db=self.db).jobs}

    def test_one_email_is_sent_after_an_outage_a_refusal_and_a_repeated_request(self):
        def has_failed():
            return any(event.event == "failed" for event in history(JOB, db=self.db))

        worker = self.start(*WORK)
        self.request()
        self.wait_until(has_failed, "the first attempt has failed")
        self.mail.start({"RCPT": "451 try again later"})
        result(JOB, wait=TIMEOUT_SECONDS, db=self.db)
        self.request()
        worker.terminate()
        self.assertEqual(worker.wait(TIMEOUT_SECONDS), -signal.SIGTERM)
        self.assertEqual(self.read_states(), {JOB: "done"})
        (message,) = self.mail.messages
        self.assertIn(b"To: ada@example.com", message)

    def test_email_whose_reply_is_lost_is_not_repeated(self):
        self.start(*WORK)
        self.mail.start({"text": None})
        self.request()
        self.wait_until(lambda: self.read_states() == {JOB: "unknown"}, "the job is unknown")
        self.assertEqual(len(self.mail.messages), 1)

    def test_job_is_unknown_only_if_the_email_may_have_gone_out(self):
        self.mail.start(*(replies for replies, _ in OUTCOMES.values()))
        emails = dict.fromkeys(OUTCOMES, "ada@example.com") | {"no SMTPUTF8": "zoë@example.com"}
        source = ONE_ATTEMPT.format(emails=ascii(emails))
        _, stdout, stderr = self.leases("-c", source, program=(sys.executable,))
        self.assertEqual(stdout, f"{self.mail.host}\n", stderr)
        expected = {name: state for name, (_, state) in OUTCOMES.items()}
        self.assertEqual(self.read_states(), expected | {"no SMTPUTF8": "given up"})
