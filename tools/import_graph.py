"""Find the imports between a package's modules, and draw them."""

import ast
from graphlib import TopologicalSorter
from pathlib import Path

PROJECT_ROOT = Path(__file__).resolve().parent.parent

Graph = dict[str, set[str]]  # the modules that each module imports


def imported_names(path: Path) -> set[str]:
    """Return the full name of everything that a file imports, even in a function or for typing."""
    names = set()
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            names |= {f"{node.module}.{alias.name}" for alias in node.names}
    return names


def import_graph(package: str) -> Graph:
    """Return the imports within a top-level package."""
    paths = {}
    for path in (PROJECT_ROOT / package).rglob("*.py"):
        module = ".".join(path.relative_to(PROJECT_ROOT).with_suffix("").parts)
        paths[module.removesuffix(".__init__")] = path

    def module_of(name: str) -> str:
        return name if name in paths else name.rpartition(".")[0]

    return {
        module: set(map(module_of, imported_names(path))) & paths.keys()
        for module, path in paths.items()
    }


def import_diagram(package: str) -> str:
    """Return a Mermaid diagram of a package's imports, without those that a longer path implies."""
    graph = import_graph(package)
    reachable: Graph = {}
    arrows = []
    for module in TopologicalSorter(graph).static_order():
        indirect = {name for dependency in graph[module] for name in reachable[dependency]}
        reachable[module] = graph[module] | indirect
        arrows += [f"    {module} --> {dependency}" for dependency in graph[module] - indirect]
    diagram = "\n".join(["```mermaid", "graph TD", *sorted(arrows), "```"])
    return diagram.replace(f"{package}.", "")
