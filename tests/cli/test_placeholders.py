"""A placeholder that would stay literal in a shell's script is refused."""

import os
import unittest

from leasekit.cli.process.placeholders import check_placeholders
from tests.cli.support import QueueCommandTestCase


class ShellScriptTest(QueueCommandTestCase):
    @unittest.skipUnless(os.name == "posix", "`leases work` requires POSIX")
    def test_worker_refuses_before_it_claims_a_job(self):
        self.run_in_process("add", "a")
        status, _, stderr = self.run_in_process("work", "-q", "sh", "-c", "date > {name}.txt")
        self.assertEqual((status, self.jobs()), (2, [("a", "open", 0)]))
        self.assertRegex(stderr, r'"\$LEASE_NAME".*single quotes')

    def test_placeholder_outside_single_quotes_is_refused(self):
        for script, variable in (
            ('date > "{name}.txt"', "NAME"),
            ("date >> '{name}.txt'", "NAME"),
            ("jq '{name}' a > {output}; :", "OUTPUT"),
            ('echo "it\'s" {input} "it\'s"', "INPUT"),
            (r"echo it\'s {name} it\'s", "NAME"),
            ("# it's\ncat {name} # it's", "NAME"),
            ("echo a#{name}", "NAME"),
            ("cat <<END\n{name}\nEND", "NAME"),
            ("cat <<'END'\nEND\ncat {name}\nEND", "NAME"),
        ):
            with self.subTest(script), self.assertRaisesRegex(ValueError, f"LEASE_{variable}"):
                check_placeholders(["sh", "-c", script], self.fail)

    def test_script_is_found_after_other_programs_and_options(self):
        for start in (
            "/bin/bash -lc",
            "timeout 5 sh -c",
            "bash -euo pipefail -c",
            "bash -co pipefail",
            "bash --norc -c -e --",
        ):
            with self.subTest(start), self.assertRaisesRegex(ValueError, "put literal braces"):
                check_placeholders([*start.split(), "cat {name} | wc"], self.fail)

    def test_literal_braces_get_no_warning(self):
        for script in (
            "jq '{name}' in.json",
            "leases work --output '{name}.md' --stdout date",
            "echo \"it's\"; jq '{name}' in.json",
            'echo "$(jq --arg a "$b" \'{name}\' "$file")"',
            "python3 - <<'END'\nprint(f\"{name}\")\nEND\n",
            r'echo ${name} "${name}" \${name} \{name}',
            "exec {output}> file",
            "date # {name}",
        ):
            with self.subTest(script):
                check_placeholders(["sh", "-c", script], self.fail)

    def test_script_of_another_program_is_not_a_shells(self):
        for start in "python3 -c", "sh wrapper.sh python3 -c", "ssh -c", "sh wrapper.sh sed -e":
            with self.subTest(start):
                check_placeholders([*start.split(), 'print(f"{name}")'], self.fail)
