"""Generate the survey's pages, and its summary in the project's README, from recorded.json.

    python3 -m benchmarks.survey.report          # update the pages
    python3 -m benchmarks.survey.report --check  # exit with status 1 if they are out of date

The keys and values in that file are stable identifiers. This module translates them for display.
"""

import argparse
import json
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from benchmarks.survey.locks import CATALOGUE
from experiment.report.markdown import code_block, update_blocks
from run_experiment import format_table

Record = dict[str, Any]

RECORD_FILE: Final = Path(__file__).with_name("recorded.json")
NOT_PROMISED: Final = "no guarantee"
NOT_KEPT: Final = "**guarantee not met**"
GONE: Final = ("granted twice", "work lost", "granted twice, work lost")
# What lets the old worker through, or stands in the way for ever.
THROUGH: Final[dict[str, tuple[str, ...]]] = {
    "after a release": ("starts again",),
    "after an expiry": ("starts again",),
    "after a crash": ("starts again",),
    "after a restore": ("starts again",),
    "zombie": ("accepted",),
    "with its number": ("accepted",),
    "release": ("freed",),
    "extend": ("accepted",),
    "told": ("never",),
    "holder": ("never", "while it lives"),
    "finished": ("freed",),
    "server": ("freed",),
    "two at once": ("yes",),
    "file read": GONE,
    "forked, inherited": GONE,
    "forked, opened anew": GONE,
}
# The tests whose failures are shown as traces, and the headings of those traces.
DRAWN: Final = {
    "zombie": "Stale write",
    "release": "Stale release",
    "extend": "Stale renewal",
    "server": "Server crash",
    "file read": "File read",
    "forked, opened anew": "Fork",
}
DURABLE: Final = ", most durable"

# Display text for recorded values. LABELS_BY_TEST takes precedence; other values appear unchanged.
LABELS: Final = {
    "none": "n/a",
    "refused": "rejected",
    "waits": "no takeover",
    "rises": "increases",
    "starts again": "resets",
    "by itself": "notification",
    "if it asks": "polling",
    "at release": "on release",
    "at its write": "on write",
    "at once": "immediately",
    "after ttl": "after TTL",
    "while it lives": "before the kill",
    "work lost": "completion lost",
    "granted twice, work lost": "granted twice, completion lost",
}
FILE_LABELS: Final = {"kept": "safe", "refused": "raises"}
LABELS_BY_TEST: Final = {
    "number": {"given": "yes", "none": "no"},
    "release": {"kept": "no effect", "freed": "frees B's lock"},
    "extend": {"revived": "accepted"},
    "server": {"kept": "survives", "freed": "lost"},
    "finished": {"kept": "survives", "freed": "lost"},
    "two at once": {"never": "not seen", "yes": "seen"},
    "file read": FILE_LABELS,
    "forked, inherited": FILE_LABELS,
    "forked, opened anew": FILE_LABELS,
    "told how": {
        "no": "ownership check is false",
        "its on_lost callback": "`on_lost` callback",
        "its on_expired hook": "`on_expired` hook",
        "its listener: SUSPENDED": "listener receives `SUSPENDED`",
        "its on_compromise: owner-changed": "`on_compromise` reports `owner-changed`",
        "its on_compromise: evicted": "`on_compromise` reports `evicted`",
        "its handler is cancelled: LeaseLostError": "handler is cancelled with `LeaseLostError`",
    },
}
VARIANT_LABELS: Final = {
    "extend untaken": "without takeover",
    f"server{DURABLE}": "durable settings",
    f"after a crash{DURABLE}": "durable settings",
    "after a restore and recovery": "after recovery",
    "forked, opened anew: told": "after fork",
}
STEP_LABELS: Final = {
    "take": "acquire",
    "take lock": "acquire",
    "take work": "claim job",
    "finish work": "complete job",
    "extend": "renew",
    "is stopped": "(paused)",
    "wakes": "(continues)",
    "write new": "write 'new'",
    "write old": "write 'old'",
    "write new with its number to FencedSink": "write 'new' to FencedSink",
    "write old with its number to FencedSink": "write 'old' to FencedSink",
    "the server is killed and started": "(the server is killed and restarted)",
    "open it": "open database",
    "open it anew": "open new connection",
    "close it, open it": "close and reopen database",
    "read the file": "read database file directly",
    "open the file, close it": "open and close database",
    "yes": "ok",
    "yes, with a number": "ok, with token",
    "no": "rejected",
}


def read_record() -> Record:
    """Return the recorded results, by lock."""
    record: Record = json.loads(RECORD_FILE.read_text(encoding="utf-8"))
    return record


def label(test: str, value: str) -> str:
    """Return the display text for a recorded result."""
    return LABELS_BY_TEST.get(test, {}).get(value, LABELS.get(value, value))


