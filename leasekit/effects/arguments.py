"""Derive a tool's step and the digests of its arguments, in the same way in every process.

The database stores both, so changing a formula would repeat the calls of unfinished jobs.
"""

from __future__ import annotations

import dataclasses
import hashlib
import json
import sys
from collections.abc import Collection, Mapping
from typing import Any, Final

from leasekit.effects.binding import Arguments
from leasekit.effects.store import MAX_STEP_BYTES

DIGEST_LENGTH: Final = 32  # hexadecimal digits
MAX_SHOWN_LENGTH: Final = 100  # of a value in the name of a step


def identify(
    tool: str, values: Mapping[str, object], once_per: Collection[str]
) -> tuple[str, Arguments]:
    """Return the step and the digests of a call. Raise TypeError if a value is not JSON."""
    texts = {name: _encode_argument(tool, name, value) for name, value in values.items()}
    shown = (f"{name}={_shorten(texts[name])}" for name in sorted(once_per))
    step = f"{tool}({', '.join(shown)})"
    if len(step.encode()) > MAX_STEP_BYTES:
        step = _shorten(step)
    return step, {name: _digest(text) for name, text in texts.items()}


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:DIGEST_LENGTH]


def _shorten(text: str) -> str:
    return text if len(text) <= MAX_SHOWN_LENGTH else f"{text[:MAX_SHOWN_LENGTH]}...{_digest(text)}"


def _encode_argument(tool: str, name: str, value: object) -> str:
    try:
        return _encode(_to_json(value, is_in_model=False))
    except (TypeError, ValueError, RecursionError) as error:
        raise TypeError(
            f"{tool} was not called, because its argument {name!r} is not JSON: {error}; "
            f"if it is a framework's context, pass ignore=[{name!r}] to held.tool"
        ) from None


def _encode(value: object) -> str:
    return json.dumps(value, separators=(",", ":"), sort_keys=True, allow_nan=False)


def _to_json(value: Any, *, is_in_model: bool) -> object:
    """Return plain data that is equal for equal values. `_encode` rejects what remains."""
    pydantic = sys.modules.get("pydantic.main")  # no model exists unless it is imported
    if pydantic and isinstance(value, pydantic.BaseModel):
        # Its JSON mode would list a set in an arbitrary order, and make all secrets equal.
        return _to_json(value.model_dump(), is_in_model=True)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        fields = {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
        return _to_json(fields, is_in_model=is_in_model or hasattr(value, "__pydantic_fields__"))
    if isinstance(value, dict):
        return {
            _to_json(key, is_in_model=is_in_model): _to_json(item, is_in_model=is_in_model)
            for key, item in value.items()
        }
    if isinstance(value, (list, tuple)):
        return [_to_json(item, is_in_model=is_in_model) for item in value]
    if isinstance(value, float):
        return int(value) if value.is_integer() else value  # a model writes either 5 or 5.0
    return _field_to_json(value) if is_in_model else value


def _field_to_json(value: Any) -> object:
    """Convert the other types that pydantic supports, such as dates and decimals."""
    if isinstance(value, (set, frozenset)):
        return sorted((_to_json(item, is_in_model=True) for item in value), key=_encode)
    if hasattr(value, "get_secret_value"):
        return _digest(repr(value.get_secret_value()))
    return sys.modules["pydantic_core"].to_jsonable_python(value)
