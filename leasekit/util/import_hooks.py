"""Adapt to an optional package as soon as the program imports it, without importing it.

With `lazy import`, that can happen in the middle of a job, which then uses the package at once.
"""

import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from importlib import import_module
from importlib.machinery import ModuleSpec
from types import ModuleType
from typing import Any


class ImportHooks:
    """Calls each function once, with the module of that name. Any thread can use it.

    A function must import nothing, because it runs while its module's import lock is held.
    """

    def __init__(self, hooks: Mapping[str, Callable[[ModuleType], None]]) -> None:
        self._pending = dict(hooks)
        self._searching: set[str] = set()  # Python calls a finder with its import lock held
        self._is_installed = False
        self._lock = threading.RLock()

    def activate(self) -> None:
        """Watch the later imports, and call the hooks of the modules that are imported by now."""
        if not self._is_installed:
            with self._lock:
                if not self._is_installed:
                    sys.meta_path.insert(0, self)
                    self._is_installed = True
        for name in self._pending:
            if name in sys.modules and sys.modules[name] is not None:
                self._run_hook(name, import_module(name))  # which waits for another thread's import

    def _run_hook(self, name: str, module: ModuleType) -> None:
        with self._lock:
            if hook := self._pending.get(name):
                hook(module)
                # Only now, so that `activate` waits for the hook. It can be iterating.
                self._pending = {key: each for key, each in self._pending.items() if key != name}

    def find_spec(
        self, name: str, path: Sequence[str] | None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Let the other finders find a watched module, and wrap its loader."""
        if name not in self._pending or name in self._searching:
            return None
        self._searching.add(name)
        try:
            finders = (each for each in sys.meta_path.copy() if hasattr(each, "find_spec"))
            spec = next(
                filter(None, (each.find_spec(name, path, target) for each in finders)), None
            )
        finally:
            self._searching.discard(name)
        if spec and hasattr(spec.loader, "exec_module"):
            loader: Any = _Loader(spec, self._run_hook)
            spec.loader = loader
        return spec


class _Loader:
    """Stands in for a module's loader until the module is executed."""

    def __init__(self, spec: ModuleSpec, on_import: Callable[[str, ModuleType], None]) -> None:
        self._spec, self._on_import = spec, on_import
        self._loader: Any = spec.loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._spec.loader = module.__loader__ = self._loader
        self._loader.exec_module(module)
        self._on_import(self._spec.name, module)
