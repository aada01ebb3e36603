"""Signals and greenlets in a process that gevent has patched. `.ci/run gevent` installs gevent."""

import os
import sys
import unittest
from importlib.util import find_spec

from tests.support.commands import CommandTest

PRELUDE = """
from gevent import monkey
monkey.patch_all()
import gevent, os, signal, sys
from leasekit import add, hold, work
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
"""
CONCURRENT_HOLDS = """
def request(name):
    with hold(name, limit=60):
        gevent.sleep(0.05)
gevent.joinall([gevent.spawn(request, name) for name in "ab"], raise_error=True)
print(len(signal.pthread_sigmask(signal.SIG_BLOCK, ())))
os.kill(os.getpid(), signal.SIGTERM)
gevent.sleep(1)
"""
TERMINATED_WORKER = """
def handler(held):
    gevent.spawn(os.kill, os.getpid(), signal.SIGTERM)
    gevent.sleep(20)
add("a")
work(handler, attempts=1)
"""
KILLED_WORKER = """
def handler(held):
    gevent.kill(worker)
    gevent.sleep(20)
add("a")
worker = gevent.spawn(work, handler, attempts=1)
worker.join()
"""
# With a rollback journal, a commit waits for the reader, and the second write begins meanwhile.
SHARED_SINK = """
import sqlite3
from leases import FencedSink
FencedSink("sink.db").close()
reader = sqlite3.connect("sink.db")
reader.executescript("PRAGMA journal_mode = DELETE")
sink = FencedSink("sink.db")
def write(name):
    try:
        return sink.write(name, 1, "v") == "written"
    except sqlite3.Error:
        return False
for number in range(20):
    reader.executescript("BEGIN; SELECT * FROM sink")
    writers = {name: gevent.spawn(write, name) for name in (f"a{number}", f"b{number}")}
    gevent.sleep(0.005)
    reader.rollback()
    gevent.joinall(list(writers.values()), raise_error=True)
    for name, writer in writers.items():
        assert writer.value == bool(sink.get(name)), name
"""


@unittest.skipUnless(os.name == "posix" and find_spec("gevent"), "it requires gevent and POSIX")
class GeventTest(CommandTest):
    def run_program(self, source):
        # The test runner starts subprocesses without the installed packages.
        self.environment["PYTHONPATH"] += os.pathsep + os.pathsep.join(sys.path)
        return self.leases("-c", PRELUDE + source, program=(sys.executable,))

    def test_concurrent_holds_block_no_signal(self):
        self.assertEqual(self.run_program(CONCURRENT_HOLDS), (7, "0\n", ""))

    def test_greenlet_is_told_whether_its_own_write_is_stored(self):
        self.assertEqual(self.run_program(SHARED_SINK), (0, "", ""))

    def test_killing_the_greenlet_is_not_an_attempt(self):
        self.assertEqual(self.run_program(KILLED_WORKER), (0, "", ""))
        self.assertEqual(self.query("SELECT state, attempts FROM leases_queue"), [("open", 0)])

    def test_shutdown_from_another_greenlet_is_not_an_attempt(self):
        self.assertEqual(self.run_program(TERMINATED_WORKER), (7, "", ""))
        self.assertEqual(self.query("SELECT state, attempts FROM leases_queue"), [("open", 0)])
