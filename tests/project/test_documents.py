"""Check the commands, options, links, names and figures in the documentation."""

import ast
import doctest
import io
import json
import os
import re
import shlex
import tempfile
import unittest
from collections.abc import Iterator
from contextlib import redirect_stdout, suppress
from pathlib import Path
from unittest import mock

import leases
import run_experiment
from experiment.report import markdown
from leasekit.__main__ import SUBCOMMANDS, main
from tests.support.core import PROJECT_ROOT
from tests.support.slow import slow

SOURCE_DIRECTORIES = (
    "",
    "leasekit",
    "experiment",
    "examples",
    "benchmarks",
    "tools",
    "tests/faults/crash",
    "tests/faults/stress",
    *sorted(
        path.parent.relative_to(PROJECT_ROOT).as_posix()
        for package in ("leasekit", "experiment", "tools")
        for path in PROJECT_ROOT.glob(f"{package}/*/**/__init__.py")
    ),
)
PAGE_PATTERNS = (
    "README.md",
    "[!.]*/README.md",
    "experiment/*/*.md",
    "tests/*/README.md",
    "docs/tutorial.md",
    "docs/*/*.md",
)
COMMAND = re.compile(r"(?:^ *|`|: )(?:[A-Z_]+=\S+ )*(python3 [^`\n]+)", re.MULTILINE)
LONG_OPTION = re.compile(r"--[a-z][\w-]*")
OTHER_MODULES = ("build", "unittest", "venv", "git_branch")  # the last is the reader's copy


def pages() -> Iterator[tuple[Path, str]]:
    """Yield the path and text of each Markdown page."""
    for pattern in PAGE_PATTERNS:
        for path in sorted(PROJECT_ROOT.glob(pattern)):
            yield path, path.read_text(encoding="utf-8")


def files_of_the_reader(text: str) -> list[str]:
    """Return the files that a page tells its reader to create."""
    files = re.findall(r"(?:Save this \w+ as|Append these lines to) `(.+?)`", text)
    return [*files, "manage.py"] if "django-admin startproject" in text else files


def documents() -> Iterator[tuple[str, str]]:
    """Yield the relative path and text of each module docstring and Markdown page."""
    for folder in SOURCE_DIRECTORIES:
        for path in sorted((PROJECT_ROOT / folder).glob("*.py")):
            tree = ast.parse(path.read_text(encoding="utf-8"))
            yield str(path.relative_to(PROJECT_ROOT)), ast.get_docstring(tree) or ""
    for path, text in pages():
        yield str(path.relative_to(PROJECT_ROOT)), text


def commands(text: str) -> Iterator[list[str]]:
    """Yield the script and arguments of each `python3` command that runs the project's code."""
    for command in COMMAND.findall(text):
        if command.startswith("python3 -c "):  # it names no script
            continue
        command, *_description = re.split(r"  +| #", command)
        command = re.sub(r"[\[\]]|\.\.\.|…", "", command)
        for part in command.split(" -- "):  # the server launcher runs a second command
            python, *argv = shlex.split(part)
            if python != "python3":
                continue
            if argv[0] == "-m" and argv[1] not in OTHER_MODULES:
                yield [script_of(argv[1]), *argv[2:]]
            elif argv[0] not in ("-m", *files_of_the_reader(text)):
                yield argv


def script_of(module: str) -> str:
    """Return the file that `python3 -m MODULE` runs."""
    path = module.replace(".", "/")
    return f"{path}/__main__.py" if (PROJECT_ROOT / path).is_dir() else f"{path}.py"


def options(path: Path) -> set[str]:
    """Return the long options in a program and in the local modules that it imports."""
    source = path.read_text(encoding="utf-8")
    names = re.findall(r'(?:(?m:^from )|import_module\(")([\w.]+)', source)
    imported = [path.parent / f"{name.replace('.', '/')}.py" for name in names]
    if path == PROJECT_ROOT / "leasekit/__main__.py":  # it imports a subcommand by its name
        imported += PROJECT_ROOT.glob("leasekit/cli/**/*.py")
    sources = [source, *(file.read_text(encoding="utf-8") for file in imported if file.is_file())]
    return {*re.findall(r'"(--\w[\w-]*)"', "".join(sources))}


def subcommand_options(subcommand: str) -> set[str]:
    """Return the long options that a subcommand's help lists."""
    with redirect_stdout(io.StringIO()) as output, suppress(SystemExit):
        main([subcommand, "--help"])
    return {*re.findall(r"(?m)^  (?:-\w, )?(--[\w-]+)", output.getvalue())}


