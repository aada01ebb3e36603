"""Print the exported names and signatures of a source tree as JSON: `python exports.py ROOT`."""

import inspect
import json
import re
import sys
from importlib import import_module
from pathlib import Path


def describe(value):
    """Return the name, kind and default of each parameter, or None without a signature."""
    try:
        parameters = inspect.signature(value).parameters.values()
    except (TypeError, ValueError):
        return None
    return [
        (each.name, each.kind.name, None if each.default is each.empty else repr(each.default))
        for each in parameters
    ]


def exporting_modules(root):
    for path in root / "leases.py", *root.glob("leasekit/**/*.py"):
        if re.search("(?m)^__all__", path.read_text("utf-8")):
            name = ".".join(path.relative_to(root).with_suffix("").parts)
            try:
                yield import_module(name.removesuffix(".__init__"))
            except ModuleNotFoundError as error:
                if error.name != "psycopg":
                    raise


def exports(root):
    for module in exporting_modules(root):
        assert Path(module.__file__).is_relative_to(root), module
        for name in module.__all__:
            value = getattr(module, name)
            yield f"{module.__name__}:{name}", describe(value)
            for member in dir(value) if isinstance(value, type) else ():
                if not member.startswith("_"):
                    yield f"{module.__name__}:{name}.{member}", describe(getattr(value, member))


if __name__ == "__main__":
    sys.path[0] = sys.argv[1]
    print(json.dumps(dict(exports(Path(sys.argv[1])))))
