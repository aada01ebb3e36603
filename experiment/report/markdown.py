"""Update or check the generated blocks between `begin` and `end` comments in Markdown files."""

from pathlib import Path

PROJECT = Path(__file__).resolve().parents[2]


def code_block(output: str) -> str:
    """Wrap a program's output in a fenced Markdown block."""
    return "```text\n" + output.strip("\n") + "\n```"


def update_blocks(blocks: dict[str, dict[str, str]], write: bool = True) -> list[str]:
    """Return "FILE: NAME" for each outdated block, and update the files if `write` is true.

    `blocks` maps a file to its blocks by name. Raise ValueError if a marker is missing or repeated.
    """
    outdated = []
    for file, file_blocks in blocks.items():
        path = PROJECT / file
        text = path.read_text(encoding="utf-8")
        for name, block in file_blocks.items():
            begin = f"<!-- begin {name} -->"
            end = f"<!-- end {name} -->"
            if text.count(begin) != 1 or text.count(end) != 1:
                raise ValueError(f"{file} must contain {begin} and {end} exactly once")
            head, rest = text.split(begin)
            current, tail = rest.split(end)
            if current != f"\n{block}\n":
                outdated.append(f"{file}: {name}")
                text = f"{head}{begin}\n{block}\n{end}{tail}"
        if write:
            path.write_text(text, encoding="utf-8")
    return outdated