def subcommand_calls(text: str) -> Iterator[tuple[str, set[str]]]:
    """Yield each subcommand in a page's code, with the long options that it is given there."""
    blocks = re.findall(r"(?s)```(?:bash|console|ini|sh|text)\n(.*?)```", text)
    lines = "".join(blocks).replace("\\\n", " ").splitlines()
    name = "|".join(SUBCOMMANDS)
    # A span can omit the program, as in `resolve --again`.
    spans = [re.sub(rf"^(?=({name}) )", "leases ", span) for span in code_spans(text)]
    for code in *spans, *lines:
        for command in re.split(r" -- |\$\(.*?\)|[;&`#]| \| (?!-)", code):
            if call := re.search(rf"\b(?:leases|leasekit) ({name})\b(.*)", command):
                yield call[1], {*LONG_OPTION.findall(call[2])}


def code_spans(text: str) -> list[str]:
    """Return a page's code outside its fenced blocks."""
    return re.findall(r"`(.*?)`", re.sub(r"(?s)```.*?```", "", text))


def anchors(text: str) -> set[str]:
    """Return the anchors that GitHub generates for a page's headings."""
    headings = re.findall(r"(?m)^#+ (.+)$", text)
    names = [re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", "-") for heading in headings]
    return {*names, *(f"{name}-1" for name in names if names.count(name) > 1)}


class DocumentedCommandsTest(unittest.TestCase):
    @slow
    def test_documented_commands_use_existing_scripts_and_options(self) -> None:
        seen = set()
        for file, text in documents():
            for script, *arguments in commands(text):
                with self.subTest(file, script=script, arguments=arguments):
                    path = PROJECT_ROOT / script
                    self.assertTrue(path.is_file(), f"{script} does not exist")
                    named = {argument for argument in arguments if argument.startswith("--")}
                    self.assertLessEqual(named, options(path))
                    for argument in arguments:
                        if argument.endswith(".py") and (PROJECT_ROOT / argument).parent.is_dir():
                            self.assertTrue((PROJECT_ROOT / argument).is_file(), argument)
                    if script == "run_experiment.py":
                        run_experiment.parse_arguments(arguments)
                    seen.add((script, *arguments))
        self.assertGreaterEqual({script for script, *_ in seen}, {"test_leases.py"})
        self.assertGreaterEqual(len(seen), 9)

    @slow
    def test_documented_options_exist(self) -> None:
        programs = [
            path for folder in SOURCE_DIRECTORIES for path in (PROJECT_ROOT / folder).glob("*.py")
        ]
        etcd_options = {"--auto-compaction-retention", "--max-request-bytes"}
        ci_options = {"--full", "--fix"}  # of .ci/run and ruff
        uwsgi_options = {"--lazy-apps"}
        git_options = {"--force-with-lease"}
        docker_options = {"--rm"}
        django_options = {"--ds", "--no-migrations", "--parallel"}
        known = etcd_options | ci_options | uwsgi_options | git_options | docker_options
        known = known.union(django_options, *map(options, programs))
        for path, text in pages():
            named = set(LONG_OPTION.findall(" ".join(code_spans(text))))
            with self.subTest(path.relative_to(PROJECT_ROOT)):
                self.assertLessEqual(named, known)

    @slow
    @unittest.skipUnless(os.name == "posix", "`leases run` and `leases work` require POSIX")
    def test_documented_options_belong_to_their_subcommands(self) -> None:
        known = {subcommand: subcommand_options(subcommand) for subcommand in SUBCOMMANDS}
        seen = set()
        for path, text in pages():
            for subcommand, named in subcommand_calls(text):
                with self.subTest(path.relative_to(PROJECT_ROOT), subcommand=subcommand):
                    self.assertEqual(named - known[subcommand], set())
                seen |= {(subcommand, option) for option in named}
        self.assertIn(("run", "--output"), seen)

    def test_library_doctest_passes(self) -> None:
        (session,) = (test for test in doctest.DocTestFinder().find(leases) if test.examples)
        result = doctest.DocTestRunner(verbose=False).run(session, clear_globs=False)
        self.assertEqual((result.failed, result.attempted), (0, 5))
        for name in ("leases", "sink"):
            session.globs[name].close()


class GeneratedBlocksTest(unittest.TestCase):
    """Replacing the generated text between a page's begin and end markers."""

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.page = Path(folder.name, "page.md")
        self.page.write_text("<!-- begin a -->\nold\n<!-- end a -->\nrest\n")
        patcher = mock.patch.object(markdown, "PROJECT", Path(folder.name))
        patcher.start()
        self.addCleanup(patcher.stop)

    def test_outdated_block_is_reported_and_rewritten_only_on_request(self) -> None:
        blocks = {"page.md": {"a": "new"}}
        for write, content in ((False, "old"), (True, "new")):
            self.assertEqual(markdown.update_blocks(blocks, write), ["page.md: a"])
            expected = f"<!-- begin a -->\n{content}\n<!-- end a -->\nrest\n"
            self.assertEqual(self.page.read_text(), expected)
        self.assertEqual(markdown.update_blocks(blocks), [])

    def test_missing_or_duplicate_marker_is_rejected(self) -> None:
        for text in ("", self.page.read_text() * 2, "<!-- begin a -->", "<!-- end a -->"):
            self.page.write_text(text)
            with self.assertRaisesRegex(ValueError, "page.md must contain .* a --> exactly once"):
                markdown.update_blocks({"page.md": {"a": "new"}})
            self.assertEqual(self.page.read_text(), text)


class CrossReferencesTest(unittest.TestCase):
    @slow
    def test_link_targets_and_named_files_exist(self) -> None:
        for path, text in pages():
            for name in re.findall(r"\]\((?!http)([^)#]+)(?:#[^)]*)?\)", text):
                with self.subTest(path.relative_to(PROJECT_ROOT), link=name):
                    self.assertTrue((path.parent / name).exists())
            for name in re.findall(r"`(\w[\w/]*\.(?:py|json))`", text):
                if name in files_of_the_reader(text):
                    continue
                with self.subTest(path.relative_to(PROJECT_ROOT), file=name):
                    folders = path.parent, PROJECT_ROOT, PROJECT_ROOT / "experiment"
                    self.assertTrue(any((folder / name).exists() for folder in folders))

    @slow
    def test_manual_pages_named_in_source_files_exist(self):
        for folder in SOURCE_DIRECTORIES:
            for path in (PROJECT_ROOT / folder).glob("*.py"):
                for name in re.findall(r"(?<!/)docs/[\w/-]+\.\w+", path.read_text("utf-8")):
                    self.assertTrue(
                        (PROJECT_ROOT / name).is_file(), f"{path.name} refers to {name}"
                    )

    def test_index_lists_every_page(self):
        index = (PROJECT_ROOT / "docs" / "README.md").read_text(encoding="utf-8")
        for path in PROJECT_ROOT.glob("docs/**/*.md"):
            name = path.relative_to(PROJECT_ROOT / "docs").as_posix()
            if name != "README.md":
                self.assertIn(f"({name})", index)

    @slow
    def test_link_anchors_match_headings(self) -> None:
        seen = 0
        for path, text in pages():
            for target, anchor in re.findall(r"\]\((?!http)([^)#]*)#([^)]+)\)", text):
                target_path = path.parent / target if target else path
                with self.subTest(f"{path.parent.name}: {target}#{anchor}"):
                    self.assertIn(anchor, anchors(target_path.read_text(encoding="utf-8")))
                seen += 1
        self.assertTrue(seen > 10 or not (PROJECT_ROOT / "examples").is_dir(), seen)

    @slow
    def test_documented_names_are_defined_in_their_files(self) -> None:
        seen = 0
        for path, text in pages():
            for names, file in re.findall(r"((?:`\w+` (?:and of )?)+)in `([\w/]+\.py)`", text):
                target_path = (
                    path.parent / file if (path.parent / file).is_file() else PROJECT_ROOT / file
                )
                source = target_path.read_text(encoding="utf-8")
                for name in re.findall(r"\w+", names.replace("and of", "")):
                    with self.subTest(f"{path.parent.name}: {name} in {file}"):
                        self.assertRegex(source, rf"(?m)^(def |class )?{name}\b")
                    seen += 1
        self.assertTrue(seen >= 5 or not (PROJECT_ROOT / "docs").is_dir(), seen)

    def test_interleaving_count_matches_results_json(self) -> None:
        results = json.loads((PROJECT_ROOT / "results.json").read_text(encoding="utf-8"))
        rows = [*results["guarantees"].values()]
        rows += [row for cases in results["restores"].values() for row in cases.values()]
        schedules = sum(row["split"]["schedules"] for row in rows)
        page = (PROJECT_ROOT / "docs" / "reference" / "experiment.md").read_text(encoding="utf-8")
        self.assertIn(f"about {schedules / 1e9:.1f} billion interleavings", page)
