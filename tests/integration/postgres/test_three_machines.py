"""Test scheduled jobs on three simulated machines that share one server.

    python3 -m unittest tests.integration.postgres.test_three_machines

A job is due every five minutes and has the time in its name. All machines start it at the same
moment and wait for its lease.
"""

import signal
from typing import Final

from tests.integration.support.machines import MACHINES, MachinesTestCase
from tests.support.commands import Process
from tests.support.supervisor import WorkerProcess

SCHEDULED_JOBS: Final = [f"report/2026-12-18T12:{minute:02}" for minute in range(0, 25, 5)]
REQUIRE_SYNCHRONOUS_STANDBY: Final = "ALTER SYSTEM SET synchronous_standby_names = '*'"


class WorkerFailureTest(MachinesTestCase):
    def test_job_due_every_five_minutes_is_done_once(self) -> None:
        self.go.touch()
        with self.running_server():
            for name in SCHEDULED_JOBS:
                self.assertEqual(self.exit_statuses(self.schedule(name)), [0, 0, 0])
                self.assertEqual(len(self.wait_for_starts(name)), 1)
                self.assert_done_once(name)

    def test_another_machine_takes_over_from_a_killed_worker(self) -> None:
        with self.running_server():
            processes = self.schedule("report", ttl="4s")
            ((_, machine),) = self.wait_for_starts("report")
            WorkerProcess(processes[MACHINES.index(machine)]).kill(whole_session=True)
            self.wait_for_starts("report", 2)
            self.go.touch()
            self.assertEqual(sorted(self.exit_statuses(processes)), [-signal.SIGKILL, 0, 0])
            self.assertEqual(len(self.wait_for_starts("report")), 2)
            self.assertEqual(len(self.reports()), 1)
            self.assert_done_once("report")

    def test_superseded_worker_publishes_nothing_after_resuming(self) -> None:
        with self.running_server():
            processes = self.schedule("report", ttl="4s")
            ((_, machine),) = self.wait_for_starts("report")
            paused = processes[MACHINES.index(machine)]
            WorkerProcess(paused).pause(whole_session=True)
            others = [process for process in processes if process is not paused]
            self.wait_for_starts("report", 2)
            self.go.touch()
            self.assertEqual(self.exit_statuses(others), [0, 0])
            WorkerProcess(paused).resume(whole_session=True)
            self.assertEqual(self.exit_statuses([paused]), [76])
            self.assertNotIn(machine, self.reports())
            self.assert_done_once("report")


class ServerFailureTest(MachinesTestCase):
    def assert_holder_finishes(self, processes: list[Process]) -> None:
        """Assert that the holder succeeds. Waiting processes may fail with status 125."""
        ((_, machine),) = self.wait_for_starts("report")
        self.go.touch()
        statuses = dict(zip(MACHINES, self.exit_statuses(processes), strict=True))
        self.assertEqual(statuses.pop(machine), 0)
        self.assertLessEqual({*statuses.values()}, {0, 125})
        self.assertEqual(len(self.wait_for_starts("report")), 1)
        self.assert_done_once("report")

    def test_holder_survives_a_server_crash(self) -> None:
        with self.running_server() as server:
            processes = self.schedule("report")
            self.wait_for_starts("report")
            server.kill()
            server.start()
            self.assert_holder_finishes(processes)

    def test_holder_survives_failover_to_a_standby(self) -> None:
        with self.running_server(2) as server:
            server.ask(REQUIRE_SYNCHRONOUS_STANDBY)
            server.ask("SELECT pg_reload_conf()")
            processes = self.schedule("report")
            self.wait_for_starts("report")
            server.kill(0)
            server.promote(1)
            self.assert_holder_finishes(processes)

    def test_reconcile_after_a_restore_fences_off_the_old_holder(self) -> None:
        with self.running_server() as server:
            self.go.touch()
            self.exit_statuses(self.schedule("earlier", ("one",)))
            server.save(backup := self.folder / "dump.sql", "public")
            self.go.unlink()
            processes = self.schedule("report", ("one",))
            self.wait_for_starts("report")
            server.restore(backup)
            self.assertEqual(self.leases("reconcile", "-q"), (0, "", ""))
            later = self.schedule("report", ("two", "three"))
            self.wait_for_starts("report", 2)
            self.go.touch()
            self.assertEqual(self.exit_statuses(processes), [76])
            self.assertEqual(self.exit_statuses(later), [0, 0])
            self.assertEqual(len(self.reports()), 2)
            self.assert_done_once("earlier")
            self.assert_done_once("report")
