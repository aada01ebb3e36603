#!/usr/bin/env python3
"""Check that concurrent calls of `add` return only after their jobs are synced.

    python3 tests/faults/crash/test_producers.py

The threads and coroutines of one process add jobs under strace. The process is killed at its syncs,
and a power failure is simulated after its answers; power.py describes the model.
"""

import random
import re
import socket
import sqlite3
import subprocess
import sys
import unittest
from collections import Counter
from contextlib import closing
from itertools import islice
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from leasekit import add
from tests.faults import producer
from tests.faults.crash import power
from tests.faults.crash.harness import (
    TIMEOUT_SECONDS,
    scratch_directory,
    strace_skip_reason,
    trace_options,
)
from tests.support.holds import ROOT

SKIP_REASON = strace_skip_reason()
CALLS = 6  # of each caller
STATES_PER_CUT = 12  # the second has lost everything that was not synced
KILL_POINTS = [
    *(("fdatasync", n) for n in range(2, 7)),
    *(("pwrite64", n) for n in range(5, 90, 12)),
]
PROGRAM = f"""
import socket, sys, leases
from tests.faults.producer import Producer
db, descriptor, synchronous = sys.argv[1:]
if synchronous:
    leases.DURABLE = f"PRAGMA synchronous = {{synchronous}}"
parent = socket.socket(fileno=int(descriptor))
Producer(db, lambda text: parent.send(text.encode())).run(lambda: range({CALLS}), len)
"""
UNFINISHED = re.compile(r"(\d+) +(\w+)(\(.*) <unfinished \.\.\.>")
RESUMED = re.compile(r"(\d+) +<\.\.\. \w+ resumed>(.*)")


def join_lines(log):
    """Join the calls that another thread has split. A message counts from its start, as a close."""
    lines, unfinished = [], {}
    for line in log.splitlines():
        if match := UNFINISHED.fullmatch(line):
            thread, syscall, arguments = match.groups()
            unfinished[thread] = len(lines), syscall, f"{thread} {syscall}{arguments}"
            lines.append("")
        elif match := RESUMED.fullmatch(line):
            position, syscall, start = unfinished.pop(match[1])
            if syscall in ("sendto", "close"):
                lines[position] = start + match[2]
            else:
                lines.append(start + match[2])
        else:
            lines.append(line)
    return "\n".join(filter(None, lines))


def list_violations(db, reports):
    with closing(sqlite3.connect(db)) as connection:
        (problem,) = connection.execute("PRAGMA integrity_check").fetchone()
        rows = connection.execute(producer.LIST_JOBS).fetchall()
    violations = list(producer.check_answers(producer.parse_calls(reports), rows))
    return violations if problem == "ok" else [problem, *violations]


@unittest.skipIf(SKIP_REASON, SKIP_REASON)
class ProducerTest(unittest.TestCase):
    def new_database(self):
        directory = self.enterContext(scratch_directory()) / "files"
        directory.mkdir()
        add(db=directory / "jobs.db")
        return directory / "jobs.db"

    def trace(self, db, *options, synchronous=""):
        """Run the process, and return its exit status, its reports and the log of strace."""
        log = db.parent.with_name("strace.log")
        parent, child = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        command = ["strace", "-f", "-qq", "-e", "signal=none", "-o", log, *options, sys.executable]
        command += ["-B", "-c", PROGRAM, db, str(child.fileno()), synchronous]
        with parent, subprocess.Popen(command, cwd=ROOT, pass_fds=[child.fileno()]) as process:
            child.close()
            parent.settimeout(TIMEOUT_SECONDS)
            reports = list(iter(lambda: parent.recv(10_000), b""))
        return process.returncode, reports, log.read_text()

    def simulate_power_failures(self, synchronous=""):
        """Return the number of syncs, and the violations of all the failures."""
        db = self.new_database()
        initial = {db.name: db.read_bytes()}
        options = *power.STRING_OPTIONS, *trace_options(*power.SYSCALLS)
        status, reports, log = self.trace(db, *options, synchronous=synchronous)
        self.assertEqual(
            (status, len(reports)), (0, CALLS * (producer.THREADS + producer.COROUTINES))
        )
        effects = power.parse_log(join_lines(log), str(db.parent), tuple(initial))
        # An event loop wakes itself with a message too.
        effects = [each for each in effects if each != power.Message("\0")]
        history, rng, violations = power.DiskHistory(effects, initial), random.Random(1), []
        # The most answers are at risk just before a sync has ended.
        cuts = [cut for cut, each in enumerate(effects) if isinstance(each, power.Sync)]
        for cut in cuts:
            for state in islice(history.states(cut, rng, random_patterns=0), STATES_PER_CUT):
                with scratch_directory() as directory:
                    for name, content in state.items():
                        (directory / name).write_bytes(content)
                    violations += list_violations(directory / db.name, history.messages(cut))
        return len(cuts), violations

    def test_power_failure_loses_no_acknowledged_job(self):
        sync_count, violations = self.simulate_power_failures()
        self.assertEqual(violations[:5], [])
        self.assertLess(sync_count, CALLS * producer.COROUTINES, "the calls have shared no sync")

    def test_control_without_a_sync_at_each_commit_loses_jobs(self):
        _, violations = self.simulate_power_failures("NORMAL")
        self.assertIn("lost add", {each.partition(":")[0] for each in violations})

    def test_kill_loses_no_acknowledged_job(self):
        answers = Counter()
        for syscall, occurrence in KILL_POINTS:  # strace counts them for each thread
            db = self.new_database()
            injection = f"inject={syscall}:signal=KILL:when={occurrence}"
            status, reports, _ = self.trace(db, *trace_options(syscall), "-e", injection)
            self.assertEqual(list_violations(db, reports), [], injection)
            answers[bool(status)] += len(reports)
        self.assertGreater(answers[True], 0, "no kill has followed an answer")


if __name__ == "__main__":
    unittest.main()
