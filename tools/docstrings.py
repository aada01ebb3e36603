"""Read the entries of the reference from Google-style docstrings, and reject incomplete ones."""

import re
from collections.abc import Container, Iterator

import griffe

from leasekit.coroutines import DEFAULT_CONCURRENCY
from leasekit.records.schema import DEFAULT_QUEUE
from tools.entries import Entry, Row, Section

MAX_SIGNATURE_WIDTH = 88
# The docstring of the module `leases` describes these once, for all its functions.
COMMON_ARGUMENTS = {"epoch", "lease", "leases", "now", "owner", "resource", "sink", "ttl"}
# Internal names that appear in public signatures, and what they mean to a caller.
PUBLIC_SPELLINGS = {
    "DatabaseArgument": "str | os.PathLike[str] | Database | None",
    "DatabaseSource": "str | os.PathLike[str] | Database | Callable | None",
    "AsyncHandler": "Callable[[Held], Awaitable[object]]",
    "AsyncHook": "Callable[[Held], AbstractContextManager | AbstractAsyncContextManager]",
    "Handler": "Callable[[Held], object]",
    "Hook": "Callable[[Held], AbstractContextManager]",
    "DEFAULT_CONCURRENCY": repr(DEFAULT_CONCURRENCY),
    "DEFAULT_QUEUE": repr(DEFAULT_QUEUE),
    "DEFAULT_TIMEOUT_SECONDS": "5.0",
    "_OMITTED": "...",
    "_Block": "AbstractContextManager[psycopg.Connection]",
    "_Duration": "timedelta",
    "_Row": "LeaseRow | SinkRow",
    "RowT": "LeaseRow | SinkRow",
    "HoldContextManager": "AbstractContextManager[Held]",
    "EditContextManager": "AbstractContextManager[HeldCopy]",
}


class IncompleteDocumentation(Exception):
    """A public object's docstring is missing or does not match its signature."""


def resolve(member: griffe.Object | griffe.Alias) -> griffe.Object:
    """Return the definition of a name that may be imported or inherited."""
    return member.final_target if isinstance(member, griffe.Alias) else member


def read_entries(
    item: griffe.Object,
    path: str,
    title: str,
    level: int,
    *,
    strict: bool = True,
    documented: Container[str] = (),
) -> Iterator[Entry]:
    """Yield the entry of a function or an attribute, or those of a class and its methods.

    With `strict`, every parameter and return value must be documented, unless one line describes
    the whole function. In `leases`, prose can do that. `documented` has the paths of the classes
    that have entries of their own, whose methods a subclass does not repeat.
    """
    is_method = item.parent is not None and item.parent.is_class
    yield Entry(path, title, level, _declaration(item), list(read_sections(item)), is_method)
    if strict:
        _check_complete(item)
    if isinstance(item, griffe.Class):
        strict = strict and "Protocol" not in map(str, item.bases)
        inherited = [
            name
            for name, alias in item.inherited_members.items()
            if alias.final_target.path.removesuffix(f".{name}") not in documented
        ]
        for name in [*item.members, *inherited]:
            member = resolve(item.all_members[name])
            if not name.startswith("_") and (member.is_function or "property" in member.labels):
                yield from read_entries(
                    member, f"{path}.{name}", f"{title}.{name}", level + 1, strict=strict
                )


def read_sections(item: griffe.Object) -> Iterator[Section]:
    """Yield the sections of an object's docstring."""
    for section in _sections(item):
        match section:
            case griffe.DocstringSectionText():
                yield Section("Text", [Row("", text) for text in section.value.split("\n\n")])
            case griffe.DocstringSectionParameters():
                yield Section("Argument", [_row(row.name, row) for row in section.value])
            case griffe.DocstringSectionAttributes():
                yield Section("Attribute", [_row(row.name, row) for row in section.value])
            case griffe.DocstringSectionRaises():
                yield Section("Raises", [_row(row.annotation, row) for row in section.value])
            case griffe.DocstringSectionReturns():
                yield Section("Returns", [Row("", section.value[0].description)])
            case griffe.DocstringSectionYields():
                yield Section("Yields", [Row("", section.value[0].description)])
            case _:
                raise IncompleteDocumentation(f"{item.path}: unsupported {section.kind.value}")


