"""A running worker warns when an epoch goes backwards."""

from unittest import mock

from leasekit import Retry, add, forget
from tests.support.queues import QueueTestCase


class DataLossTest(QueueTestCase):
    def restore(self, name, *, keep_job=True):
        """Make the database look as it did before the first attempt at a job."""
        self.execute(f"DELETE FROM lease WHERE resource = '{name}'")
        self.execute(f"DELETE FROM sink WHERE resource = '{name}'")
        self.execute(f"DELETE FROM leases_queue WHERE name = '{name}'")
        if keep_job:
            add(name)

    def count_warnings(self, handler):
        with self.assertLogs("leasekit", "INFO") as logs:
            self.work(handler)
        return sum(line.startswith("WARNING") and "backwards" in line for line in logs.output)

    def test_repeated_epochs_are_reported_once(self):
        def handler(held):
            if held.name == "last":
                self.restore("a")
                self.restore("b")

        add("a", "b", "last")
        self.assertEqual(self.count_warnings(handler), 1)

    def test_lower_epoch_of_a_running_job_is_reported(self):
        def handler(held):
            self.restore("job")
            self.execute("UPDATE leases_queue SET queue = 'other'")

        add("job")
        self.assertEqual(self.count_warnings(handler), 1)

    @mock.patch("leasekit.queue.worker.data_loss.CHECK_SECONDS", 0)
    def test_job_that_has_vanished_with_its_epoch_is_reported(self):
        add("job")
        self.assertEqual(self.count_warnings(lambda held: self.restore("job", keep_job=False)), 1)

    @mock.patch("leasekit.queue.worker.data_loss.CHECK_SECONDS", 0)
    def test_retries_and_reused_names_are_not_reported(self):
        def handler(held):
            if held.name == "last" and held.epoch == 1:
                forget("job")
                add("job")
                raise Retry(after=1)

        add("job", "last")
        self.assertEqual(self.count_warnings(handler), 0)
