"""Test the reference generator: python3 -m unittest tools.test_docstrings"""

import unittest

import griffe

from tools.docstrings import IncompleteDocumentation, render

SOURCE = '''
class _Base:
    def claim(self, name: str, *, ttl: int = 5) -> bool:
        """Claim a name.

        Args:
            name: Either a | b.
            ttl: Duration in
                seconds.

        Returns:
            Whether it worked: true or false.

        Raises:
            ValueError: The name is empty.
        """

class Table(_Base):
    """A table."""

    def _internal(self): ...
'''


def markdown(source, **options):
    with griffe.temporary_visited_module(source) as module:
        return "\n\n".join(render(module["Table"], "Table", level=2, **options))


class RenderTest(unittest.TestCase):
    def test_inherited_method_is_rendered_in_full(self):
        text = markdown(SOURCE)
        for line in (
            "### `Table.claim`",
            "claim(name: str, *, ttl: int = 5) -> bool",
            r"| `name` | Either a \| b. |",
            "| `ttl` | Duration in seconds. |",
            "**Returns:** Whether it worked: true or false.",
            "| `ValueError` | The name is empty. |",
        ):
            self.assertIn(line, text.splitlines())
        self.assertNotIn("_internal", text)

    def test_method_of_a_documented_base_is_not_repeated(self):
        source = SOURCE.replace("_internal(self): ...", 'close(self) -> None: "Close it."')
        text = markdown(source, documented={"module._Base", "module.Table"})
        self.assertIn("Table.close", text)
        self.assertNotIn("claim", text)

    def test_incomplete_docstrings_are_rejected(self):
        for old, new, message in (
            ("_internal", "public", "public has no docstring"),
            ("= 5", "= 5, now: int", "does not document 'now'"),
            ("name: str, ", "", "has no parameter 'name'"),
            ("Returns:", "It returns", "return value"),
            ("Raises:", "Throws:", "unsupported"),
            ("(_Base):", '(NamedTuple):\n    """A row."""\n    epoch: int', "document 'epoch'"),
        ):
            with self.subTest(message), self.assertRaisesRegex(IncompleteDocumentation, message):
                markdown(SOURCE.replace(old, new))
