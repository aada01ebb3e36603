"""A call that was interrupted must not end a later transaction when it is garbage collected.

python3 -m unittest tests.integration.postgres.test_interrupts
"""

from tests.integration.support.backend import PostgresQueueTestCase
from tests.support.interrupts import interrupt_each_step

GET_TRANSACTION_ID = "SELECT txid_current()", {}


class InterruptTest(PostgresQueueTestCase):
    def check_each_step(self, session, call):
        for interrupts in interrupt_each_step(call):
            with session.transaction(GET_TRANSACTION_ID) as transaction:
                interrupts.clear()
                self.assertEqual([transaction.select(GET_TRANSACTION_ID, 0)], transaction.results)

    def test_read(self):
        session = self.session()
        self.check_each_step(session, lambda: session.read(("SELECT 1", {})))

    def test_transaction(self):
        def call():
            with session.transaction(GET_TRANSACTION_ID):
                pass

        session = self.session()
        self.check_each_step(session, call)
