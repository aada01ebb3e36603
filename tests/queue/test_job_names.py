"""Name lists, name limits, and names as paths and arguments."""

import io
import os
import random
import sqlite3
import subprocess
import sys
import unittest
from contextlib import closing
from functools import partial
from unittest import mock

from leasekit import add
from leasekit.cli import name_lists
from leasekit.cli.name_lists import read_exact, read_lines
from tests.cli.support import QueueCommandTestCase
from tests.support.commands import TIMEOUT_SECONDS
from tests.support.slow import slow

NAMES = ["report/1", "café, 报告", 'a 5" disk']
PLAIN_LIST = "\n".join(NAMES) + "\n"
CSV_LIST = 'report/1\n"café, 报告"\n"a 5"" disk"\n'
read_exact_utf8 = partial(read_exact, encoding="utf-8")
posix_only = unittest.skipUnless(os.name == "posix", "`leases work` requires POSIX")


class OneBytePipe(io.BytesIO):
    def read1(self, size):
        return super().read1(1)


class UnevenPipe(io.BytesIO):
    def read1(self, size):
        return super().read1(self.tell() % 7 + 1)


class GeneratedListTest(unittest.TestCase):
    """Any list survives each encoding and separator in docs/reference/input.md."""

    # Some of these end a line for `splitlines`, or contain a backslash's byte in Shift JIS.
    CHARACTERS = "ab/-, ;\"'\\\t\x0b\x85\xa0é\u010a\u0a0d\u0d0a\u2028\ufeff表上\U0001f600"
    LOCALE_ENCODINGS = "utf-8", "cp1252", "shift_jis", "gbk"

    def setUp(self):
        self.random = random.Random(152)

    def generate_names(self, encoding, characters):
        usable = characters.encode(encoding, "ignore").decode(encoding)
        lengths = self.random.choices(range(1, 8), k=self.random.randrange(8))
        return ["".join(self.random.choices(usable, k=length)) for length in lengths]

    def format_line(self, name):
        cell = self.random.choice([name, '"' + name.replace('"', '""') + '"'])
        return cell + self.random.choice(["", " "]) + self.random.choice(["\n", "\r\n", "\r"])

    def test_lines_give_the_same_names(self):
        for mark in ("", "\ufeff") * 100:
            # Padding, quotes and delimiters are significant only inside a name.
            names = [f"<{each}>" for each in self.generate_names("utf-8", self.CHARACTERS)]
            data = (mark + "".join(map(self.format_line, names))).encode()
            self.assertEqual(read_lines(UnevenPipe(data)), names, data)

    def test_null_separated_list_gives_the_same_names(self):
        for encoding in self.LOCALE_ENCODINGS * 40:
            names = self.generate_names(encoding, self.CHARACTERS + "\r\n")
            data = ("\0".join(names) + self.random.choice(["", "\0"])).encode(encoding)
            self.assertEqual(read_exact(UnevenPipe(data), encoding), names, data)


