"""Test which schema and which tables the clients use, in databases of their own."""

import json
import os
import pickle
import secrets
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from unittest import mock
from urllib.parse import quote

import psycopg

from leasekit import Taken, add, connect, forget, history, hold, result, status, work
from leasekit.backends.postgres.base import LOCK_FOR_CREATE
from leasekit.backends.postgres.tables import CREATE_LEASE
from leasekit.backends.retry import is_transient
from leasekit.errors import ServerError
from leasekit.sql import create_tables, fence, record_once
from tests.integration.support.postgres import server
from tests.support.commands import CommandTest
from tests.support.holds import SHORT_TTL_SECONDS, run_empty_block


class DatabaseTestCase(CommandTest):
    """Provides an empty database, whose URL names no schema."""

    suffix = ""
    options = ""

    def setUp(self):
        super().setUp()
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)
        self.database = f"db_{secrets.token_hex(4)}{self.suffix}"
        self.url = f"postgresql:///{quote(self.database)}"
        self.set_variables(**server().environment, LEASES_DB=self.url)
        with psycopg.connect(autocommit=True) as connection:
            connection.execute(f'CREATE DATABASE "{self.database}" {self.options}')
        self.connection = self.stack.enter_context(psycopg.connect(self.url, autocommit=True))

    def set_variables(self, **variables):
        self.stack.enter_context(mock.patch.dict(os.environ, variables))
        self.environment = {**self.environment, **variables}

    def schemas_with(self, table):
        query = "SELECT schemaname FROM pg_tables WHERE tablename = %s ORDER BY 1"
        return [name for (name,) in self.connection.execute(query, [table])]

    def url_for(self, schema):
        return f"{self.url}?options=-csearch_path%3D{schema}"