def went_through(lock: Record) -> dict[str, list[list[str]]]:
    """Pick the schedules of a lock that are drawn: those that let the old worker through."""
    return {
        question: steps
        for question, steps in lock["lanes"].items()
        if question in DRAWN and lock["answers"].get(question) in THROUGH[question]
    }


def schedules(record: Record) -> dict[str, tuple[str, str]]:
    """Draw each schedule that went through once; give its question and heading by the drawing."""
    found: dict[str, tuple[str, str]] = {}
    for lock in record.values():
        for question, steps in went_through(lock).items():
            number = sum(question == other for other, _ in found.values()) + 1
            found.setdefault(drawn(steps), (question, f"{DRAWN[question]} {number}"))
    return found


def linked(record: Record) -> Record:
    """Add to each lock its module, and which schedule shows an answer.

    An SQLite file is lost by the same steps everywhere, so that only the control's are on record.
    """
    found = schedules(record)
    usual = dict(reversed(found.values()))
    return {
        name: {
            **lock,
            "module": CATALOGUE[name].partition(":")[0],
            "shown": usual
            | {question: found[drawn(steps)][1] for question, steps in went_through(lock).items()},
        }
        for name, lock in record.items()
    }


def cell(lock: Record, question: str, *more: str) -> str:
    """Format a test result, followed by those variants in `more` whose result differs."""
    parts: dict[str, str] = {}
    for key in (question, *more):
        if key not in lock["answers"]:
            continue
        value = lock["answers"][key]
        text = result = label(question, value)
        if value in THROUGH.get(question, ()):
            if heading := lock.get("shown", {}).get(question):
                text = f"[{text}](#{heading.lower().replace(' ', '-')})"
            text += f" ({NOT_KEPT if question in lock['promises'] else NOT_PROMISED})"
        parts.setdefault(result, text if key == question else f"{VARIANT_LABELS[key]}: {text}")
    return "; ".join(parts.values()) or "-"


def table(heads: dict[str, Callable[[Record], str]], record: Record) -> str:
    """Make a table with a row for each lock that was asked any of it."""
    rows = [["Lock", *heads], ["---"] * (len(heads) + 1)]
    for lock in record.values():
        cells = [make(lock) for make in heads.values()]
        if set(cells) != {"-"}:
            rows.append([lock["title"], *cells])
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


STALE_WORKERS: Final[dict[str, Callable[[Record], str]]] = {
    "Stale write": lambda lock: cell(lock, "zombie"),
    "With FencedSink": lambda lock: cell(lock, "with its number"),
    "Stale release": lambda lock: cell(lock, "release"),
    "Stale renewal": lambda lock: cell(lock, "extend", "extend untaken"),
    "Loss detection": lambda lock: cell(lock, "told"),
    "Lock after server crash": lambda lock: cell(lock, "server", f"server{DURABLE}"),
    "Overlap": lambda lock: cell(lock, "two at once"),
}
NUMBERS: Final[dict[str, Callable[[Record], str]]] = {
    "Token": lambda lock: cell(lock, "number"),
    "Token after release": lambda lock: cell(lock, "after a release"),
    "Token after expiry": lambda lock: cell(lock, "after an expiry"),
    "Token after server crash": lambda lock: cell(lock, "after a crash", f"after a crash{DURABLE}"),
    "Token after restore": lambda lock: cell(
        lock, "after a restore", "after a restore and recovery"
    ),
    "Freed after kill": lambda lock: cell(lock, "holder"),
    "Completion record": lambda lock: cell(lock, "finished"),
}
FILES: Final[dict[str, Callable[[Record], str]]] = {
    "File read": lambda lock: cell(lock, "file read"),
    "Fork, inherited connection": lambda lock: cell(lock, "forked, inherited"),
    "Fork, new connection": lambda lock: cell(lock, "forked, opened anew"),
    "Error reported": lambda lock: cell(lock, "file read: told", "forked, opened anew: told"),
}
PROMISES: Final[dict[str, Callable[[Record], str]]] = {
    "Version tested": lambda lock: f"[{lock['asked']}](locks/{lock['module']}.py)",
    "Documented guarantee": lambda lock: f"{lock['promise']} ([source]({lock['page']}))",
    "Loss detection": lambda lock: how_told(lock["answers"]),
}


def how_told(answers: dict[str, str]) -> str:
    """Describe how a stale worker detects that it has lost the lock."""
    if "told how" not in answers:
        return "-"
    detail = LABELS_BY_TEST["told how"].get(answers["told how"], f"`{answers['told how']}`")
    return f"{label('told', answers['told'])}: {detail}"


def drawn(steps: list[list[str]]) -> str:
    """Draw a schedule, a column for each worker; what happens to a server has a line of its own."""
    actors = sorted({actor for actor, _, _ in steps if actor})
    rows = [actors]
    for actor, does, said in steps:
        text = ": ".join(STEP_LABELS.get(part, part) for part in (does, said) if part)
        rows.append([text if each == actor else "" for each in actors] if actor else [text])
    lanes = iter(format_table([row for row in rows if len(row) == len(actors)]))
    return "\n".join(next(lanes) if len(row) == len(actors) else f" {row[0]}" for row in rows)


