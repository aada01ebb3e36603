"""Check the repository layout and the direction of imports."""

from __future__ import annotations

import ast
import sys
import unittest
from functools import cache
from pathlib import Path

from tests.support.core import HERE

ROOMS = {
    f"{path.parent.name}.{path.stem}".removeprefix("experiment."): path
    for path in sorted((HERE / "experiment").rglob("*.py"))
    if path.stem != "__init__" and path.parent.name != "web"
}
Graph = dict[str, set[str]]


@cache
def imported(path: Path) -> set[str]:
    """Name the modules that a file imports anywhere, for annotations too."""
    names = set()
    for node in ast.walk(ast.parse(path.read_text(encoding="utf-8"))):
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            names.add(node.module or "")
            names |= {f"{node.module}.{alias.name}" for alias in node.names}
    return names


def stands_on() -> Graph:
    """Give for each room those that it imports."""
    return {
        room: {other for other in ROOMS if f"experiment.{other}" in imported(path)}
        for room, path in ROOMS.items()
    }


def reaches(graph: Graph, room: str) -> set[str]:
    """Give all that a room stands on, however far below it."""
    found, waiting = set[str](), [room]
    while waiting:
        for other in graph[waiting.pop()] - found:
            found.add(other)
            waiting.append(other)
    return found


def reduced(graph: Graph) -> Graph:
    """Leave out each arrow that follows from the others."""
    return {
        room: {
            other
            for other in others
            if not any(other in reaches(graph, between) for between in others - {other})
        }
        for room, others in graph.items()
    }


def drawn() -> str:
    """Draw the rooms, each arrow from one to what it stands on."""
    lines = ["```mermaid", "graph TD"]
    graph = reduced(stands_on())
    for room, others in graph.items():
        lines += [f"    {room} --> {other}" for other in sorted(others)]
        lines += (
            [f"    {room}"] if not others | {one for one in graph if room in graph[one]} else []
        )
    return "\n".join([*lines, "```"])


class RoomsTest(unittest.TestCase):
    def test_no_room_stands_on_itself_by_any_way(self) -> None:
        graph = stands_on()
        self.assertEqual([room for room in graph if room in reaches(graph, room)], [])

    def test_a_circle_would_be_seen(self) -> None:
        circle = {"a": {"b"}, "b": {"c"}, "c": {"a"}}
        self.assertEqual(
            [room for room in circle if room in reaches(circle, room)], ["a", "b", "c"]
        )


class KitTest(unittest.TestCase):
    """The kit's rooms, each on a floor: a module imports from its own and from those below."""

    FLOORS = (("errors", "postgres", "etcd"), ("backends", "mixed"), ("lease", "files"), ("queue",))

    def floor(self, module: str) -> int:
        """Return a module's floor; what people import and type is at the top."""
        room = module.split(".")[1]
        found = [number for number, rooms in enumerate(self.FLOORS) if room in rooms]
        return found[0] if found else len(self.FLOORS)

    def test_each_imports_only_from_below(self) -> None:
        for path in (HERE / "leasekit").rglob("*.py"):
            module = ".".join(path.relative_to(HERE).with_suffix("").parts)
            for other in imported(path):
                if other.startswith("leasekit.") and path.name != "__init__.py":
                    self.assertLessEqual(self.floor(other), self.floor(module), (module, other))

    def test_no_module_stands_on_itself_by_any_way(self) -> None:
        graph: Graph = {}
        for path in (HERE / "leasekit").rglob("*.py"):
            module = ".".join(path.relative_to(HERE).with_suffix("").parts)
            graph[module.removesuffix(".__init__")] = imported(path)
        graph = {module: others & graph.keys() for module, others in graph.items()}
        self.assertEqual([module for module in graph if module in reaches(graph, module)], [])


class ShapeTest(unittest.TestCase):
    """Five files that need no folder, and the folders behind them."""

    def assert_stands_on(self, path: Path, *known: str) -> None:
        roots = {name.partition(".")[0] for name in imported(path)}
        self.assertLessEqual(roots, {*sys.stdlib_module_names, *known}, path.name)

    def test_the_files_at_the_top_stand_on_the_library_alone(self) -> None:
        self.assert_stands_on(HERE / "leases.py")
        for script in ("run_experiment", "test_leases"):  # which import themselves by name
            path = HERE / f"{script}.py"
            self.assert_stands_on(path, "leases", script)

    def test_the_folders_stand_on_the_files_at_the_top(self) -> None:
        for path in (HERE / "leasekit").rglob("*.py"):
            self.assert_stands_on(path, "leases", "leasekit", "psycopg")  # a store's driver
        for path in (HERE / "experiment").rglob("*.py"):
            self.assert_stands_on(path, "leases", "run_experiment", "experiment")

    def test_library_imports_neither_logging_nor_datetime(self):
        self.assertEqual(imported(HERE / "leases.py") & {"logging", "datetime"}, set())

    def test_runtime_checks_survive_python_optimization(self):
        packages = *HERE.glob("leasekit/**/*.py"), *HERE.glob("experiment/**/*.py")
        for path in HERE / "leases.py", HERE / "run_experiment.py", *packages:
            nodes = ast.walk(ast.parse(path.read_text(encoding="utf-8")))
            lines = [node.lineno for node in nodes if isinstance(node, ast.Assert)]
            self.assertEqual(lines, [], f"{path} uses assert")
