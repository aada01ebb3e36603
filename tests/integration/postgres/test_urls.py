"""SQLAlchemy URLs and passwords, on a PostgreSQL server that requires one."""

import asyncio
import os
import pickle
import re
import unittest
from contextlib import ExitStack, closing
from datetime import timedelta
from pathlib import Path
from unittest import mock
from urllib.parse import quote

import psycopg
from psycopg import sql
from sqlalchemy import create_engine

import leasekit
from leasekit import coroutines
from leasekit.backends.postgres.driver import Refused, Unanswered, parse
from leasekit.backends.postgres.urls import to_libpq
from leasekit.backends.urls import locate
from leasekit.errors import ServerError
from leasekit.postgres import LeaseTable
from leases import LeasesError
from tests.support.commands import ROOT, CommandTest
from tools import servers

SECRET = "s3cret"
PASSWORD = f"{SECRET}@:/?#&=% +'\"\\é{SECRET}"
ENCODED = quote(PASSWORD, safe="")


def describe(error):
    """Return the text and the pickle of an exception and its whole chain, even if suppressed."""
    if error is None:
        return ""
    chain = describe(error.__cause__) + describe(error.__context__)
    return f"{error} {error!r} {pickle.dumps(error)} {chain}"


class ParsingTest(unittest.TestCase):
    def test_driver_urls_are_read_as_sqlalchemy_reads_them(self):
        for rest, expected in (
            ("", ""),
            ("me@[::1]:1/a%20b", "user=me host=::1 port=1 dbname='a b'"),
            ("me@corp:a/?%+%40@h", "user=me@corp password=a/?%+@ host=h"),
            ("/d?options=-c+search_path=jobs", "dbname=d options='-c search_path=jobs'"),
            ("/d?host=a:1&host=b", "dbname=d host=a,b port=1,"),
            ("?host=a:1", "host=a port=1"),
            ("h:1?host=a&host=b", "host=a,b port=,"),
            ("/d?host=/run/a:1", "dbname=d host=/run/a:1"),
        ):
            self.assertEqual(parse(to_libpq(f"postgresql+psycopg://{rest}")), parse(expected))

    def test_explicit_port_applies_to_every_host(self):
        url = "postgresql+psycopg://?host=a&host=b&port=1"
        self.assertEqual(parse(to_libpq(url)), {"host": "a,b", "port": "1"})

    def test_plain_urls_keep_the_libpq_meaning_of_a_plus(self):
        self.assertEqual(parse(to_libpq("postgresql://?user=a+b")), {"user": "a+b"})

    def test_unknown_parameter_is_named_unless_it_can_be_part_of_a_password(self):
        with self.assertRaisesRegex(ValueError, "'pgbouncer'; remove it"):
            parse(f"postgresql://me:{SECRET}@h/d?sslmode=require&pgbouncer=true")
        for url in f"postgresql://h/d?password=a&{SECRET}=b", f"postgresql://me:1/a?{SECRET}=b@h":
            with self.assertRaises(ValueError) as caught:
                parse(url)
            self.assertNotIn(SECRET, str(caught.exception))

    def test_malformed_urls_are_refused_without_the_password(self):
        for url in (
            f"postgresql://me:a@{SECRET}@h/d",
            f"postgresql://me:1/{SECRET}@h/d",
            f"postgresql://me:a@b/{SECRET}@h/d",
            f"postgresql+psycopg://me:a@b/{SECRET}@h/d",
            f"postgresql://me:{SECRET}/d",
            f"postgresql://me:{SECRET}%@h/d",
            f"postgresql://me:{SECRET}%ff@h/d",
            f"postgresql://me:{SECRET}\udcff@h/d",
            f"postgresql://h/d&password={SECRET}",
            f"postgresql://h/d?password=a&{SECRET}",
            f"postgresql://h:1?password=a@{SECRET}",
            f"postgresql+psycopg://me:a@{SECRET}@h/d",
            f"postgresql+psycopg://me:{SECRET}\udcff@h/d",
            f"postgresql+psycopg://h/d?password=a&{SECRET}",
            Path(f"postgresql://me:{SECRET}@h/d"),
        ):
            with self.subTest(ascii(url)):
                with self.assertRaisesRegex(ValueError, "postgresql://USER@HOST") as caught:
                    locate(url)
                self.assertNotIn(SECRET, describe(caught.exception))

    def test_driver_exceptions_share_a_base_and_survive_pickling(self):
        for kind in Refused, Unanswered:
            error = pickle.loads(pickle.dumps(kind("message")))
            self.assertEqual((type(error), str(error)), (kind, "message"))
            self.assertIsInstance(error, LeasesError)
            self.assertIsInstance(error, psycopg.OperationalError)


