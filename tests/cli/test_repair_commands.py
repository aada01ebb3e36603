"""`leases status` groups failures by their cause, and the commands that it prints repair them."""

import json
import os
import random
import re
import shlex
import shutil
import sys
import unittest
from contextlib import suppress
from datetime import date
from unittest import mock

from leasekit import GiveUp, Retry, add, cancel, history, hold, resolve, retry, status, work
from leasekit.cli.display.causes import digest_keys
from leasekit.util.shell import format_command
from tests.support.commands import LEASES, CommandTest
from tests.support.slow import slow

requires_shell = unittest.skipUnless(os.name == "posix", "requires a POSIX shell")
FAILING_WORKER = """
import logging, leasekit

def handler(held):
    def send(key):
        with open("calls", "a") as calls:
            calls.write(held.name + "\\n")
        raise OSError("no reply")

    held.effect("mail", send)

logging.disable()
leasekit.work(handler, attempts=1, forever=True)
"""


class RepairTestCase(CommandTest):
    def setUp(self):
        super().setUp()
        self.environment |= {"COLUMNS": "80", "LINES": "24"}
        patch = mock.patch.dict(os.environ, LEASES_DB=self.environment["LEASES_DB"])
        patch.start()
        self.addCleanup(patch.stop)

    def give_up(self, reasons, queue="default"):
        def handler(held):
            raise GiveUp(reasons[held.name])

        add(*reasons, queue=queue)
        work(handler, queue=queue)

    def names(self, state):
        return {job.name for job in status(done=True).jobs if job.state == state}

    def commands(self, output):
        return re.findall(r"(?m)^    (leases .*)$", output)

    def run_command(self, command):
        self.assertEqual(self.run_in_process(*shlex.split(command)[1:])[0], 0, command)


