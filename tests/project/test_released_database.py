"""A database that version 0.15.0 or later wrote opens whole, and its unfinished work resumes."""

import json
import sqlite3
from contextlib import closing
from unittest import mock

import leasekit
from leasekit.sql import fence, record_once
from tests.jobs.support import SchemaTestCase
from tests.project.documentation import requires_leasekit_sql
from tests.support.releases import LATEST_RELEASE
from tests.support.slow import slow

# Leaves one job done, one unknown, one given up after its recorded steps, and one waiting.
POPULATE = """
import logging, sqlite3
from leasekit import add, hold, retention, work
from leasekit.sql import create_tables, fence, record_once
logging.disable()
shop = sqlite3.connect("shop.db")
shop.execute("CREATE TABLE payment (job)")
create_tables(shop)
def send(key):
    if name == "unknown":
        raise TimeoutError
    return {"receipt": name}
def handle(held):
    global name
    name = held.name
    with shop:
        fence(shop, held)
        if record_once(shop, held, "payment"):
            shop.execute("INSERT INTO payment VALUES (?)", (name,))
    receipt = held.effect("mail", send)
    if name == "failed":
        raise RuntimeError("broken")
    return [held.payload, receipt]
retention(max_events=5000)
add("done", "unknown", "failed", payload={"text": "\\u00e9"})
work(handle, attempts=1)
add("waiting", payload=[1, None], queue="mail", priority=3)
with hold("once", once=True):
    pass
shop.close()"""
REPORTS = ("status", "--json", "--done"), ("log", "--json"), ("result", "done"), ("retention",)
PRINT_REPORTS = f"""
from leasekit.__main__ import main
for argv in {REPORTS}:
    main(argv)
    print(end="\\0")"""
TIME_DEPENDENT_KEYS = {"due_seconds"}


@slow
@requires_leasekit_sql
class ReleasedDatabaseTest(SchemaTestCase):
    release = LATEST_RELEASE

    def assert_includes(self, new, old):
        """Assert that two JSON values are equal, except that objects may have gained keys."""
        if isinstance(old, dict):
            self.assertLessEqual(set(old), set(new))
            for key in set(old) - TIME_DEPENDENT_KEYS:
                self.assert_includes(new[key], old[key])
        elif isinstance(old, list):
            for new_item, old_item in zip(new, old, strict=True):
                self.assert_includes(new_item, old_item)
        else:
            self.assertEqual(new, old)

    def test_both_releases_report_the_same_jobs_results_and_history(self):
        self.run_old(POPULATE)
        before = self.dump()
        status, log, result, limits, _ = self.run_old(PRINT_REPORTS).split("\0")
        new_status, new_log, *others = (self.assert_succeeds(*argv) for argv in REPORTS)
        self.assertEqual(self.dump(), before)

        self.assert_includes(json.loads(new_status), json.loads(status))
        events = [json.loads(line) for line in log.splitlines()]
        self.assert_includes([json.loads(line) for line in new_log.splitlines()], events)
        self.assertEqual(others, [result, limits])
        self.assertEqual(json.loads(result), [{"text": "é"}, {"receipt": "done"}])
        kinds = {event["event"] for event in events}
        self.assertLessEqual({"succeeded", "effect_done", "given_up", "unknown"}, kinds)

    def test_unfinished_jobs_resume_without_repeating_a_step(self):
        self.run_old(POPULATE)
        db = self.address
        old_events = leasekit.history(db=db)
        shop = sqlite3.connect(self.folder / "shop.db")
        send = mock.Mock(return_value="new")

        def handle(held):
            with shop:
                fence(shop, held)
                is_new = record_once(shop, held, "payment")
            return [held.payload, is_new, held.effect("mail", send)]

        leasekit.retry("failed", db=db)
        leasekit.resolve("unknown", "mail", attempt=1, done="found", db=db)
        with closing(shop):
            for queue in "default", "mail":
                self.assertEqual(leasekit.work(handle, queue=queue, attempts=1, db=db), [])

        self.assertEqual(
            {name: leasekit.result(name, db=db) for name in ("failed", "unknown", "waiting")},
            {
                "failed": [{"text": "é"}, False, {"receipt": "failed"}],
                "unknown": [{"text": "é"}, False, "found"],
                "waiting": [[1, None], True, "new"],
            },
        )
        send.assert_called_once()
        with self.assertRaises(leasekit.Done), leasekit.hold("once", db=db):
            self.fail("the name is done")
        self.assertEqual(leasekit.history(db=db)[: len(old_events)], old_events)
        # Nothing was migrated, so the release can still use the database.
        read_result = "import leasekit; leasekit.add('more'); print(leasekit.result('waiting'))"
        self.assertEqual(self.run_old(read_result), "[[1, None], True, 'new']\n")


class Release020DatabaseTest(ReleasedDatabaseTest):
    release = "0.20.0"


class Release015DatabaseTest(ReleasedDatabaseTest):
    release = "0.15.0"