def _sections(item: griffe.Object) -> list[griffe.DocstringSection]:
    if item.docstring is None:
        raise IncompleteDocumentation(f"{item.path} has no docstring")
    return griffe.parse_google(item.docstring, returns_multiple_items=False, warnings=False)


def _row(name: object, element: griffe.DocstringElement) -> Row:
    return Row(str(name), " ".join(element.description.split()))


def _parameters(item: griffe.Function | griffe.Class) -> list[griffe.Parameter]:
    return [parameter for parameter in item.parameters if parameter.name != "self"]


def _check_complete(item: griffe.Object) -> None:
    if not isinstance(item, (griffe.Function, griffe.Class)):
        return
    if item.is_function and item.docstring and len(item.docstring.lines) == 1:
        return
    sections = {section.kind.value: section.value for section in _sections(item)}
    arguments = {row.name.lstrip("*") for row in sections.get("parameters", ())}
    attributes = {row.name for row in sections.get("attributes", ())}
    actual = {parameter.name for parameter in _parameters(item)}
    if unknown := arguments - actual:
        raise IncompleteDocumentation(f"{item.path} has no parameter {min(unknown)!r}")
    bases = [str(base) for base in getattr(item, "bases", ())]
    if "NamedTuple" in bases:
        actual |= item.attributes.keys()
    allows_prose = item.module.path == "leases" and "NamedTuple" not in bases
    if allows_prose and item.docstring:
        arguments |= COMMON_ARGUMENTS | set(re.findall(r"`(\w+)`", item.docstring.value))
    if missing := actual - arguments - attributes:
        raise IncompleteDocumentation(f"{item.path} does not document {min(missing)!r}")
    returns_value = isinstance(item, griffe.Function) and str(item.returns) != "None"
    if returns_value and not (allows_prose or sections.keys() & {"returns", "yields"}):
        raise IncompleteDocumentation(f"{item.path} does not document its return value")


def _declaration(item: griffe.Object) -> str:
    if signature := _signature(item):
        return f"```python\n{signature}\n```"
    bases = [f"`{base}`" for base in getattr(item, "bases", ()) if not str(base).startswith("_")]
    return f"Subclass of {' and '.join(bases)}." if bases else ""


def _signature(item: griffe.Object) -> str:
    if isinstance(item, griffe.Function):
        prefix = "async " if "async" in item.labels else ""
        returns = _public_spelling(item.returns)
        if any(str(each.value) in ("contextmanager", "scoped") for each in item.decorators):
            returns = returns.replace("Iterator", "AbstractContextManager", 1)
        return _call(prefix + item.name, _parameters(item), f" -> {returns}")
    if not isinstance(item, griffe.Class):
        return ""
    if any(isinstance(section, griffe.DocstringSectionParameters) for section in _sections(item)):
        return _call(item.name, _parameters(item))
    return ""


def _call(name: str, parameters: list[griffe.Parameter], suffix: str = "") -> str:
    parts: list[str] = []
    for parameter in parameters:
        text = f"{parameter.name}: {_public_spelling(parameter.annotation)}"
        if parameter.kind is griffe.ParameterKind.var_positional:
            text = f"*{text}"
        elif parameter.kind is griffe.ParameterKind.var_keyword:
            text = f"**{text}"
        elif parameter.default is not None:
            text += f" = {_public_spelling(parameter.default)}"
        has_star = any(part.startswith("*") for part in parts)
        if parameter.kind is griffe.ParameterKind.keyword_only and not has_star:
            parts.append("*")
        parts.append(text)
    line = f"{name}({', '.join(parts)}){suffix}"
    if len(line) <= MAX_SIGNATURE_WIDTH:
        return line
    return "\n".join([f"{name}(", *(f"    {part}," for part in parts), f"){suffix}"])


def _public_spelling(expression: object) -> str:
    text = str(expression)
    for internal, public in PUBLIC_SPELLINGS.items():
        text = re.sub(rf"\b{re.escape(internal)}(?!\w)", public, text)
    return text