class MorningAfterTest(RepairTestCase):
    @slow
    def test_one_screen_shows_three_causes_and_one_command_repairs_each(self):
        charges = []

        def handler(held, is_fixed=False):
            number = int(held.name.removeprefix("order/"))

            def charge(key):
                if number % 3 == 0 and not is_fixed:
                    raise OSError(f"HTTP Error 503: Service Unavailable (request {key})")
                charges.append(number)
                return date.min if number % 3 == 1 else "receipt"

            held.effect("charge", charge)
            if number % 3 == 2 and not is_fixed:
                raise LookupError(f"{held.name} has no address for customer {number * 7}")

        add(*(f"order/{number}" for number in range(12)))
        work(handler, attempts=1)
        add(*(f"later/{number}" for number in range(30)), queue="other")
        screen = self.on_terminal("status")[1]
        self.assertLess(sum(len(line) // 81 + 1 for line in screen.splitlines()), 24, screen)
        for cause in "4 unknown.*503", "4 given up.*not JSON", "4 given up.*no address":
            self.assertRegex(screen.replace("\n  ", " "), cause)
        self.assertNotIn("leases retry", self.run_in_process("status", "order/1")[1])  # a dead end
        _, *commands = self.commands(screen)  # the charges that failed did not take effect
        self.assertEqual(len(commands), 3)
        for command in commands:
            self.run_command(command)
        self.assertEqual(work(lambda held: handler(held, is_fixed=True), attempts=1), [])
        self.assertEqual(sorted(charges), list(range(12)))


class GroupingTest(RepairTestCase):
    def groups(self):
        output = self.run_in_process("status")[1]
        return sorted(" ".join(shlex.split(each)[2:]) for each in self.commands(output))

    def test_names_and_numbers_do_not_split_a_cause_but_statuses_do(self):
        self.give_up(
            {
                "a": "cannot read a after 1.5 s (ID 4f3c9d, user_17)",
                "b": "cannot read b after 20.25 s (ID c0ffee, user_9)",
                "1": "exit status 1",
                "2": "exit status 1",
                "3": "exit status 3",
                "busy": "HTTP 503",
                "gone": "HTTP 404",
            }
        )
        self.assertEqual(self.groups(), ["1 2", "3", "a b", "busy", "gone"])

    def test_large_group_gets_a_command_that_selects_only_its_cause_and_queue(self):
        names = [f"a/name/that/is/rather/long/{number}" for number in range(10)]
        self.give_up(dict.fromkeys(names, "disk full") | {"other": "no address"})
        self.give_up({"elsewhere": "disk full"}, queue="mail")
        command = self.commands(self.on_terminal("status", "--queue", "default")[1])[0]
        self.assertLess(len(command), 80)
        self.run_command(command)
        self.assertEqual(self.names("given up"), {"other", "elsewhere"})
        self.assertEqual(self.run_in_process(*shlex.split(command)[1:])[0], 2)

    def test_many_causes_still_fit_one_screen(self):
        self.give_up({letter: f"reason {letter * 2}" for letter in "abcdefghijkl"})
        screen = self.on_terminal("status")[1]
        self.assertLess(len(screen.splitlines()), 24)
        self.assertIn(f"and {12 - len(self.commands(screen))} with other reasons", screen)
        self.assertEqual(len(self.groups()), 12)

    def test_failed_log_omits_routine_events(self):
        def handler(held):
            if len(history("waits")) == 1:
                raise Retry(0)

        add("waits", "succeeds")
        work(handler)
        self.assertEqual(self.run_in_process("log", "--failed")[:2], (0, ""))
        self.give_up({"fails": "disk full"})
        lines = self.run_in_process("log", "--failed", "--json")[1].splitlines()
        self.assertEqual([json.loads(line)["event"] for line in lines], ["failed", "given_up"])


class SelectionTest(RepairTestCase):
    def setUp(self):
        super().setUp()
        self.give_up(dict.fromkeys(("a", " a", "b"), "no"))
        self.give_up({"c": "no"}, queue="mail")

    def test_retry_selects_a_queue(self):
        self.assertEqual(self.run_in_process("retry", "--queue", "mail")[0], 0)
        self.assertEqual(self.names("waiting"), {"c"})
        self.assertRaises(ValueError, retry, "a", queue="mail")

    @slow
    def test_names_come_from_standard_input(self):
        for subcommand, state in ("cancel", "cancelled"), ("retry", "waiting"):
            outcome = self.run_in_process(subcommand, "--stdin", stdin_text="\ufeffb\r\nx\r\nc\r\n")
            self.assertEqual((outcome[0], self.names(state)), (2, {"b", "c"}))
            self.assertEqual(
                self.run_in_process(subcommand, "--stdin", "-0", stdin_text=" a\0")[0], 0
            )
            self.assertEqual(self.names(state), {" a", "b", "c"})

    def test_empty_list_and_invalid_arguments_select_nothing(self):
        for argv in ("retry", "--stdin"), ("cancel", "--stdin"):
            self.assertEqual(self.run_in_process(*argv), (0, "", ""))
        for argv in (
            ("cancel",),
            ("retry", "-0"),  # a name that is not in the queue
            ("retry", "--null"),
            ("cancel", "--stdin", "a"),
            ("retry", "--queue", "mail", "a"),
            ("retry", "--queue", ""),
            ("retry", "--same-reason"),
        ):
            self.assertEqual(self.run_in_process(*argv)[0], 2, argv)
        self.assertEqual(self.run_in_process("retry", "--stdin", stdin_text="a\nb\0")[0], 2)
        self.assertEqual(len(self.names("given up")), 4)


class OutageTest(RepairTestCase):
    NAMES = tuple(f"a/name/that/is/so/long/that/few/fit/{number}" for number in range(8))

    def make_unknown(self, names, error="mail is down", step="mail", queue="default"):
        def handler(held):
            def send(key):
                raise OSError(error.format(key=key, name=held.name, number=held.name[-1]))

            held.effect(step, send)

        add(*names, queue=queue)
        work(handler, queue=queue, attempts=1)

    def test_printed_command_resolves_only_its_group(self):
        self.make_unknown(self.NAMES)
        self.make_unknown(["other/error"], error="no such address")
        self.make_unknown(["other/queue"], queue="urgent")
        self.make_unknown(["other/attempt"])
        resolve("other/attempt", "mail", attempt=1, again=True)
        self.make_unknown(["other/attempt"])
        self.make_unknown(["other/state"])
        cancel("other/state")
        done, _ = self.commands(self.on_terminal("status", "--queue", "default")[1])[:2]
        self.run_command(done)
        self.assertEqual(self.names("waiting"), set(self.NAMES))
        self.assertEqual(self.run_in_process(*shlex.split(done)[1:])[0], 2)
        self.assertEqual(work(lambda held: held.effect("mail", self.fail)), [])

    def test_step_that_differs_only_in_a_number_has_its_own_group(self):
        self.make_unknown("a", step="mail/1")
        self.make_unknown("b", step="mail/2")
        command = "leases resolve a mail/1 --attempt 1 --same-reason --count 1 --again"
        status_code, _, stderr = self.run_in_process(*command.split()[1:])
        self.assertEqual((status_code, "--count and --keys" in stderr), (2, True))
        self.run_command(f"{command} --keys {digest_keys(status('a').jobs[0].effects)}")
        self.assertEqual(self.names("unknown"), {"b"})

    def test_large_group_in_another_state_gets_commands_that_work(self):
        self.make_unknown(self.NAMES)
        for name in self.NAMES:
            cancel(name)
        self.run_command(self.commands(self.run_in_process("status")[1])[0])

    def test_job_that_has_joined_the_group_prevents_any_change(self):
        self.make_unknown(self.NAMES)
        _, again = self.commands(self.run_in_process("status")[1])
        self.make_unknown(["late"])
        self.assertEqual(self.run_in_process(*shlex.split(again)[1:])[0], 2)
        self.assertEqual(len(self.names("unknown")), 9)

    def test_job_that_has_taken_the_place_of_another_prevents_any_change(self):
        self.make_unknown(self.NAMES)
        _, again = self.commands(self.run_in_process("status")[1])
        self.make_unknown(["late"])
        resolve(self.NAMES[-1], "mail", attempt=1, done=None)
        self.assertEqual(self.run_in_process(*shlex.split(again)[1:])[0], 2)
        self.assertEqual(self.names("unknown"), {*self.NAMES[:-1], "late"})
        self.run_command(self.commands(self.run_in_process("status")[1])[1])
        self.assertEqual(self.names("unknown"), set())

    def test_invalid_arguments_resolve_nothing(self):
        self.make_unknown("ab")
        for arguments in (
            "a mail --same-reason --again",
            "a mail --count 1 --again",
            "a mail --queue default --again",
            "a mail --keys 00000000 --again",
            "a mail --same-reason --count 2 --keys= --again",
            "a mail --same-reason --count 3 --again",
            "a mail --same-reason --count 2 --done 7",
            "a b mail --same-reason --count 2 --again",
            "a sms --same-reason --count 2 --again",
            "a mail --same-reason --count 2 --queue other --again",
        ):
            outcome = self.run_in_process("resolve", *arguments.split(), "--attempt", "1")
            self.assertEqual((outcome[0], self.names("unknown")), (2, {"a", "b"}), arguments)
        accept = "a", "mail", "--attempt=1", "--same-reason", "--count=2", "--accept"
        self.assertIn("usage:", self.run_in_process("resolve", *accept)[2])

    def test_command_on_the_terminal_lists_every_key_and_the_errors_that_differ(self):
        self.make_unknown(self.NAMES, error="delivered to {number} of 7", queue="mail")
        screen = self.on_terminal("status", "--queue", "mail")[1]
        self.assertIn("errors differ", screen)
        (command,) = re.findall(r"`leases (.*) \| more`", screen)
        listing = self.run_in_process(*shlex.split(command))[1]
        for job in status().jobs:
            self.assertRegex(listing, f"{job.effects[0].key}.* {job.name[-1]} of 7")

    def test_own_name_and_key_do_not_make_errors_differ(self):
        self.make_unknown(self.NAMES, error="request {key} for {name} was refused")
        self.assertNotIn("differ", self.run_in_process("status")[1])

    def test_retry_counts_the_unknown_jobs_of_its_queue(self):
        self.make_unknown("ab")
        self.make_unknown("c", queue="mail")
        with suppress(ZeroDivisionError), hold("not a job", once=True) as held:
            held.effect("mail", lambda key: 1 / 0)
        self.assertRegex(self.run_in_process("retry", "--all")[2], "resolve`: 3")
        self.assertRegex(self.run_in_process("retry", "--queue", "mail")[2], "resolve`: 1")
        self.assertNotIn("resolve", self.run_in_process("retry", "--queue", "other")[2])

    @slow
    @unittest.skipUnless(os.name == "posix", "requires atomic appends")
    def test_running_workers_repeat_each_call_once_for_each_command(self):
        """A job that fails again while the command runs must not be resolved a second time."""
        names = [f"welcome/{number}" for number in range(40)]
        add(*names)
        for _ in range(3):
            self.start("-c", FAILING_WORKER, program=(sys.executable,))
        for round_number in 1, 2, 3:
            self.wait_until(lambda: self.names("unknown") == set(names), "all jobs are unknown")
            calls = (self.folder / "calls").read_text().split()
            self.assertCountEqual(calls, names * round_number)
            done, again = self.commands(self.run_in_process("status")[1])
            self.run_command(done if round_number == 3 else again)
        self.wait_until(lambda: self.names("done") == set(names), "all jobs are done")
        self.assertEqual((self.folder / "calls").read_text().split(), calls)


def generate_names(count):
    pieces = [*"-=~#!%*?$`\\'\" \t\n\r;&|(){}[]<>a1é会", "--", "\\n", "%s", "$(touch injected)"]
    pieces += (
        "\x1b[2J",
        "\x01",
        "\x7f",
        "\x85",
        "\u202f",
        "\u3000",
        "\u202e",
        "\u200d",
        "\U0001f600",
    )
    generator = random.Random(78)
    names = {"".join(generator.choices(pieces, k=generator.randint(1, 5))) for _ in range(count)}
    return sorted(names | {"--", "-0", "a\n\n", "a\nb", "a\\nb", "-\n", "=ls", "~"})


@requires_shell
class PastingTest(RepairTestCase):
    def paste(self, commands, shell, leases):
        """Type commands into a shell. An interactive bash also expands its history."""
        script = f"leases() {{ {leases}; }}\n" + "".join(f"{each}\n" for each in commands)
        options = ("--norc", "--noediting", "-i") if shell == "bash" else ()
        self.environment["HISTFILE"] = ""
        stdout = self.leases(program=(shell, *options), stdin_text=script)[1]
        self.assertFalse((self.folder / "injected").exists())
        return stdout

    @slow
    def test_shells_pass_on_any_name_unchanged(self):
        names = generate_names(300)
        for shell in filter(shutil.which, ("sh", "bash", "zsh", "ksh")):
            for encoding in "utf-8", "ascii":
                with mock.patch("sys.stdout", encoding=encoding):
                    commands = [format_command("retry", [name], db=None) for name in names]
                self.assertTrue("".join(commands).encode(encoding).decode().isprintable())
                leases = 'for last; do :; done; printf %s "$last" | od -An -v -tx1; echo end'
                received = self.paste(commands, shell, leases).split("end\n")[:-1]
                self.assertEqual([bytes.fromhex(each).decode() for each in received], names, shell)

    @slow
    def test_printed_commands_change_only_their_own_job(self):
        names = generate_names(6)
        db = str(self.folder / "it's $HOME.db")
        add(*names, db=db)
        work(lambda held: held.effect(held.name, lambda key: 1 / 0), attempts=1, db=db)
        leases = f'{shlex.join(LEASES)} "$@" || echo failed'

        def paste_for(selected, index):
            outputs = (self.run_in_process("status", "--db", db, "--", each) for each in selected)
            commands = [self.commands(output)[index] for _, output, _ in outputs]
            self.assertEqual(self.paste(commands, "sh", leases), "")
            return [job.name for job in status(db=db).jobs if job.state == "waiting"]

        self.assertCountEqual(paste_for(names[::2], 0), names[::2])
        self.assertCountEqual(paste_for(names[1::2], 1), names)
        for name in names[:4]:
            cancel(name, db=db)
        self.assertCountEqual(paste_for(names[:4], -1), names)


class ConflictTest(RepairTestCase):
    @slow
    def test_printed_commands_end_the_conflict_without_another_call(self):
        def handler(held):
            @held.tool(once_per=["token"], repeat=True)
            def send(token, body):
                calls.append(body)
                raise TimeoutError

            with suppress(TimeoutError):
                send(token, "first")
            send(token, "second")

        calls, token = [], "it's $HOME" * 20  # redaction cuts the reason after so long a token
        add("job")
        for decision in "--done", "--accept":
            self.assertEqual(work(handler), ["job"])
            self.assertEqual(self.commands(self.run_in_process("status")[1]), ["leases status job"])
            command = shlex.split(self.commands(self.run_in_process("status", "job")[1])[0])
            self.assertIn(decision, command)
            self.assertEqual(self.run_in_process(*command[1:]), (0, "", ""))
        work(handler)
        self.assertEqual((self.names("done"), calls), ({"job"}, ["first"]))

    @slow
    def test_conflict_of_an_earlier_attempt_is_not_offered_for_repair(self):
        def handler(held):
            @held.tool(once_per=[])
            def send(body):
                pass

            send("first")
            if held.epoch == 1:
                send("second")
            raise GiveUp("another reason")

        add("job")
        for has_conflict in True, False:
            work(handler)
            self.assertEqual(
                "--accept" in "".join(self.commands(self.run_in_process("status", "job")[1])),
                has_conflict,
            )
            self.run_in_process("retry", "job")