class SchemaChoiceTest(DatabaseTestCase):
    def setUp(self):
        super().setUp()
        self.connection.execute('CREATE SCHEMA jobs; CREATE SCHEMA "other one"')

    def set_role_path(self, path):
        self.connection.execute(
            f"ALTER ROLE CURRENT_USER IN DATABASE {self.database} SET search_path = {path}"
        )

    def assert_excluded_by(self, schema):
        with hold("report", db=self.url_for(schema)):
            self.assertRaises(Taken, run_empty_block, hold("report"))
            self.assertEqual(self.leases("run", "report", "--", "true")[0], 75)

    def test_pgoptions_selects_the_schema(self):
        self.set_variables(PGOPTIONS="-csearch_path=missing,JOBS,public")
        self.assert_excluded_by("jobs")
        self.assertEqual(self.schemas_with("lease"), ["jobs"])

    def test_url_with_several_schemas_selects_the_first_that_has_tables(self):
        add("first", db=self.url_for("jobs"))
        self.assertEqual(add("first", db=self.url_for("missing,public,jobs")), 0)
        self.assertEqual(self.schemas_with("lease"), ["jobs"])

    def test_second_set_of_tables_needs_a_path_that_names_its_schema(self):
        add("first", db=self.url_for("jobs"))
        with connect() as db:
            self.assertRaises(FileNotFoundError, status, db=db)  # this chooses a schema
            with pickle.loads(pickle.dumps(db)) as copy:
                for each in None, db, copy:
                    with self.assertRaisesRegex(ServerError, "in schema 'public'.*'jobs' has"):
                        add("second", db=each)
        self.set_role_path('missing, "$user", public')
        self.assertRaisesRegex(ServerError, "refusing to create", add, "second")
        self.assertEqual(self.schemas_with("lease"), ["jobs"])
        self.set_role_path('"other one", "$user"')
        add("second")
        self.assertEqual(self.schemas_with("lease"), ["jobs", "other one"])

    def test_tables_that_another_role_is_creating_are_seen(self):
        with psycopg.connect(self.url) as other, ThreadPoolExecutor(1) as pool:
            other.execute(LOCK_FOR_CREATE)
            other.execute(CREATE_LEASE.format(schema="jobs"))
            adding = pool.submit(add, "job")
            waiting = "SELECT 1 FROM pg_locks WHERE locktype = 'advisory' AND NOT granted"
            while not (adding.done() or self.connection.execute(waiting).fetchall()):
                time.sleep(0.01)
            other.commit()
            self.assertRaisesRegex(ServerError, "refusing to create", adding.result)

    def test_pickled_handle_keeps_the_schema_that_it_has_chosen(self):
        schema = r'"A ""b"" \c,&%"'
        self.connection.execute(f"CREATE SCHEMA {schema}")
        self.set_role_path(schema)
        with connect() as db:
            add("job", db=db)
        self.set_role_path("jobs")
        with pickle.loads(pickle.dumps(db)) as copy:
            self.assertEqual(status(db=copy).jobs[0].name, "job")

    def test_pickled_handle_keeps_the_search_path_of_its_environment(self):
        with mock.patch.dict(os.environ, PGOPTIONS="-csearch_path=missing,jobs"):
            data = pickle.dumps(connect())
        with pickle.loads(data) as db:
            add("job", db=db)
        self.assertEqual(self.schemas_with("lease"), ["jobs"])

    def test_pickled_handle_keeps_its_parameters(self):
        parse = psycopg.conninfo.conninfo_to_dict
        for url in (
            "postgresql://a%40b:p%40%2F%25?+@[::1]:1,127.0.0.1:2/d%20%40?application_name=a%20+b",
            "postgresql:///d?host=/no/socket&password=p&user=&options=-crole%3Dr",
        ):
            _, (address,) = connect(url).__reduce__()
            self.assertEqual(parse(address), parse(url))
            self.assertNotIn("p%40", repr(connect(address)))

    def test_role_selects_the_schema(self):
        self.set_role_path("jobs")
        self.assert_excluded_by("jobs")

    def test_service_selects_the_schema(self):
        services = self.folder / "services"
        services.write_text("[app]\noptions=-csearch_path=jobs\n")
        self.set_variables(PGSERVICEFILE=str(services), LEASES_DB=f"{self.url}?service=app")
        self.assert_excluded_by("jobs")

    def test_tables_are_created_in_the_first_schema_of_the_path(self):
        self.set_role_path('pg_catalog, "other one", public')
        add("job")
        self.assertEqual(self.schemas_with("lease"), ["other one"])

    def test_tables_in_a_later_schema_of_the_path_are_not_hidden(self):
        self.set_role_path('"other one", jobs')
        self.assert_excluded_by("jobs")

    def test_only_tables_are_used_even_if_the_path_omits_public(self):
        self.set_role_path("jobs")
        self.connection.execute("CREATE TABLE jobs.lease (tenant text)")  # the application's own
        self.assert_excluded_by("public")

    def test_tables_in_the_path_and_in_public_are_ambiguous(self):
        for schema in "jobs", "public":
            add(schema, db=self.url_for(schema))
        for path in "jobs", "jobs, public":
            self.set_role_path(path)
            for call in status, lambda: add("job"), lambda: run_empty_block(hold("job", wait=60)):
                self.assertRaisesRegex(ServerError, "'jobs'.*'public'.*URL", call)
        self.assertEqual(status(db=self.url_for("public")).jobs[0].name, "public")
        self.set_role_path("public, jobs")  # the server and earlier releases agree
        self.assertEqual(status().jobs[0].name, "public")

    def test_missing_schema_is_not_replaced_by_public(self):
        self.set_variables(PGOPTIONS="-csearch_path=typo")
        with self.assertRaisesRegex(ServerError, "typo") as caught:
            add("job")
        self.assertFalse(is_transient(caught.exception))
        self.assertEqual(self.schemas_with("lease"), [])

    def test_running_worker_keeps_its_schema(self):
        def handler(held):
            self.set_role_path("jobs")
            add("elsewhere", db=self.url_for("jobs"))
            return held.lost.wait(4 * SHORT_TTL_SECONDS)  # the renewal thread connects now

        add("job")
        self.assertEqual(work(handler, attempts=1, ttl=SHORT_TTL_SECONDS), [])
        self.assertIs(result("job", db=self.url_for("public")), False)

    def test_create_tables_hides_no_table_in_the_path(self):
        def record():
            with hold("job", once=True) as held, self.connection.transaction():
                fence(self.connection, held)
                recorded.append(record_once(self.connection, held, "step"))
                self.connection.execute("COMMIT")
                raise InterruptedError

        recorded = []
        create_tables(self.connection)
        self.assertRaises(InterruptedError, record)
        self.connection.execute("DROP TABLE leases_fence; SET search_path = jobs, public")
        create_tables(self.connection)
        self.assertRaises(InterruptedError, record)
        self.assertEqual(recorded, [True, False])
        self.assertEqual(self.schemas_with("leases_operation"), ["public"])


class UnusualDatabaseTest(DatabaseTestCase):
    suffix = "@example"
    options = "ENCODING 'SQL_ASCII' LOCALE 'C' TEMPLATE template0"

    def test_names_in_any_script_work(self):
        names = ["café", "日本語", "\U0001f600\n"]

        def handler(held):
            with self.connection.transaction():
                fence(self.connection, held)
                self.assertIs(record_once(self.connection, held, "étape"), True)
            return held.effect("étape", lambda key: held.payload)

        create_tables(self.connection)
        self.assertEqual(add(*names, payload="é", queue="thé"), 3)
        jobs = json.loads(self.leases("status", "--json", "--check")[1])["jobs"]
        self.assertEqual([job["name"] for job in jobs], names)
        self.assertEqual(work(handler, queue="thé", attempts=1), [])
        self.assertEqual([result(name) for name in names], ["é"] * 3)
        self.assertEqual(history("café")[-1].event, "succeeded")
        self.assertEqual(forget(before=0), 3)

    def test_name_with_an_at_sign_works_in_each_url_form(self):
        add("job", db=self.url_for("public"))
        self.assertEqual(add("job", db=self.url.replace(":", "+psycopg:", 1)), 0)
