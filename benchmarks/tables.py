"""Format the results of bench_leases.py for README.md and benchmarks/README.md.

Each block of Markdown goes between a pair of `<!-- begin NAME -->` and `<!-- end NAME -->` markers.
The blocks depend only on a run's JSON, so they can be regenerated and checked without measuring.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final

Found = dict[str, Any]

OURS, THEIRS = "leases.py", "busy handler"
LEFT_OUT: Final = "skipped"  # a missing package, or too little disk space
TIMES: Final = "\N{MULTIPLICATION SIGN}"
# Display names for the keys and values of measured.json.
WORKLOADS: Final = {"own resources": "one per process", "one resource": "one shared"}
STRATEGIES: Final = {OURS: "leases.py", THEIRS: "SQLite busy handler"}
DURABILITY: Final = {"kept": "durable", "may be lost": "may be lost", "not stored": "lost"}


def blocks(found: Found) -> dict[str, dict[str, str]]:
    """Make each block, by the file that it stands in and by its name."""
    return {
        path: {name: make(found) for name, make in makers.items()}
        for path, makers in MAKERS.items()
    }


def told_value(value: object) -> str:
    """Show a number with three digits, and quartiles as a range."""
    if isinstance(value, float):
        return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
    if isinstance(value, list):
        return "[" + " to ".join(told_value(each) for each in value) + "]"
    return str(value)


# README.md


def speed(found: Found) -> str:
    """Summarize the overhead, throughput and scaling of claims on a real disk."""
    smallest, largest = found["sizes"]
    disk = found["disks"]["disk"]
    overhead = disk["calls"]["claim"]["ratio"]
    rate = disk["contention"][f"own resources, {OURS}"]["cycles a second"]
    bullets = [
        f"- A claim takes {overhead:.1f} times as long as the equivalent hand-written SQL.",
        f"- Eight processes on {found['machine']['cores']} cores claim and release about "
        f"{float(f'{rate:.2g}'):,.0f} leases per second in total, "
        "each process using a different name.",
    ]
    if scaling := disk["growth"].get(f"a few bytes, claim at {largest}"):
        bullets.append(
            f"- A claim takes {scaling['ratio']:.2f} times as long in a table of "
            f"{largest:,} leases as in a table of {smallest:,}."
        )
    return "\n".join(bullets)


# benchmarks/README.md


def table(found: Found, titles: list[str], rows: Iterable[list[str]]) -> str:
    """Write a table whose last columns are the disks."""
    return markdown([[*titles, *(name[0].upper() + name[1:] for name in found["disks"])], *rows])


def markdown(rows: list[list[str]]) -> str:
    """Write rows as a table; the first is its head."""
    head, *body = rows
    return "\n".join("| " + " | ".join(row) + " |" for row in (head, ["---"] * len(head), *body))


def parts(found: Found, kind: str) -> list[Found]:
    """Pick what was measured of one kind, a part for each disk."""
    return [disk[kind] for disk in found["disks"].values()]


def median(part: Found, name: str) -> str:
    """Show the median of one thing's ratios."""
    found = part.get(name)
    return told_value(found["ratio"]) + TIMES if isinstance(found, dict) else LEFT_OUT


def machine(found: Found) -> str:
    """Say what the figures were seen on."""
    about = found["machine"]
    rows = [
        [title, *(told_value(part[key]) + unit for part in parts(found, "about"))]
        for title, key, unit in (
            ("File system", "file system", ""),
            ("Time per `fsync`", "fsync, microseconds", " µs"),
        )
    ]
    return (
        f"The run used Python {about['python']} and SQLite {about['sqlite']} on {about['system']} "
        f"with {about['cores']} cores, and took {about['minutes']} minutes.\n\n"
        f"{table(found, ['Storage'], rows)}"
    )


def calls(found: Found) -> str:
    """Compare each call with its floor."""
    disks = parts(found, "calls")
    rows = [[name, *(median(part, name) for part in disks)] for name in disks[0]]
    return table(found, ["Call"], rows)


def peers(found: Found) -> str:
    """Compare each peer that was installed with the library."""
    disks = parts(found, "peers")
    rows = [
        [name, DURABILITY[peer["after a power cut"]], *(median(part, name) for part in disks)]
        for name, peer in disks[0].items()
        if isinstance(peer, dict)
    ]
    return table(found, ["Lock", "Lock state after a power failure"], rows)


def contention(found: Found) -> str:
    """Tabulate throughput and worst latency for both waiting strategies."""
    disks = parts(found, "contention")
    rows = [
        [
            workload,
            metric,
            strategy,
            *(told_value(part[f"{case}, {waiting}"][key]) + unit for part in disks),
        ]
        for case, workload in WORKLOADS.items()
        for metric, key, unit in (
            ("cycles (higher is better)", "cycles a second", "/s"),
            ("leases granted (higher is better)", "granted a second", "/s"),
            ("slowest call (lower is better)", "worst ms", " ms"),
        )
        for waiting, strategy in STRATEGIES.items()
    ]
    return table(found, ["Resources", "Metric", "Waiting strategy"], rows)


def fairness(found: Found) -> str:
    """Tabulate the ratio of the highest cycle count per process to the lowest."""
    disks, key = parts(found, "contention"), "most over fewest cycles"
    rows = [
        [
            workload,
            strategy,
            *(told_value(part[f"{case}, {waiting}"][key]) + TIMES for part in disks),
        ]
        for case, workload in WORKLOADS.items()
        for waiting, strategy in STRATEGIES.items()
    ]
    return table(found, ["Resources", "Waiting strategy"], rows)


def heartbeat(found: Found) -> str:
    """Tabulate the number of late renewals."""
    disks = parts(found, "contention")
    rows = [
        [strategy, *(f"{part[f'heartbeat, {waiting}']['late']} late" for part in disks)]
        for waiting, strategy in STRATEGIES.items()
    ]
    return table(found, ["Waiting strategy"], rows)


def growth(found: Found) -> str:
    """Compare the largest size with the smallest."""
    smallest, largest = found["sizes"]
    disks = parts(found, "growth")
    rows = [
        [name, kind, *(median(part, f"{kind}, {name} at {largest}") for part in disks)]
        for kind in ("a few bytes", "3 KB")
        for name in ("claim", "renew", "write")
    ]
    return (
        f"Each value is the time of a call with {largest:,} resources divided by its time with "
        f"{smallest:,}.\n\n{table(found, ['Call', 'Size of sink values'], rows)}"
    )


def startup(found: Found) -> str:
    """Say what an import costs, which depends on no disk."""
    name = "import leases, relative to import sqlite3"
    cost = told_value(found["startup"][name]["ratio"])
    return (
        f"A process that only runs `import leases` takes {cost} times as long as one that "
        "only runs `import sqlite3`."
    )


def size(found: Found) -> str:
    """Say what a row takes, which depends on no disk."""
    weights = found["bytes a row"].items()
    rows = [[*title.split(", "), f"{told_value(weight)} bytes"] for title, weight in weights]
    return markdown([["Table", "Value size", "Overhead per row"], *rows])


MAKERS: Final[dict[str, dict[str, Callable[[Found], str]]]] = {
    "README.md": {"speed": speed},
    "benchmarks/README.md": {
        "machine": machine,
        "calls": calls,
        "peers": peers,
        "contention": contention,
        "fairness": fairness,
        "heartbeat": heartbeat,
        "growth": growth,
        "import": startup,
        "size": size,
    },
}
