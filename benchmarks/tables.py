"""Format the results of bench_leases.py for README.md and benchmarks/README.md.

Each block of Markdown goes between a pair of `<!-- begin NAME -->` and `<!-- end NAME -->` markers.
The blocks depend only on a run's JSON, so they can be regenerated and checked without measuring.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final

Results = dict[str, Any]  # the JSON results of a run, or a section of them

SKIPPED: Final = "skipped"  # a missing package
TIMES: Final = "\N{MULTIPLICATION SIGN}"
# Display names for the keys and values of measured.json.
WORKLOADS: Final = {"own resources": "one per process", "one resource": "one shared"}
STRATEGIES: Final = {"leases.py": "leases.py", "busy handler": "SQLite busy handler"}
DURABILITY: Final = {"kept": "durable", "may be lost": "may be lost", "not stored": "lost"}


def blocks(results: Results) -> dict[str, dict[str, str]]:
    """Return the Markdown blocks, keyed by file path and then by block name."""
    return {
        path: {name: render(results) for name, render in renderers.items()}
        for path, renderers in RENDERERS.items()
    }


def format_value(value: object) -> str:
    """Format a number with up to three significant digits below 100, and a list as a range."""
    if isinstance(value, float):
        return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
    if isinstance(value, list):
        return "[" + " to ".join(format_value(item) for item in value) + "]"
    return str(value)


# README.md


def render_speed(results: Results) -> str:
    """Summarize the overhead, throughput and scaling of claims on a real disk."""
    smallest, largest = results["sizes"]
    disk = results["disks"]["disk"]
    overhead = disk["calls"]["claim"]["ratio"]
    rate = disk["contention"]["own resources, leases.py"]["cycles a second"]
    scaling = disk["growth"]["claim"]["ratio"]
    rounded_rate = float(f"{rate:.2g}")
    bullets = [
        f"- A claim takes {overhead:.1f} times as long as the equivalent hand-written SQL.",
        f"- Eight processes on {results['machine']['cores']} cores claim and release about "
        f"{rounded_rate:,.0f} leases per second in total, "
        "each process using a different name.",
        f"- A claim takes {scaling:.2f} times as long in a table of "
        f"{largest:,} leases as in a table of {smallest:,}.",
    ]
    return "\n".join(bullets)


# benchmarks/README.md


def disk_table(results: Results, titles: list[str], rows: Iterable[list[str]]) -> str:
    """Format a table with the given columns, followed by one column per disk."""
    disk_titles = [name[0].upper() + name[1:] for name in results["disks"]]
    return markdown_table(titles + disk_titles, rows)


def markdown_table(header: list[str], rows: Iterable[list[str]]) -> str:
    """Format a Markdown table."""
    separator = ["---"] * len(header)
    return "\n".join("| " + " | ".join(row) + " |" for row in (header, separator, *rows))


def per_disk(results: Results, section: str) -> list[Results]:
    """Return one section of the results for each disk."""
    return [disk[section] for disk in results["disks"].values()]


def format_ratio(disk: Results, name: str) -> str:
    """Format the median ratio of a measurement, which may have been skipped."""
    result = disk.get(name)
    return format_value(result["ratio"]) + TIMES if isinstance(result, dict) else SKIPPED


def render_machine(results: Results) -> str:
    """Describe the machine and its storage."""
    about = results["machine"]
    rows = [
        [title, *(format_value(disk[key]) + unit for disk in per_disk(results, "about"))]
        for title, key, unit in (
            ("File system", "file system", ""),
            ("Time per `fsync`", "fsync, microseconds", " µs"),
        )
    ]
    return (
        f"The run used Python {about['python']} and SQLite {about['sqlite']} on {about['system']} "
        f"with {about['cores']} cores.\n\n"
        f"{disk_table(results, ['Storage'], rows)}"
    )


def render_calls(results: Results) -> str:
    """Tabulate the time of each call relative to hand-written SQL."""
    disks = per_disk(results, "calls")
    rows = [[name, *(format_ratio(disk, name) for disk in disks)] for name in disks[0]]
    return disk_table(results, ["Call"], rows)


def render_peers(results: Results) -> str:
    """Tabulate the time of each installed lock relative to leases.py."""
    disks = per_disk(results, "peers")
    rows = [
        [name, DURABILITY[peer["after a power cut"]], *(format_ratio(disk, name) for disk in disks)]
        for name, peer in disks[0].items()
        if isinstance(peer, dict)
    ]
    return disk_table(results, ["Lock", "Lock state after a power failure"], rows)


def render_contention(results: Results) -> str:
    """Tabulate throughput, worst latency and fairness on a real disk, and count late renewals."""
    runs = results["disks"]["disk"]["contention"]
    columns = {
        "Leases granted": ("granted a second", "/s"),
        "Slowest call": ("worst ms", " ms"),
        "Busiest process to least busy": ("most over fewest cycles", TIMES),
    }
    rows = []
    for workload_key, workload in WORKLOADS.items():
        for strategy_key, strategy in STRATEGIES.items():
            run = runs[f"{workload_key}, {strategy_key}"]
            cells = (format_value(run[key]) + unit for key, unit in columns.values())
            rows.append([workload, strategy, *cells])
    ours, theirs = (runs[f"heartbeat, {key}"]["late"] for key in STRATEGIES)
    return (
        f"{markdown_table(['Resources', 'Waiting strategy', *columns], rows)}\n\n"
        f"Late renewals: {ours} with `leases.py`, and {theirs} with the busy handler."
    )


def render_startup(results: Results) -> str:
    """Describe the import time, which is measured once for all disks."""
    name = "import leases, relative to import sqlite3"
    ratio = format_value(results["startup"][name]["ratio"])
    return (
        f"A process that only runs `import leases` takes {ratio} times as long as one that "
        "only runs `import sqlite3`."
    )


RENDERERS: Final[dict[str, dict[str, Callable[[Results], str]]]] = {
    "README.md": {"speed": render_speed},
    "benchmarks/README.md": {
        "machine": render_machine,
        "calls": render_calls,
        "peers": render_peers,
        "contention": render_contention,
        "import": render_startup,
    },
}