class NameListTest(QueueCommandTestCase):
    def add_bytes(self, data, *options):
        (self.folder / "list").write_bytes(data)
        with open(self.folder / "list", "rb") as file:
            process = self.start("add", *options, stdin=file)
        errors = process.communicate(timeout=TIMEOUT_SECONDS)[1]
        return process.returncode, errors

    def names(self):
        return [name for name, *_ in self.jobs()]

    def test_byte_order_mark_line_endings_and_csv_quoting_give_the_same_names(self):
        endings = (
            "\n",
            "\r\n",
            "\r",
            "\r\r\n",
            " \t\n\n  ",
            "\xa0\n",
            "\n\ufeff",
            ",,\r\n,,\r\n",
            ";\n",
        )
        texts = [
            text.replace("\n", ending) for text in (PLAIN_LIST, CSV_LIST) for ending in endings
        ]
        texts += [PLAIN_LIST.rstrip(), PLAIN_LIST + "\x1a", "sep=,\n" + CSV_LIST + '""\n']
        for text in texts:
            for data in text.encode(), text.encode("utf-8-sig"):
                for stream in io.BytesIO, OneBytePipe:
                    self.assertEqual(read_lines(stream(data)), NAMES, data)

    @slow
    def test_list_in_another_encoding_adds_nothing(self) -> None:
        for encoding in "utf-16", "utf-16-le", "utf-16-be", "utf-32", "gbk":
            status, errors = self.add_bytes(PLAIN_LIST.encode(encoding))
            self.assertEqual((status, self.db.exists()), (2, False), encoding)
            self.assertRegex(errors, "encoding.*save it as UTF-8")

    @slow
    def test_list_is_utf8_in_every_locale(self) -> None:
        self.environment["PYTHONIOENCODING"] = "cp1252"
        self.assertEqual(self.add_bytes(PLAIN_LIST.encode()), (0, ""))
        self.assertEqual(self.names(), NAMES)

    def test_punctuation_in_names_is_kept(self):
        names = ["a,", "b,c", '"d" and "e"', "#f", "g\u2028h", "i;"]
        self.assertEqual(read_lines(io.BytesIO("\n".join(names).encode())), names)

    def test_quoted_cell_with_a_line_break_is_refused(self):
        for rows in (
            '"Smith, J.\nHead office"',
            '"Smith\n\n""J.""\nHead office",,',
            '"\nSmith\n"',
            '7;"a";"Smith\nHead office";x',
            '"Heroes\n"Smith\nHead office"',
        ):
            stream = io.BytesIO(f"Acme\r\n{rows}\r\nZeta\r\n".encode())
            expected = "line [23]: a quoted cell continues until line [345]; .*-0"
            self.assertRaisesRegex(ValueError, expected, read_lines, stream)

    def test_unpaired_quotes_that_form_no_cell_are_kept(self):
        names = ['12" disc', '7"', '"Heroes', 'a 5" disk', '3"', '"a","', 'b"c', '"End']
        self.assertEqual(read_lines(io.BytesIO("\n".join(names).encode())), names)

    def test_errors_name_the_line_and_the_remedy(self):
        for data, expected in (
            (b"a\n\ncaf\xe9\n", "line 3: .*UTF-8"),
            (b"a\nb\xc3", "line 2: .*encoding.*UTF-8"),
            (b"\xef\xbb", "line 1: .*encoding.*UTF-8"),
            (b"a\0b\0", "line 1: .*encoding.*UTF-8.*-0"),
            (b"a\0" * 100_000, "line 1: .*encoding.*UTF-8.*-0"),
            (b"a\r\n" + b"x" * 16385, "line 2: .*16384"),
        ):
            self.assertRaisesRegex(ValueError, expected, read_lines, io.BytesIO(data))

    @slow
    def test_null_separated_names_are_exact(self):
        names = ["\ufeffa ", " b\r\nc", '"d"']
        self.environment["PYTHONIOENCODING"] = "utf-8"
        self.assertEqual(self.add_bytes("\0".join([*names, ""]).encode(), "-0"), (0, ""))
        self.assertEqual(self.names(), names)

    def test_arguments_are_exact_and_may_be_negative_numbers(self):
        self.run_in_process("add", "-1", " a ")
        self.run_in_process("add", "--", "-0")
        self.assertEqual(self.run_in_process("add", "-0", "b")[0], 2)
        self.assertEqual(self.names(), ["-1", " a ", "-0"])

    @unittest.skipUnless(os.name == "posix", "it requires a POSIX shell")
    @slow
    def test_closed_standard_input_is_a_usage_error(self):
        program = "sh", "-c", 'exec "$0" -m leasekit "$@" <&-', sys.executable
        self.assertEqual(self.leases("add", program=program)[0], 2)

    def test_limit_is_16_kib_of_utf8(self):
        self.assertRaisesRegex(ValueError, "16384", add, "a", "é" * 8192 + "x", db=self.db)
        status, _, errors = self.run_in_process("add", stdin_text="a\n" + "x" * 140_000)
        self.assertEqual((status, self.db.exists()), (2, False))
        self.assertLess(len(errors), 200)
        self.assertEqual(self.run_in_process("add", stdin_text="é" * 8192 + " \r\n"), (0, "", ""))

    def test_oversized_name_is_not_read_to_its_end(self):
        for read in read_lines, read_exact_utf8:
            stream = io.BytesIO(b"x" * 2_000_000)
            self.assertRaisesRegex(ValueError, "16384", read, stream)
            self.assertLess(stream.tell(), 200_000)

    def test_oversized_list_is_not_read_to_its_end(self):
        limits = mock.patch.multiple(name_lists, MAX_NAMES=1000, MAX_LIST_LENGTH=100_000)
        for read, end in (read_lines, b"\n"), (read_exact_utf8, b"\0"):
            with limits:
                self.assertEqual(len(read(io.BytesIO((b"y" + end) * 1000))), 1000)
                for name, count in (b"y", 1001), (b"y", 10**6), (b"", 10**6), (b"y" * 2000, 999):
                    stream = io.BytesIO((name + end) * count)
                    self.assertRaisesRegex(ValueError, "1,000 names", read, stream)
                    self.assertLess(stream.tell(), 200_000)


