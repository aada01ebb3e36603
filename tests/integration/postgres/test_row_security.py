"""Row-level security must not make a queue look empty.

python3 -m unittest tests.integration.postgres.test_row_security
"""

import logging
from functools import partial
from unittest import mock

import psycopg

from leasekit import ServerError, add, forget, history, hold, result, retry, status, work
from leasekit.backends.postgres import row_security
from leasekit.backends.urls import locate
from tests.integration.support.backend import PostgresMixin
from tests.integration.support.postgres import server
from tests.support.holds import HoldTestCase, run_empty_block
from tests.support.queues import succeed


class RowSecurityTest(PostgresMixin, HoldTestCase):
    def setUp(self):
        super().setUp()
        add("done")
        work(succeed)
        add("job")
        self.role, self.group = f"{self.schema}_role", f"{self.schema}_group"
        self.execute(
            f"CREATE ROLE {self.group}; CREATE ROLE {self.role} LOGIN IN ROLE {self.group};"
            f"GRANT USAGE ON SCHEMA {self.schema} TO {self.role};"
            f"GRANT ALL ON ALL TABLES IN SCHEMA {self.schema} TO {self.role}"
        )
        roles = f"{self.role}, {self.group}"
        self.addCleanup(self.execute, f"DROP OWNED BY {roles}; DROP ROLE {roles}")
        self.restricted = f"{self.url}&user={self.role}"

    def execute(self, statements):
        with psycopg.connect(options=f"-csearch_path={self.schema}") as connection:
            connection.execute(statements.encode())

    def secure(self, table, *policies):
        self.execute(f"ALTER TABLE {table} ENABLE ROW LEVEL SECURITY")
        for number, policy in enumerate(policies):
            self.execute(f"CREATE POLICY policy{number} ON {table} {policy}")

    def assert_refused(self, *calls):
        for call in calls:
            with self.subTest(call), self.assertRaisesRegex(ServerError, "row-level security"):
                call(db=self.restricted)

    def test_queue_without_a_policy_for_the_role_is_refused(self):
        self.secure("leases_queue", "TO pg_monitor USING (true)", "AS RESTRICTIVE USING (true)")
        forever = partial(work, succeed, forever=True)
        self.assert_refused(status, partial(work, succeed), forever, partial(result, "done"))

    def count_warnings(self, call):
        row_security._warn_of_condition.cache_clear()
        with mock.patch.object(logging.getLogger("leasekit"), "warning") as warning:
            call(db=self.restricted)
        return warning.call_count

    def test_condition_on_the_session_warns_only_while_it_hides_the_jobs(self):
        self.secure("leases_queue", "USING (current_setting('app.tenant', true) = 'a')")
        self.assertEqual(self.count_warnings(status), 1)
        self.assertEqual(self.count_warnings(partial(work, succeed)), 1)
        server().ask(f"ALTER ROLE {self.role} SET app.tenant = 'a'")  # it requires a superuser
        self.assertEqual(
            self.count_warnings(lambda db: work(succeed, db=f"{db}&application_name=a")), 0
        )
        self.assertEqual(status().counts["done"], 2)

    def test_condition_on_a_column_warns_although_a_job_is_visible(self):
        self.secure("leases_queue", "USING (name = 'done')")
        self.assertEqual(self.count_warnings(status), 1)
        self.execute("CREATE POLICY unconditional ON leases_queue USING (true)")
        self.assertEqual(self.count_warnings(status), 0)
        self.execute("CREATE POLICY narrow ON leases_queue AS RESTRICTIVE USING (name = 'done')")
        self.assertEqual(self.count_warnings(status), 1)

    def test_condition_that_only_prevents_claims_warns(self):
        self.secure("leases_queue", "FOR SELECT USING (true)", "FOR UPDATE USING (false)")
        self.assertEqual(self.count_warnings(status), 0)
        self.assertEqual(self.count_warnings(partial(work, succeed, queue="other")), 1)

    def test_condition_that_fails_does_not_hide_the_history(self):
        self.secure("leases_queue", "USING (current_setting('app.unset') = 'a')")
        self.assertEqual(history(db=self.restricted), history())

    def test_check_needs_no_privilege_on_the_queue(self):
        self.secure("leases_queue", "USING (current_user = 'other')")
        self.execute(f"REVOKE ALL ON leases_queue FROM {self.role}")
        self.assertTrue(locate(self.restricted).exists())

    def test_role_that_can_only_read_sees_the_status_but_changes_nothing(self):
        self.secure("leases_queue", "FOR SELECT USING (true)")
        self.assertEqual(status(db=self.restricted).counts["waiting"], 1)
        self.assert_refused(partial(work, succeed), partial(retry, all=True))

    def test_role_that_cannot_delete_does_not_forget_in_part(self):
        self.secure("leases_queue", "FOR SELECT USING (true)", "FOR UPDATE USING (true)")
        self.assert_refused(partial(forget, "done"))

    def test_hidden_generations_and_events_are_refused(self):
        self.secure("leases_generation")
        self.assert_refused(
            partial(work, succeed), lambda db: run_empty_block(hold("once", once=True, db=db))
        )
        self.secure("leases_event")
        self.assert_refused(history)

    def test_worker_does_not_exit_as_if_the_queue_were_drained(self):
        add("hidden")
        self.assert_refused(partial(work, lambda held: self.secure("leases_queue")))

    def test_owner_and_a_role_that_a_policy_admits_work_as_usual(self):
        for (table,) in self.query(
            "SELECT tablename FROM pg_tables WHERE schemaname = current_schema()"
        ):
            self.secure(table, f"TO {self.group} USING (true)")
        self.assertEqual(work(lambda held: held.effect("step", str), db=self.restricted), [])
        self.assertEqual(forget("job", db=self.restricted), 1)
        self.assertEqual(status().counts["done"], 1)
