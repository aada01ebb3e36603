"""Serve an application that uses its handle before uWSGI forks, which runs none of Python's hooks.

python3 -m unittest tests.integration.uwsgi.test_fork
"""

import os
import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

from leasekit import status
from tests.integration.support.backend import PostgresMixin
from tests.support.holds import ROOT, TIMEOUT_SECONDS, HoldTestCase
from tools.servers.network import LOOPBACK, free_ports

APPLICATION = """
import threading, leasekit
db = leasekit.connect()
leasekit.add(db=db)
thread = threading.Thread(target=leasekit.add, kwargs={"db": db})
thread.start()
thread.join()

def application(environ, respond):
    count = leasekit.add(*environ["QUERY_STRING"].split(), db=db)
    respond("200 OK", [])
    return [b"%d" % count]
"""


class SQLiteTest(HoldTestCase):
    def check_server(self, *options):
        def request(name=""):
            connection = HTTPConnection(LOOPBACK, port, timeout=TIMEOUT_SECONDS)
            with closing(connection), suppress(ConnectionError):
                connection.request("GET", f"/?{name}")
                return connection.getresponse().read()

        def count_workers():
            text = log.read_text()
            return text.count("print:ready") - text.count("is done. Seeya!")

        (port,) = free_ports(1)
        script, log = self.folder / "application.py", self.folder / "log"
        script.write_text(APPLICATION)
        command = [Path(sys.executable).with_name("uwsgi"), "--processes=3", *options]
        command += [f"--http-socket={LOOPBACK}:{port}", f"--wsgi-file={script}", f"--logto={log}"]
        command += ["--hook-accepting=print:ready"]
        names = [str(number) for number in range(120)]
        with subprocess.Popen(command, cwd=ROOT, start_new_session=True) as server:
            try:
                self.wait_until(request)
                with ThreadPoolExecutor(12) as clients:
                    self.assertEqual(set(clients.map(request, names)), {b"1"}, log.read_text())
                # A worker that uWSGI is still starting would miss the signal.
                self.wait_until(lambda: count_workers() == 3)
                os.killpg(server.pid, signal.SIGINT)
                server.wait(TIMEOUT_SECONDS)
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(server.pid, signal.SIGKILL)
        self.assertCountEqual([job.name for job in status().jobs], names)
        self.assertNotIn("Traceback", log.read_text())

    def test_workers_are_replaced(self):
        self.check_server("--master", "--max-requests=20", "--min-worker-lifetime=0")

    def test_workers_have_threads(self):
        self.check_server("--master", "--threads=4")

    def test_without_a_master(self):
        self.check_server()


class PostgresTest(PostgresMixin, SQLiteTest):
    pass
