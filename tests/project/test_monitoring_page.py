"""Run the Python examples of the monitoring page."""

from tests.project.documentation import ExampleTest, code_blocks


class MonitoringPageTest(ExampleTest):
    def test_programs_print_the_documented_output(self):
        programs = code_blocks("docs/operations/monitoring.md", "python")
        self.assertEqual(len(programs), 2)
        for program in programs:
            self.check_program(program)
