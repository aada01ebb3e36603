"""Test the reference generator: python3 -m unittest tools.test_docstrings"""

import unittest
from functools import partial

import griffe

from tools.command_help import render_subcommands
from tools.docstrings import IncompleteDocumentation, read_entries
from tools.entries import render_entry
from tools.reference import Contents
from tools.repeats import Repeats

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
DB = "Path or URL of the database, which must exist."
ADD = f'''
def add(name: str, db: str) -> int:
    """Add a job.

    Args:
        name: Name of the job, up to 100 characters. It must be unique.
        db: {DB}

    Returns:
        The number of jobs that this call has added.

    Raises:
        OSError: The disk is full.
    """
'''
HELP = """\
usage: leases NAME

options:
  -q, --quiet  print less
  --db PATH    database path
               or URL
  --own-NAME   an option of NAME

environment:
  LEASE_CONTEXT the attempt

COMMAND runs without a shell. It gets
no input.

exit status:
    2  invalid arguments
"""


def markdown(source, **options):
    with griffe.temporary_visited_module(source) as module:
        entries = read_entries(module["Table"], "module.Table", "Table", level=2, **options)
        return "\n\n".join(block for entry in entries for block in render_entry(entry))


def shortened(*pages, originals=None, method=Repeats.shorten):
    """Return the text of each entry by its path. The sources become the modules `a`, `b`, `c`."""
    entries, links = {}, {}
    for page, source in zip("abc", pages, strict=False):
        with griffe.temporary_visited_module(source) as module:
            for name in (name for name in module.members if not name.startswith("_")):
                for entry in read_entries(module[name], f"{page}.{name}", name, 2, strict=False):
                    entries[entry.path], links[entry.path] = entry, f"{page}.md#{entry.title}"
    repeats = Repeats(entries, links, originals or {})
    kept = filter(None, (method(repeats, entry) for entry in entries.values()))
    return {entry.path: "\n".join(render_entry(entry)) for entry in kept}


def help_sections(**helps):
    """Return the common section, and that of each subcommand."""
    texts = {name: text.replace("NAME", name) for name, text in helps.items()}
    return "\n".join(render_subcommands(texts)).split("### ")[1:]


