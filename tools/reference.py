"""Generate the API reference from docstrings, and the command-line reference from --help.

Run `python3 -m tools.reference` in the repository. It requires the package griffe.
"""

import argparse
import os
import subprocess
import sys
from collections.abc import Iterator

import griffe

from experiment.report.markdown import PROJECT, code_block, update_blocks
from leasekit.__main__ import SUBCOMMANDS
from tools.command_help import render_subcommands
from tools.docstrings import IncompleteDocumentation, read_entries, read_sections, resolve
from tools.entries import Entry, render_entry, render_sections
from tools.repeats import Repeats

PAGES = {
    "leases.md": ["leases"],
    "leasekit.md": ["leasekit"],
    "tasks.md": ["leasekit.tasks"],
    "coroutines.md": ["leasekit.coroutines"],
    "sql.md": ["leasekit.sql", "leasekit.sql.coroutines"],
    "django.md": ["leasekit.django", "leasekit.django.testing", "leasekit.django.backend"],
    "dashboard.md": ["leasekit.dashboard"],
    "agents.md": ["leasekit.agents"],
    "langgraph.md": ["leasekit.langgraph"],
    "testing.md": ["leasekit.testing"],
    "stores.md": ["leasekit.postgres", "leasekit.etcd", "leasekit.mixed"],
}
# Documented although not in `__all__`: helpers for store authors, and exceptions that cannot be
# imported without psycopg.
EXTRA_NAMES = {
    "leases": [
        "check_int",
        "check_lease",
        "check_name",
        "check_seconds",
        "check_text",
        "deadline_after",
        "next_epoch",
        "outcome_of",
        "to_seconds",
    ],
    "leasekit": ["Refused", "Unanswered"],
}
# The entries on the left link to those on the right for what they have in common.
ORIGINALS = {
    "leases.FencedSink": "leases.LeaseTable",
    "leases.Leases": "leases.LeaseTable",
    "leases.Sink": "leases.FencedSink",
    "leasekit.add_many": "leasekit.add",
    "leasekit.coroutines": "leasekit",
    "leasekit.sql.add": "leasekit.add",
    "leasekit.sql.coroutines": "leasekit.sql",
    "leasekit.agents.async_http_client": "leasekit.agents.http_client",
    "leasekit.agents.tool": "leasekit.Held.tool",
    "leasekit.postgres.FencedSink": "leases.FencedSink",
    "leasekit.postgres.LeaseTable": "leases.LeaseTable",
    "leasekit.etcd.FencedSink": "leases.FencedSink",
    "leasekit.etcd.LeaseTable": "leases.LeaseTable",
}
# The entries of these modules list only how they differ from their originals.
VARIANTS = (
    "leasekit.coroutines.",
    "leasekit.sql.coroutines.",
    "leasekit.postgres.",
    "leasekit.etcd.",
)
INDEX_GROUPS = "Functions", "Types", "Exceptions", "Constants"


class Contents:
    """The entries of all pages, and where each one is."""

    def __init__(self) -> None:
        self.entries: dict[str, Entry] = {}  # by public path
        self.links: dict[str, str] = {}  # PAGE#ANCHOR, by public path
        self._public_paths: dict[str, str] = {}  # by the path of the definition

    def add_module(self, module: griffe.Module, page: str) -> list[str | Entry]:
        """Return a module's Markdown blocks and entries. A re-exported name gets no new entry."""
        # The server stores share a page, and document only how they differ from `leases`.
        is_store = page == "stores.md"
        has_heading = is_store or module.path != PAGES[page][0]
        prefix, level = (f"{module.name}.", 3) if has_heading else ("", 2)
        names = [*map(str, module.exports or ()), *EXTRA_NAMES.get(module.path, ())]
        index: dict[str, list[str]] = {group: [] for group in INDEX_GROUPS}
        entries: list[Entry] = []
        for item in sorted((resolve(module[name]) for name in names), key=reading_order):
            path = self._public_paths.setdefault(item.path, f"{module.path}.{item.name}")
            if path not in self.entries:
                title, documented = prefix + item.name, self._public_paths
                for entry in read_entries(
                    item, path, title, level, strict=not is_store, documented=documented
                ):
                    self._add(entry, page)
                    entries.append(entry)
            link = self.links[path].removeprefix(page)
            index[index_group(item)].append(f"[`{item.name}`]({link})")
        return [
            *([f"## Module `{module.path}`"] if has_heading else []),
            *render_sections(read_sections(module)),
            *(f"**{group}:** {', '.join(links)}" for group, links in index.items() if links),
            *entries,
        ]

    def _add(self, entry: Entry, page: str) -> None:
        link = f"{page}#{entry.title.lower().replace('.', '')}"
        if link in self.links.values():  # such as `status` and `Status`
            link += "-1"
        self.entries[entry.path], self.links[entry.path] = entry, link


