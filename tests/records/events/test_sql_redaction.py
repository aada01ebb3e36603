"""A stored SQL error loses the row's values, and nothing else.

`tests.integration.drivers.test_sql_errors` checks the exceptions of real drivers.
"""

import unittest

from leasekit.util.text import storable_text

WITH_DELIMITED_VALUE = (
    "x\n[SQL: INSERT INTO a VALUES (?)]\n[parameters: ***]\n(Background on this error at: u)",
    "x [SQL: SELECT ?] [parameters: ***]; caused by TypeError: y",
    "x\nDETAIL:  Failing row contains (***).\n\nThe above exception was the direct cause of (y).",
    "x\nDETAIL:  Failing row contains (***).\nand a command's later output",
    "x\nDETAIL:  Fehlgeschlagene Zeile enthält (***).",
    "x\nDETAIL:  Key (lower(email), b)=(***) already exists.",
    'x DETAIL: Key (id)=(***) is not present in table "a".; while handling KeyError: (1).',
    "x\nDETAIL:  Partition key of the failing row contains (a) = (***).",
    'invalid input syntax for type integer: "***"\nHINT:  Write "1"',
    'invalid input value for enum mood: "***"',
    'malformed array literal: "***"',
    'x\nCONTEXT:  COPY a, line 2, column b: "***"',
    "x\nCONTEXT:  unnamed portal parameter $1 = ***",
    """(1062, "Duplicate entry '***' for key 'a.email'")""",
    "Incorrect integer value: '***' for column 'a' at row 1",
)
WITH_VALUE_IN_LINE = (
    'value "***" is out of range for type integer',
    'x\nDETAIL:  Token "***" is invalid.\nCONTEXT:  JSON data, line 1: ***',
    'column "b" does not exist\nLINE 1: ***\n                ^',
    "invalid input for query argument $2: ***",
)
WITHOUT_VALUE = (
    'column "b" does not exist\nLINE 1: SELECT b FROM a\n               ^',
    "column \"b\" does not exist LINE 1: SELECT b FROM a ^; caused by KeyError: 'b'",
    "deadlock detected\nDETAIL:  Process 7 waits for ExclusiveLock on tuple (0,1) of relation 9.",
    "[SQL: INSERT INTO a VALUES (?)]\n[SQL parameters hidden due to hide_parameters=True]",
    "DETAIL: the upstream server has failed (503).",
    "error in LINE 3: can't parse the file",
    "IndexError: list index out of range",
)


class SqlRedactionTest(unittest.TestCase):
    def test_only_the_value_is_replaced(self):
        for texts, value in (
            (WITH_DELIMITED_VALUE, """'a, (b).\n"c"]\nd'"""),
            (WITH_VALUE_IN_LINE, "'a', (b)"),
        ):
            for text in texts:
                with self.subTest(text):
                    self.assertEqual(storable_text(text.replace("***", value)), text)
                    self.assertEqual(storable_text(text), text)

    def test_value_whose_end_is_cut_off_is_replaced(self):
        for start in "[parameters: ", "DETAIL:  Failing row contains (", "DETAIL:  Key (a)=(":
            self.assertEqual(storable_text(f"{start}{'value, ' * 2000})."), f"{start}***")

    def test_text_without_a_value_is_unchanged(self):
        for text in WITHOUT_VALUE:
            with self.subTest(text):
                self.assertEqual(storable_text(text), text)