class RenderTest(unittest.TestCase):
    def test_inherited_method_is_rendered_in_full(self):
        text = markdown(SOURCE)
        for line in (
            "### `Table.claim`",
            "claim(name: str, *, ttl: int = 5) -> bool",
            r"| `name` | Either a \| b. |",
            "| `ttl` | Duration in seconds. |",
            "**Returns:** Whether it worked: true or false.",
            "**Raises** `ValueError`: The name is empty.",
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

    def test_one_line_can_describe_a_whole_function(self):
        text = markdown(SOURCE.replace("_internal(self): ...", 'size(self, name) -> int: "Count."'))
        self.assertIn("Count.", text)

    def test_class_without_a_constructor_names_its_public_bases(self):
        text = markdown(SOURCE.replace("(_Base):", "(_Base, OSError):"))
        self.assertIn("## `Table`\n\nSubclass of `OSError`.\n\nA table.", text)

    def test_page_of_the_manual_becomes_a_link(self):
        for name in "docs/reference/job-states.md", "`docs/reference/job-states.md`":
            text = markdown(SOURCE.replace("A table.", f"See {name}."))
            self.assertIn("See [docs/reference/job-states.md](../reference/job-states.md).", text)

    def test_index_lists_every_export_by_its_kind(self):
        source = f""""A module."
__all__ = ["add", "Job", "Late", "DDL"]
class _Base(OSError): ...
class Late(_Base): "Too late."
class Job: "A job."
DDL = ()
"Statements."
{ADD}"""
        with griffe.temporary_visited_module(source, module_name="shop") as module:
            parts = Contents().add_module(module, "stores.md")
        self.assertEqual(
            [part for part in parts if isinstance(part, str)],
            [
                "## Module `shop`",
                "A module.",
                "**Functions:** [`add`](#shopadd)",
                "**Types:** [`Job`](#shopjob)",
                "**Exceptions:** [`Late`](#shoplate)",
                "**Constants:** [`DDL`](#shopddl)",
            ],
        )


class RepeatsTest(unittest.TestCase):
    def test_long_description_is_printed_once_on_each_page(self):
        texts = shortened(ADD + ADD.replace("add(", "put("), ADD)
        self.assertEqual([DB in text for text in texts.values()], [True, False, True])
        self.assertIn("**Arguments** `name`, `db`: As for [`add`](#add).", texts["a.put"])
        self.assertIn("The disk is full.", texts["a.put"])
        self.assertIn("The number of jobs", texts["a.put"])

    def test_other_name_or_description_is_kept(self):
        for old, new in ("db", "url"), ("must exist", "must be new"):
            text = shortened(ADD + ADD.replace("add(", "put(").replace(old, new))["a.put"]
            self.assertIn("Path or URL", text)

    def test_attributes_are_kept(self):
        row = f'class Row:\n    """A row.\n\n    Attributes:\n        db: {DB}\n    """\n'
        self.assertIn(DB, shortened(row + row.replace("Row", "Copy"))["a.Copy"])

    def test_version_that_adds_nothing_is_its_signature_and_a_link(self):
        version = ADD.replace("def", "async def").replace(", up to 100 characters", "")
        self.assertEqual(
            shortened(ADD, version, originals={"b": "a"})["b.add"].splitlines()[2:],
            [
                "async add(name: str, db: str) -> int",
                "```",
                "Same contract as [`a.add`](a.md#add).",
            ],
        )

    def test_version_keeps_each_description_that_differs(self):
        for old, new in (
            ("Add a job.", "Add a job later."),
            ("must be unique.", "must be unique. It is trimmed."),
            ("up to 100 characters", "up to 10"),
            ("has added", "has seen"),
            ("disk is full", "disk is slow"),
        ):
            with self.subTest(new):
                text = shortened(ADD, ADD.replace(old, new), originals={"b": "a"})["b.add"]
                self.assertIn(new, text)
                self.assertIn("`db`", text)
                self.assertNotIn(DB, text)

    def test_link_leads_to_the_description_and_not_to_another_link(self):
        put = ADD.replace("add(", "put(")
        texts = shortened(ADD + put, put.replace("Add a", "Put a"), originals={"b": "a"})
        self.assertIn("`db`: As for [`a.add`](a.md#add).", texts["b.put"])

    def test_method_of_another_store_keeps_only_its_additions(self):
        store = SOURCE.replace("Claim a name.", "Take it.\n\n        Same contract as `x`. Slow.")
        store = store.replace("name is empty", "server is down")
        texts = shortened(SOURCE, store, originals={"b.Table": "a.Table"})
        self.assertEqual(
            texts["b.Table.claim"].splitlines()[4:],
            [
                "Same contract as [`a.Table.claim`](a.md#Table.claim).",
                "Slow.",
                "**Raises** `ValueError`: The server is down.",
            ],
        )
        texts = shortened(SOURCE, store.replace("= 5", "= 6"), originals={"b.Table": "a.Table"})
        self.assertIn("Take it.", texts["b.Table.claim"])

    def test_variant_lists_only_its_differences(self):
        differences = partial(shortened, originals={"b": "a"}, method=Repeats.list_differences)
        version = ADD.replace("def", "async def").replace("disk is full", "disk is slow")
        self.assertEqual(
            differences(ADD, version)["b.add"].splitlines()[1:],
            ["**Raises** `OSError`: The disk is slow.", "Otherwise as [`a.add`](a.md#add)."],
        )
        self.assertIn("db: int", differences(ADD, ADD.replace("db: str", "db: int"))["b.add"])

    def test_variant_omits_a_method_that_adds_nothing(self):
        options = {"originals": {"b.Table": "a.Table"}, "method": Repeats.list_differences}
        self.assertNotIn("b.Table.claim", shortened(SOURCE, SOURCE, **options))
        store = SOURCE.replace("name is empty", "server is down")
        self.assertIn("server is down", shortened(SOURCE, store, **options)["b.Table.claim"])


class CommandHelpTest(unittest.TestCase):
    def test_common_item_is_printed_once_and_named_by_each_subcommand(self):
        common, *sections = help_sections(run=HELP, add=HELP.replace("\n" + " " * 15, " "))
        for text in "print less", "database path or URL", "the attempt", "It gets\nno input.":
            self.assertIn(text, common)
            self.assertNotIn(text.split()[0], "".join(sections).replace("the paragraph", ""))
        for name, section in zip(("run", "add"), sections, strict=True):
            self.assertIn(f"\n\noptions:\n  --own-{name}   an option of {name}\n\n", section)
            self.assertIn("exit status:\n    2  invalid arguments\n", section)
            self.assertNotIn("environment:", section)
            self.assertIn(
                '`--quiet`, `--db`, `LEASE_CONTEXT`, the paragraph "COMMAND runs without a shell".',
                section,
            )

    def test_option_with_another_meaning_stays_with_its_subcommands(self):
        other = HELP.replace("print less", "print nothing")
        common, *sections = help_sections(a=other, b=other, c=HELP, d=HELP, e=HELP)
        self.assertNotIn("print nothing", common)
        self.assertEqual(["print nothing" in each for each in sections], [True] * 2 + [False] * 3)
        self.assertEqual(["`--quiet`" in each for each in sections], [False] * 2 + [True] * 3)
