"""Put leases.py into the wheel twice: as the module, and as the stubs that tell its types.

A package says by `py.typed` that it is typed; a single module can't, and needs a package of stubs
beside it (PEP 561). pyproject.toml alone can't give one file two places in a wheel.
"""

import shutil
import tempfile
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class StubsHook(BuildHookInterface[Any]):
    """What hatchling calls around the making of a wheel."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Name a copy of the module, which an editable install would not keep up to date."""
        self.folder = tempfile.TemporaryDirectory()
        if version != "editable":
            copy = shutil.copy(Path(self.root, "leases.py"), self.folder.name)
            build_data["force_include"][copy] = "leases-stubs/__init__.pyi"

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the copy."""
        self.folder.cleanup()
