"""Pin that what is written about the project is so: commands, options, links, names, figures."""

from __future__ import annotations

import ast
import doctest
import json
import re
import shlex
import tempfile
import unittest
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

import leases
import run_experiment
from experiment.report import markdown as marks
from tests.support.core import HERE

FOLDERS = (
    *("", "leasekit", "experiment", "examples", "benchmarks", "field", "tools", "tests/crash"),
    *sorted(
        path.parent.relative_to(HERE).as_posix()
        for package in ("leasekit", "experiment", "tools")
        for path in HERE.glob(f"{package}/*/__init__.py")
    ),
)
PAGES = ("README.md", "*/README.md", "experiment/*/README.md", "docs/*/*.md")
COMMAND = re.compile(r"(?:^ *|`|: )(?:[A-Z_]+=\S+ )*(python3 [^`\n]+)", re.MULTILINE)


def pages() -> Iterator[tuple[Path, str]]:
    """Yield each page of the manual that is here, with its text."""
    for pattern in PAGES:
        for path in sorted(HERE.glob(pattern)):
            yield path, path.read_text(encoding="utf-8")


def documents() -> Iterator[tuple[str, str]]:
    """Yield each README and each module's docstring, those that are here, by its path."""
    for folder in FOLDERS:
        for path in sorted((HERE / folder).glob("*.py")):
            tree = ast.parse(path.read_text(encoding="utf-8"))
            yield str(path.relative_to(HERE)), ast.get_docstring(tree) or ""
    for path, text in pages():
        yield str(path.relative_to(HERE)), text


def commands(text: str) -> Iterator[list[str]]:
    """Yield the commands that a text shows, without the words beside them on what they do."""
    for command in COMMAND.findall(text):
        # The one is run in test_recipes.py; the others are modules, not files.
        if not command.startswith(("python3 -c ", "python3 -m ")):
            command, *_ = re.split(r"  +| #", command)
            words = shlex.split(re.sub(r"[\[\]]|\.\.\.|…", "", command))
            while words:  # serve.py is told another one to run
                end = words.index("--") if "--" in words else len(words)
                yield words[1:end]
                words = words[end + 1 :]


def options(path: Path) -> set[str]:
    """Return the options that a program, or what it imports from beside it, knows."""
    source = path.read_text(encoding="utf-8")
    names = re.findall(r'(?:(?m:^from )|import_module\(")([\w.]+)', source)
    beside = [path.parent / f"{name.replace('.', '/')}.py" for name in names]
    sources = [source, *(file.read_text(encoding="utf-8") for file in beside if file.is_file())]
    return {*re.findall(r'"(--\w[\w-]*)"', "".join(sources))}


def anchors(text: str) -> set[str]:
    """Return what a link can name in a document: its headings, as GitHub spells them."""
    headings = re.findall(r"(?m)^#+ (.+)$", text)
    names = [re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings]
    return {*names, *(f"{name}-1" for name in names if names.count(name) > 1)}


class CommandsTest(unittest.TestCase):
    def test_every_command_that_is_shown_could_be_run(self) -> None:
        seen = set()
        for file, text in documents():
            for script, *rest in commands(text):
                with self.subTest(file, script=script, rest=rest):
                    path = HERE / script
                    if path.parent.is_dir():
                        self.assertTrue(path.is_file(), f"there is no {script}")
                        named = {word for word in rest if word.startswith("--")}
                        self.assertLessEqual(named, options(path))
                    for word in rest:
                        there = not word.endswith(".py") or (HERE / word).is_file()
                        self.assertTrue(there or not (HERE / word).parent.is_dir(), word)
                    if script == "run_experiment.py":
                        run_experiment.parse(rest)
                    seen.add((script, *rest))
        self.assertGreaterEqual({script for script, *_ in seen}, {"test_leases.py"})
        self.assertGreaterEqual(len(seen), 9)

    def test_every_option_that_is_named_exists(self) -> None:
        programs = [path for folder in FOLDERS for path in (HERE / folder).glob("*.py")]
        etcd_options = {"--auto-compaction-retention", "--max-request-bytes"}
        known = etcd_options.union(*map(options, programs))
        for path, text in pages():
            quoted = re.findall(r"`(.*?)`", re.sub(r"(?s)```.*?```", "", text))
            named = set(re.findall(r"(--[a-z][\w-]*)", " ".join(quoted)))
            with self.subTest(path.relative_to(HERE)):
                self.assertLessEqual(named, known)

    def test_the_session_in_the_librarys_docstring_is_what_happens(self) -> None:
        (session,) = (test for test in doctest.DocTestFinder().find(leases) if test.examples)
        found = doctest.DocTestRunner(verbose=False).run(session, clear_globs=False)
        self.assertEqual((found.failed, found.attempted), (0, 5))
        for opened in ("leases", "sink"):
            session.globs[opened].close()


