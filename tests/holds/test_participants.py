"""The checks at the end of the work run in one order, whichever feature the work has used first."""

from leasekit import add
from leasekit.holds.held import gate_of
from leasekit.holds.participants import Participant, Role
from tests.holds.effects.support import EffectTestCase


class Failing(Participant):
    def __init__(self, role, checked):
        self.role, self._checked = role, checked

    def check_end(self):
        self._checked.append(self.role)
        return RuntimeError(self.role.name)


class OrderTest(EffectTestCase):
    def test_each_check_runs_once_in_the_order_of_its_role_and_the_first_error_counts(self):
        def handler(held):
            for role in reversed(Role):
                gate_of(held).participants.add(Failing(role, checked))

        checked = []
        add("job")
        self.work(handler, attempts=1)
        self.assertEqual(checked, list(Role))
        self.assertEqual(self.job().reason, f"RuntimeError: {min(Role).name}")

    def test_failure_of_an_earlier_check_keeps_the_replay_rule_from_giving_up(self):
        with self.failing_hold() as held:
            held.effect("first", self.send)
            held.effect("second", self.send)
        with self.assertRaisesRegex(RuntimeError, "OPEN_TRANSACTION"), self.hold() as held:
            held.effect("first", self.send)
            gate_of(held).participants.add(Failing(Role.OPEN_TRANSACTION, []))