class PasswordTest(CommandTest):
    @classmethod
    def setUpClass(cls):
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.server = stack.enter_context(servers.postgres())
        stack.enter_context(mock.patch.dict(os.environ, cls.server.environment))
        with psycopg.connect(user=servers.SUPERUSER) as admin:
            admin.execute(sql.SQL("CREATE ROLE app LOGIN PASSWORD {}").format(PASSWORD))
            admin.execute("GRANT ALL ON SCHEMA public TO app; CREATE SCHEMA jobs AUTHORIZATION app")
            rules = Path(admin.execute("SHOW hba_file").fetchone()[0])
        rules.write_text("host all app all scram-sha-256\n" + rules.read_text())
        cls.server.end()  # a reload would take effect asynchronously
        cls.server.start()
        cls.location = f"127.0.0.1:{os.environ['PGPORT']}/postgres"
        cls.url = f"postgresql://app:{ENCODED}@{cls.location}"

    def test_each_url_form_authenticates(self):
        async def hold_async(url):
            async with coroutines.hold("job", db=url) as held:
                return held.epoch

        for url in (
            self.url,
            f"postgres://app@{self.location}?password={ENCODED}",
            f"postgresql+asyncpg://app:{ENCODED}@{self.location}",
            f"postgresql+psycopg2://app:{PASSWORD.replace('@', '%40')}@{self.location}",
        ):
            with leasekit.hold("job", db=url) as held:
                self.assertNotIn(SECRET, repr((held, locate(url), locate(url).address)))
            self.assertEqual(asyncio.run(hold_async(url)), held.epoch + 1)
            with LeaseTable("public", server=url, timeout=timedelta(seconds=20)) as table:
                self.assertEqual(table.get("job").epoch, held.epoch + 1)

    def test_documented_url_of_a_sqlalchemy_engine_authenticates(self):
        guide = (ROOT / "docs/guides/applications.md").read_text("utf-8")
        (call,) = re.findall(r"`(connect\(engine.*?)`", guide)
        engine = create_engine(f"postgresql+psycopg://app:{ENCODED}@{self.location}")
        with closing(eval(call, {"connect": leasekit.connect, "engine": engine})) as db:
            with leasekit.hold("engine", db=db) as held:
                self.assertEqual(held.epoch, 1)

    def test_wrong_password_neither_shares_a_connection_nor_appears_in_errors(self):
        wrong = self.url.replace(ENCODED, SECRET)
        with closing(locate(self.url).session(20)):
            with self.assertRaisesRegex(ServerError, "authentication failed") as caught:
                leasekit.add("job", db=wrong)
        self.assertNotIn(SECRET, describe(caught.exception))
        with self.assertRaises(Refused) as caught:
            LeaseTable("public", server=wrong)
        self.assertNotIn(SECRET, describe(caught.exception))

    def test_connection_string_in_place_of_the_schema_is_not_quoted(self):
        for value in self.url, f"user=app password={SECRET}":
            with self.assertRaisesRegex(ValueError, "server=") as caught:
                LeaseTable(value)
            self.assertNotIn(SECRET, describe(caught.exception))

    def test_subcommands_neither_print_nor_store_the_password(self):
        self.environment["LEASES_DB"] = f"{self.url}?options=-csearch_path%3Djobs"
        output = ""
        for command, expected in (
            ("status", 125),
            ("work true", 0),
            ("add a", 0),
            ("work --attempts 1 false", 123),
            ("run b --output out touch {output}", 0),
            ("status --json", 0),
            ("check", 0),
            ("reconcile", 0),
            ("backup copy", 125),
            ("salvage copy", 125),
        ):
            status, stdout, stderr = self.leases(*command.split())
            self.assertEqual(status, expected, (command, stderr))
            output += stdout + stderr
        self.assertIn(f"postgresql://app:***@{self.location}", output)
        self.server.save(self.folder / "dump", "jobs")
        self.assertEqual(sorted(os.listdir(self.folder)), ["dump", "out"])
        self.assertNotIn(SECRET, output + (self.folder / "dump").read_text())
