"""Paths, URLs and connection strings in `--db`, LEASES_DB and Python."""

import os
import unittest
from pathlib import Path
from unittest import mock

import leasekit
from leasekit.backends.urls import check_command_line, locate
from leasekit.util.redaction import redact_url
from leases import LeaseTable
from tests.support.commands import CommandTest

SECRET = "s3cret"
URL_FORM = "postgresql://USER@HOST"
CONNECTION_STRINGS = (
    f"host=db password={SECRET}",
    f"password = '{SECRET}/x'",
    f"Server=db;Uid=me;Pwd={SECRET};",
    "host=/run/postgresql dbname=jobs",
    "sslmode=require host=db",
    "dbname=jobs",
    "service=jobs",
    "Data Source=jobs.db",
    "db:5432",
    f"me:{SECRET}@db",
    f"postgresql//me:{SECRET}@db/jobs",
    f"postgersql://me:{SECRET}@db/jobs",
    f"POSTGRESQL://me:{SECRET}@db/jobs",
    f'"postgresql://me:{SECRET}@db/jobs"',
    f" postgresql://me:{SECRET}@db/jobs",
    f"jdbc:postgresql://db/jobs?password={SECRET}",
    f"password={SECRET} url=x://db",
    "redis://db/0",
    "sqlite:jobs.db",
    "file:jobs.db?mode=rwc",
)


class LocationTestCase(CommandTest):
    def setUp(self):
        super().setUp()
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.folder)
        self.home = self.folder / "home"
        self.home.mkdir()
        patch = mock.patch.dict(os.environ, HOME=str(self.home), USERPROFILE=str(self.home))
        patch.start()
        self.addCleanup(patch.stop)

    def from_environment(self, value):
        with mock.patch.dict(os.environ, LEASES_DB=os.fspath(value)):
            return locate()

    def assert_refused(self, call, value, message):
        with self.subTest(call=call.__name__, value=value):
            with self.assertRaisesRegex(ValueError, message) as caught:
                call(value)
            self.assertNotIn(SECRET, repr(caught.exception))
            self.assertIsNone(caught.exception.__context__)

    def create_database(self, path):
        with LeaseTable("new.db") as table:
            table.advance("old", 7)
        os.renames("new.db", path)

    def assert_opens(self, value, path):
        self.assertEqual(locate(value).address, str(self.folder / path))
        with LeaseTable(value) as table:
            self.assertEqual(table.get("old").epoch, 7)


class ConnectionStringTest(LocationTestCase):
    def test_connection_strings_are_refused_and_create_no_file(self):
        for value in CONNECTION_STRINGS:
            for call in locate, self.from_environment, LeaseTable:
                self.assert_refused(call, value, URL_FORM)
        self.assertEqual(os.listdir(), ["home"])

    def test_urls_that_passed_through_pathlib_are_refused(self):
        for value in (
            Path("sqlite:///jobs.db"),
            Path(f"postgresql+psycopg://me:{SECRET}@db/jobs"),
            self.folder / f"postgresql://me:{SECRET}@db/jobs",
            self.folder / f"host=db password={SECRET}",
        ):
            for call in locate, self.from_environment, LeaseTable:
                self.assert_refused(call, value, URL_FORM)

    def test_url_without_a_scheme_is_refused(self):
        self.assert_refused(locate, "://db/jobs", URL_FORM)

    def test_subcommands_exit_with_a_usage_error(self):
        for command in "add a", "status", "cancel a", "check", "backup b", "salvage b", "reconcile":
            subcommand, *arguments = command.split()
            status, stdout, stderr = self.run_in_process(
                subcommand, "--db", CONNECTION_STRINGS[0], *arguments
            )
            self.assertEqual((status, stdout), (2, ""), stderr)
            self.assertIn(URL_FORM, stderr)
            self.assertNotIn(SECRET, stderr)
        self.assertEqual(os.listdir(), ["home"])

    def test_relative_leases_db_is_refused_without_echoing_it(self):
        for value in SECRET, f"sqlite:///{SECRET}", f"me/{SECRET}@db":
            self.assert_refused(self.from_environment, value, "LEASES_DB must be an absolute path")

    def test_quotes_and_a_byte_order_mark_around_an_absolute_path_are_named(self):
        for value in '"/data/jobs.db"', "'/data/jobs.db'", "\ufeff/data/jobs.db":
            self.assert_refused(self.from_environment, value, "remove the quotes or the byte order")
        self.assertRaisesRegex(ValueError, "remove the quotes", locate, '"/data/jobs.db"')

    def test_real_paths_can_contain_equals_signs(self):
        os.mkdir("host=web")
        for path in "a=b", "a=1 b=2", "user=me.db", "host=web/jobs", "./dbname=jobs", "me@web":
            check_command_line(path)
            leasekit.add("job", db=path)
            self.assertTrue(os.path.isfile(path), path)

    def test_existing_database_with_an_odd_name_is_opened(self):
        names = ["host=db dbname=jobs"]
        if os.name == "posix":  # Windows allows no colon in a file name
            names += ["sqlite:jobs.db", "a:b@c"]
        for name in names:
            self.create_database(name)
            check_command_line(name)
            self.assert_opens(name, name)

    def test_existing_database_with_a_password_in_its_name_needs_its_directory(self):
        name = CONNECTION_STRINGS[0]
        self.create_database(name)
        self.assert_refused(locate, name, "existing local file.*absolute path")
        check_command_line(name)
        for path in f"./{name}", str(self.folder / name):
            check_command_line(path)
            self.assert_opens(path, name)