@posix_only
class DirectoryTreeTest(QueueCommandTestCase):
    def test_output_mirrors_the_tree(self):
        (self.folder / "in/sub").mkdir(parents=True)
        (self.folder / "out").mkdir()
        for name in "in/a", "in/sub/b":
            (self.folder / name).touch()
        listing = subprocess.check_output(["find", "./in"], cwd=self.folder, text=True)
        self.run_in_process("add", stdin_text=listing)
        script = 'echo "$LEASE_NAME" > "$LEASE_OUTPUT"'
        status, _, errors = self.run_in_process(
            "work", "--output", "out/{name}", "--", "sh", "-c", script
        )
        self.assertEqual((status, errors.count("skipped")), (0, 2), errors)
        for name in "in/a", "in/sub/b":
            self.assertEqual(self.wait_for_text(f"out/{name}"), f"./{name}\n")
        skipped = {job for job in self.jobs() if job[1] != "done"}
        self.assertEqual(skipped, {("./in", "cancelled", 0), ("./in/sub", "cancelled", 0)})

    def test_directory_is_an_ordinary_job_if_its_output_collides_with_nothing(self):
        for directory in "a", "b", "out":
            (self.folder / directory).mkdir()
        for pattern, names in ("out/{name}", ("a", "a.1", "a0")), ("out/{name}.tar", ("b", "b/c")):
            self.run_in_process("add", *names)
            self.assertEqual(
                self.run_in_process("work", "--output", pattern, "touch", "{output}"), (0, "", "")
            )
        self.assertEqual([state for _, state, _ in self.jobs()], ["done"] * 5)

    def test_leading_dot_does_not_allow_leaving_the_directory(self):
        (self.folder / "out").mkdir()
        self.run_in_process("add", "./../a", ".//a", "./a/..")
        self.assertEqual(
            self.run_in_process("work", "--output", "out/{name}", "touch", "{output}")[0], 123
        )
        self.assertEqual([state for _, state, _ in self.jobs()], ["given up"] * 3)


@slow
@posix_only
class UnstartableJobTest(QueueCommandTestCase):
    def assert_first_job_fails_alone(self, *command):
        status, _, errors = self.leases("work", "--attempts", "1", "--", *command)
        self.assertEqual([state for _, state, _ in self.jobs()], ["given up", "done"])
        self.assertEqual(status, 123)
        self.assertLess(len(errors), 1000)

    def test_oversized_name_from_an_earlier_release_fails_only_its_job(self):
        self.run_in_process("add", "a", "b")
        with closing(sqlite3.connect(self.db)) as connection, connection:
            connection.execute(
                "UPDATE leases_queue SET name = ? WHERE name = 'a'", ["x" * 2_200_000]
            )
        self.assert_first_job_fails_alone("true")

    def test_name_of_a_missing_program_fails_only_its_job(self):
        self.run_in_process("add", "./missing", "true")
        self.assert_first_job_fails_alone("{name}")

    @unittest.skipUnless(sys.platform == "linux", "other systems may always use UTF-8")
    def test_name_that_the_locale_cannot_encode_fails_only_its_job(self):
        self.run_in_process("add", "报告", "b")
        self.environment |= {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
        self.assert_first_job_fails_alone("true")


@posix_only
class PlaceholderTest(QueueCommandTestCase):
    def test_placeholder_inside_any_other_argument_is_refused(self):
        self.run_in_process("add", "a")
        for command in (
            ("mv", "{name}", "{name}.bak"),
            ("mv", "{name}", "old {name}"),
            ("tar", "-c", "x{input}"),
            ("sh", "script.sh", "a={name}=b"),
            ("sh", "-c", "echo", "{output}.tmp"),
        ):
            status, _, errors = self.run_in_process("work", "-q", *command)
            self.assertEqual((status, "sh -c" in errors), (2, True), command)
        for script in ("env", "sh", "-ec", ": '{name}'"), ("true", "map({name})"), ("true", "{}"):
            self.assertEqual(self.run_in_process("work", "-q", *script), (0, "", ""))

    def test_paths_and_shell_scripts_get_a_warning(self):
        for *command, variable in (
            ("true", "--to=my files/{name}", "$LEASE_NAME"),
            ("true", "{output}.tmp", "$LEASE_OUTPUT"),
            ("true", "{}", "{name}"),
            ("sh", "-c", 'true "{}.bak"', "$LEASE_NAME"),
            ("sh", "-c", 'true "{name}"', "$LEASE_NAME"),
        ):
            self.assertIn(variable, self.run_in_process("run", "a", "--", *command)[2])

    def test_substituted_placeholders_and_code_get_no_warning(self):
        arguments = (
            "{name}",
            "if={name}",
            "${name}.x",
            "{{name}}",
            ".[] | {name}",
            'print(f"{name}")',
        )
        self.assertEqual(self.run_in_process("run", "a", "true", *arguments), (0, "", ""))
        for others in ("find", "-exec", "{}"), ("--data", "{}"), ('print("{}".format(1))',):
            self.assertEqual(self.run_in_process("run", "a", "true", *others), (0, "", ""))

    def test_absolute_name_is_given_up_for_that_reason(self):
        self.run_in_process("add", "/data/a.csv")
        self.assertIn("absolute", self.run_in_process("work", "--output={name}", "true")[2])