def api_pages() -> Iterator[tuple[str, str]]:
    """Yield each API page's file name and text."""
    loader = griffe.GriffeLoader(search_paths=[PROJECT], allow_inspection=False)
    for package in "leases", "leasekit":
        loader.load(package)
    contents = Contents()
    pages: dict[str, list[str | Entry]] = {page: [] for page in PAGES}
    for page, names in PAGES.items():
        for name in names:
            pages[page] += contents.add_module(loader.modules_collection[name], page)
    repeats = Repeats(contents.entries, contents.links, ORIGINALS)
    for page, parts in pages.items():
        blocks: list[str] = []
        for part in parts:
            if isinstance(part, str):
                blocks.append(part)
            elif not part.path.startswith(VARIANTS):
                blocks += render_entry(repeats.shorten(part))
            elif differences := repeats.list_differences(part):
                blocks += render_entry(differences)
        yield page, "\n\n".join(blocks)


def index_group(item: griffe.Object) -> str:
    """Return the line of its module's index that lists a name."""
    if isinstance(item, griffe.Class):
        bases = [str(base) for each in (item, *item.mro()) for base in each.bases]
        if any(base.endswith(("Error", "Exception")) for base in bases):
            return "Exceptions"
    # The spelling decides, because an assignment can define a function or a type too.
    return "Functions" if item.name.islower() else "Constants" if item.name.isupper() else "Types"


def reading_order(item: griffe.Object) -> tuple[bool, bool, bool, int, str]:
    """Put functions first and exceptions last, but in `leases` classes first and helpers last."""
    if item.module.path == "leases":
        return True, item.name in EXTRA_NAMES["leases"], item.is_function, item.lineno or 0, ""
    is_error = isinstance(item, griffe.Class) and "LeasesError" in [c.name for c in item.mro()]
    return False, is_error, item.is_class, 0, item.name


def command_help() -> str:
    """Return the help of the command and of each subcommand, as Markdown."""
    helps = {subcommand: read_help(subcommand) for subcommand in SUBCOMMANDS}
    return "\n\n".join([code_block(read_help()), *render_subcommands(helps)])


def read_help(*subcommand: str) -> str:
    """Run `leases --help` and return its output."""
    return subprocess.check_output(
        [sys.executable, "-m", "leasekit", *subcommand, "--help"],
        cwd=PROJECT,
        env={**os.environ, "NO_COLOR": "1"},
        text=True,
    )


def main() -> int:
    """Update or check the reference pages, and return the exit status."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if a page is out of date")
    check = parser.parse_args().check
    try:
        blocks = {f"docs/reference/{page}": {"api": text} for page, text in api_pages()}
    except IncompleteDocumentation as error:
        print(f"incomplete documentation: {error}", file=sys.stderr)
        return 1
    blocks["docs/reference/cli.md"] = {"help": command_help()}
    changed = update_blocks(blocks, write=not check)
    for block in changed:
        print(f"{block} is out of date; run python3 -m tools.reference" if check else block)
    return 1 if check and changed else 0


if __name__ == "__main__":
    sys.exit(main())