class SqliteUrlTest(LocationTestCase):
    def test_urls_name_the_file_that_sqlalchemy_opens(self):
        for url, path in (
            ("sqlite:///jobs.db", "jobs.db"),
            ("sqlite+pysqlite:///./a/jobs.db", "a/jobs.db"),
            ("sqlite+aiosqlite:///jobs.db?timeout=3&check_same_thread=false", "jobs.db"),
            ("sqlite:///a%20b+c#d", "a b+c#d"),
            ("sqlite:///~/jobs.db", "~/jobs.db"),
        ):
            self.assertEqual(locate(url).address, str(self.folder / path))
        self.assertEqual(self.from_environment(f"sqlite:///{self.db}").address, str(self.db))

    def test_unsupported_urls_are_refused(self):
        self.create_database("a%20b")
        for url, message in (
            ("sqlite://", "must name a file"),
            ("sqlite:///:memory:", "must name a file"),
            ("file:memorydb_default?mode=memory&cache=shared", "must name a file"),
            ("file::memory:", "must name a file"),
            ("file:/jobs?vfs=memdb", "must name a file"),
            ("sqlite:///file:jobs?mode=memory&uri=true", "must name a file"),
            ("file:memory.db?mode=rw", "unsupported URL"),
            ("sqlite://data/jobs.db", "no host"),
            (f"sqlite://me:{SECRET}@/jobs.db", "no host"),
            ("sqlite:///jobs.db?mode=ro&uri=true", "unsupported option"),
            ("sqlite+pysqlcipher:///jobs.db", "unsupported URL"),
            (f"sqlite:///postgresql://me:{SECRET}@db/jobs", "unsupported URL"),
            ("sqlite:///a%20b", "ambiguous"),
        ):
            self.assert_refused(locate, url, message)


class HomeDirectoryTest(LocationTestCase):
    def test_tilde_is_expanded(self):
        self.create_database("home/jobs.db")
        for value in "~/jobs.db", Path("~/jobs.db"):
            self.assert_opens(value, "home/jobs.db")

    def test_file_name_that_starts_with_a_tilde_is_not_expanded(self):
        self.assertEqual(locate("~root").address, str(self.folder / "~root"))

    def test_database_in_a_literal_tilde_directory_is_never_swapped(self):
        self.create_database("~/jobs.db")
        self.assert_opens("~/jobs.db", "~/jobs.db")
        self.create_database("home/jobs.db")
        for call in locate, LeaseTable:
            self.assert_refused(call, "~/jobs.db", "ambiguous")
        self.assert_opens("./~/jobs.db", "~/jobs.db")

    @unittest.skipUnless(os.name == "posix", "requires symbolic links")
    def test_tilde_link_to_the_home_directory_is_not_ambiguous(self):
        self.create_database("home/jobs.db")
        os.symlink("home", "~")
        self.assert_opens("~/jobs.db", "~/jobs.db")

    def test_leases_db_ignores_a_literal_tilde_directory(self):
        self.create_database("~/jobs.db")
        self.assertEqual(self.from_environment("~/jobs.db").address, str(self.home / "jobs.db"))


class RedactionTest(LocationTestCase):
    def test_passwords_are_redacted_and_refused_on_the_command_line(self):
        for template, password in (
            ("postgresql://me:{}@db/jobs", f"a:?#{SECRET}"),
            ("postgres://:{}@[::1]:5432/jobs", f"a/{SECRET}"),
            ("postgresql+psycopg://me@corp:{}@db/jobs", f"a/? {SECRET}"),
            ("postgresql://me@corp:{}@db:5432/jobs?user=me@corp", f"1/{SECRET}"),
            ("postgresql://me:{}@db/jobs", f"a@{SECRET}"),
            ("postgresql://me@corp:{}@db/jobs", f"a@b/{SECRET}@c"),
            ("postgresql+psycopg://me:{}@db/jobs?user=me@corp", f"a@?{SECRET}"),
            ("postgresql://db:5432/jobs?password={}&user=me", f"a@?{SECRET}"),
            ("postgresql://db/jobs?user=me&sslpassword={}", SECRET),
            ("postgresql://db/jobs?p%61ssword={}", SECRET),
            ("Command ['psql', 'postgresql://me:{}@db/jobs'] failed", SECRET),
        ):
            self.assertEqual(redact_url(template.format(password)), template.format("***"))
            self.assert_refused(check_command_line, template.format(password), "LEASES_DB")
        for value in f"host=db password={SECRET}", f"postgresql:/me:{SECRET}@db/jobs":
            self.assert_refused(check_command_line, value, "LEASES_DB")

    def test_urls_without_a_password_are_unchanged_and_allowed(self):
        for url in (
            "postgresql://me@db:5432/jobs?passfile=/a",
            "postgresql://me:@db/jobs",
            "postgresql://me@db:5432?application_name=me@example.com",
            "postgresql://me@[::1]:5432?application_name=me@example.com",
            "postgresql://[::1]:5432/jobs?user=me@example.com",
            "postgresql+psycopg://me@db:5432/jobs",
            "sqlite:///C:/me@work/jobs.db",
            "GET http://api:80/users failed for me@example.com",
        ):
            self.assertEqual(redact_url(url), url)
            check_command_line(url)