def third_party(record: Record) -> list[Record]:
    """Return the recorded configurations, excluding this project and the controls."""
    excluded = ("leases-", "broken-", "control-")
    return [lock for name, lock in record.items() if not name.startswith(excluded)]


def headline(record: Record) -> str:
    """Summarize the stale-write test for the project's README."""
    accepted = accepted_stale_write(record)
    guaranteed = sum("zombie" in lock["promises"] for lock in accepted)
    return (
        f"Of {len(third_party(record))} configurations of other locks and queues, {len(accepted)} "
        "let a paused worker overwrite its successor's data. "
        f"{guaranteed or 'None'} of them promised otherwise."
    )


def accepted_stale_write(record: Record) -> list[Record]:
    """Return the third-party configurations that accepted the stale write."""
    return [lock for lock in third_party(record) if lock["answers"]["zombie"] == "accepted"]


def summary(record: Record) -> str:
    """Summarize the stale-write test in one self-contained bullet."""
    locks = third_party(record)
    counts = Counter(lock["answers"]["zombie"] for lock in locks)
    guaranteed = sum("zombie" in lock["promises"] for lock in accepted_stale_write(record))
    assessment = "This is not a bug: their documentation does not promise to prevent it."
    if guaranteed:
        assessment = f"For {guaranteed} of them, this breaks a documented guarantee."
    return (
        f"- We tested {len(locks)} configurations of other lock and queue libraries by pausing "
        "the worker that held the lock:\n"
        f"  - {counts['accepted']} let that worker resume and overwrite its successor's data. "
        f"{assessment}\n"
        f"  - {counts['refused']} rejected the stale write, using a check in the library or "
        "its server.\n"
        f"  - {counts['waits']} never handed the lock over, so the second worker had to wait."
    )


def detailed_summary(record: Record) -> str:
    """Summarize the stale-write, stale-release and Redis crash tests."""
    locks = third_party(record)
    packages = {
        lock["asked"].split()[0] for lock in locks if lock["answers"].get("release") == "freed"
    }
    accepted = [lock["answers"] for lock in accepted_stale_write(record)]
    fenced = sum(results["with its number"] == "refused" for results in accepted)
    on_redis = [lock["answers"] for lock in locks if lock["server"].startswith("redis")]
    lost = sum(results["server"] == "freed" for results in on_redis)
    tokens = [results["after a crash"] for results in on_redis if "after a crash" in results]
    return (
        f"{summary(record)}\n"
        f"- Of the {len(accepted)} configurations that accepted the stale write, {fenced} provide "
        "a number that stopped it when the destination checked that number as a fencing token.\n"
        "- A stale worker's release freed the new holder's lock in at least one configuration of "
        f"each of these libraries: {', '.join(sorted(packages))}.\n"
        "- When Redis was killed and restarted with its default settings, the lock was lost in "
        f"{lost} of {len(on_redis)} Redis configurations. The fencing token reset in "
        f"{tokens.count('starts again')} of the {len(tokens)} that provide one."
    )


def blocks(record: Record) -> dict[str, dict[str, str]]:
    """Make each block, by the file that it stands in and by its name."""
    shown = linked(record)
    heads = {
        "stale-workers": STALE_WORKERS,
        "numbers": NUMBERS,
        "files": FILES,
        "promises": PROMISES,
    }
    made = {name: table(columns, shown) for name, columns in heads.items()}
    made["schedules"] = "\n\n".join(
        f"### {heading}\n\n{code_block(text)}"
        for text, (_, heading) in sorted(schedules(record).items(), key=lambda one: one[1][1])
    )
    return {
        "README.md": {"survey": headline(record)},
        "benchmarks/survey/README.md": {"summary": detailed_summary(record)},
        "benchmarks/survey/details.md": made,
    }


def main() -> int:
    """Run the command line."""
    parser = argparse.ArgumentParser(
        "python3 -m benchmarks.survey.report",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--check",
        action="store_true",
        help="write nothing; exit with status 1 if a page is out of date",
    )
    options = parser.parse_args()
    record = read_record()
    if list(record) != list(CATALOGUE):
        print(
            "benchmarks/survey/recorded.json does not list the same locks as CATALOGUE; "
            "run python3 -m benchmarks.survey --output benchmarks/survey/recorded.json"
        )
        return 1
    differ = update_blocks(blocks(record), write=not options.check)
    if options.check and differ:
        print(f"generated blocks are out of date ({', '.join(differ)}); run {parser.prog}")
    return int(options.check and bool(differ))


if __name__ == "__main__":
    sys.exit(main())
