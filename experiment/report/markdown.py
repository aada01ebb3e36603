"""Update or check the generated blocks between `begin` and `end` comments in Markdown files."""

from __future__ import annotations

from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]


def put(blocks: dict[str, dict[str, str]], write: bool = True) -> list[str]:
    """Name each block that doesn't stand in its file as it is made, and write it there.

    They are given by file and by name. Raises ValueError where a file has no place for one.
    """
    differ = []
    for file, made in blocks.items():
        path = PROJECT / file
        text = path.read_text(encoding="utf-8")
        for name, block in made.items():
            begin, end = f"<!-- begin {name} -->", f"<!-- end {name} -->"
            if text.count(begin) != 1 or text.count(end) != 1:
                raise ValueError(f"{file} must contain {begin} and {end} exactly once")
            head, rest = text.split(begin)
            before, tail = rest.split(end)
            if before != f"\n{block}\n":
                differ.append(f"{file}: {name}")
                text = f"{head}{begin}\n{block}\n{end}{tail}"
        if write:
            path.write_text(text, encoding="utf-8")
    return differ
