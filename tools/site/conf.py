"""The Sphinx configuration with which `.ci/site` builds the manual as a site."""

import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from docutils import nodes
from sphinx.addnodes import download_reference
from sphinx.application import Sphinx
from sphinx.highlighting import PygmentsBridge
from sphinx.util.docutils import SphinxDirective

ROOT = Path(__file__).parents[2]
PRINT_VERSION = sys.executable, "-B", "-c", "import leases; print(leases.__version__)"
DEMO = "docs/schedules.html"
RENDER_DIAGRAM = "npx", "--yes", "mermaid@13.0.0", "render", "--format", "svg"
PAGE_DIRECTORIES = "benchmarks", "docs", "examples", "experiment", "tests", "tools"

project = "leases"
release = subprocess.check_output(PRINT_VERSION, cwd=ROOT, text=True).strip()
html_title = f"{project} {release}"
extensions = ["myst_parser", "sphinx_external_toc", "sphinx_copybutton"]
include_patterns = ["README.md", *(f"{directory}/**.md" for directory in PAGE_DIRECTORIES)]
external_toc_path = "tools/site/contents.yml"
myst_heading_anchors = 6
myst_fence_as_directive = ["mermaid"]
smartquotes = False  # they would turn the two hyphens of an option into a dash
copybutton_exclude = ".gp, .go"  # the prompts and the output of a session

html_theme = "furo"
html_static_path = ["static"]
html_css_files = ["site.css"]
html_search_scorer = "tools/site/scorer.js"
html_extra_path = [f"../../{DEMO}"]
html_copy_source = html_show_copyright = html_use_index = False


class Diagram(SphinxDirective):
    """Render a Mermaid diagram during the build, so that readers need no script for it."""

    has_content = True

    def run(self) -> list[nodes.Node]:
        """Return the diagram as inline SVG."""
        source = "\n".join(self.content)
        svg = subprocess.check_output(RENDER_DIAGRAM, input=source, encoding="utf-8")
        return [nodes.raw("", f'<div class="diagram">{svg}</div>', format="html")]


def page_of(file: str) -> str:
    """Return the name of the page that shows a file of the repository."""
    if file == DEMO:
        return Path(DEMO).stem
    return f"source/{file.removeprefix('.')}"  # GitHub Pages omits hidden directories


def link_to_pages(app: Sphinx, document: nodes.document, name: str) -> None:
    """Replace each link to a file, which MyST makes a download, with a link to its page."""
    for link in list(document.findall(download_reference)):
        file, _ = app.env.relfn2path(link["reftarget"], name)
        address = app.builder.get_relative_uri(name, page_of(file))
        link.replace_self(nodes.reference("", "", *link.children, refuri=address))


def source_pages(app: Sphinx) -> Iterator[tuple[str, dict[str, str], str]]:
    """Yield a page with the text of each linked file, in place of its download."""
    for file in map(Path, app.env.dlfiles):
        if file.as_posix() != DEMO:
            text = (app.srcdir / file).read_text("utf-8")
            language = "python" if file.suffix == ".py" else "text"
            body = f"<h1>{file}</h1>{PygmentsBridge().highlight_block(text, language)}"
            yield page_of(file.as_posix()), {"title": file.name, "body": body}, "page.html"
    app.env.dlfiles.clear()


def copy_home_page(app: Sphinx, error: Exception | None) -> None:
    """Serve the README at `index.html` too."""
    if error is None:
        shutil.copy(app.outdir / "README.html", app.outdir / "index.html")


def setup(app: Sphinx) -> None:
    """Register the extensions above."""
    app.add_directive("mermaid", Diagram)
    app.connect("doctree-resolved", link_to_pages)
    app.connect("html-collect-pages", source_pages)
    app.connect("build-finished", copy_home_page)