class MarksTest(unittest.TestCase):
    """What is put between the marks of a document."""

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.page = Path(folder.name, "page.md")
        self.page.write_text("<!-- begin a -->\nold\n<!-- end a -->\nrest\n")
        place = mock.patch.object(marks, "PROJECT", Path(folder.name))
        place.start()
        self.addCleanup(place.stop)

    def test_what_differs_is_named_and_written_only_if_that_is_wanted(self) -> None:
        made = {"page.md": {"a": "new"}}
        for write, left in ((False, "old"), (True, "new")):
            self.assertEqual(marks.put(made, write), ["page.md: a"])
            told = f"<!-- begin a -->\n{left}\n<!-- end a -->\nrest\n"
            self.assertEqual(self.page.read_text(), told)
        self.assertEqual(marks.put(made), [])

    def test_a_place_that_is_missing_or_there_twice_is_named(self) -> None:
        for text in ("", self.page.read_text() * 2, "<!-- begin a -->", "<!-- end a -->"):
            self.page.write_text(text)
            with self.assertRaisesRegex(ValueError, "page.md must contain .* a --> exactly once"):
                marks.put({"page.md": {"a": "new"}})
            self.assertEqual(self.page.read_text(), text)


class NamesTest(unittest.TestCase):
    def test_link_targets_and_named_files_exist(self) -> None:
        for path, text in pages():
            for name in re.findall(r"\]\((?!http)([^)#]+)(?:#[^)]*)?\)", text):
                with self.subTest(path.relative_to(HERE), link=name):
                    self.assertTrue((path.parent / name).exists())
            for name in re.findall(r"`(\w[\w/]*\.(?:py|json))`", text):
                with self.subTest(path.relative_to(HERE), file=name):
                    folders = path.parent, HERE, HERE / "experiment"
                    self.assertTrue(any((folder / name).exists() for folder in folders))

    def test_manual_pages_named_in_source_files_exist(self):
        for folder in FOLDERS:
            for path in (HERE / folder).glob("*.py"):
                for name in re.findall(r"(?<!/)docs/[\w/-]+\.\w+", path.read_text("utf-8")):
                    self.assertTrue((HERE / name).is_file(), f"{path.name} refers to {name}")

    def test_index_lists_every_page(self):
        index = (HERE / "docs" / "README.md").read_text(encoding="utf-8")
        for path in HERE.glob("docs/*/*.md"):
            self.assertIn(f"({path.parent.name}/{path.name})", index)

    def test_links_into_a_document_find_their_heading(self) -> None:
        seen = 0
        for path, text in pages():
            for target, anchor in re.findall(r"\]\((?!http)([^)#]*)#([^)]+)\)", text):
                aimed = path.parent / target if target else path
                with self.subTest(f"{path.parent.name}: {target}#{anchor}"):
                    self.assertIn(anchor, anchors(aimed.read_text(encoding="utf-8")))
                seen += 1
        self.assertTrue(seen > 10 or not (HERE / "examples").is_dir(), seen)

    def test_names_that_are_said_to_be_in_a_file_are_there(self) -> None:
        seen = 0
        for path, text in pages():
            for names, file in re.findall(r"((?:`\w+` (?:and of )?)+)in `([\w/]+\.py)`", text):
                aimed = path.parent / file if (path.parent / file).is_file() else HERE / file
                source = aimed.read_text(encoding="utf-8")
                for name in re.findall(r"\w+", names.replace("and of", "")):
                    with self.subTest(f"{path.parent.name}: {name} in {file}"):
                        self.assertRegex(source, rf"(?m)^(def |class )?{name}\b")
                    seen += 1
        self.assertTrue(seen >= 5 or not (HERE / "docs").is_dir(), seen)

    def test_the_figures_of_the_search_are_the_archives(self) -> None:
        document = json.loads((HERE / "results.json").read_text(encoding="utf-8"))
        rows = [*document["guarantees"].values()]
        rows += [row for cases in document["restores"].values() for row in cases.values()]
        schedules = sum(row["split"]["schedules"] for row in rows)
        page = (HERE / "docs" / "concepts" / "model-checker.md").read_text(encoding="utf-8")
        self.assertIn(f"about {schedules / 1e9:.1f} billion interleavings", page)
