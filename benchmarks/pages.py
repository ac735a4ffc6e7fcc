"""``python -m benchmarks.pages [RESULT_FILE]``: generate the manual's tables and charts from the result of a run.

A page marks a generated block with the lines `<!-- benchmark: NAME -->` and `<!-- end -->`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from pathlib import Path
from typing import Annotated

import typer

from benchmarks.applications import APPLICATIONS
from benchmarks.conditions import OPTIMIZED
from benchmarks.loads import DEFAULT_LOADS, LOADS, ROUND_S_MIN, ROUNDS_MIN
from benchmarks.peers.base import CHECKOUT
from benchmarks.plot import Chart, write_svg
from benchmarks.samples import Result, Samples, Summary, rounded
from benchmarks.targets import OURS, RATE

PUBLISHED = Path("benchmarks/published.json")
PAGES = (Path("README.md"), Path("docs/reference/performance.md"))
BLOCK = re.compile(r"(?s)<!-- benchmark: (\w+) -->.*?<!-- end -->")

TITLES = {load.name: load.about.replace(", 50 clients", "") for load in LOADS}
BASIC = ("set", "set-p16", "get", "get-p16")
ONE_CLIENT = ("set-c1", "get-c1")
APPLICATION_LOADS = tuple(load.name for load in DEFAULT_LOADS if load.kind in APPLICATIONS)
THROUGHPUT = (*BASIC, *APPLICATION_LOADS)

SYSTEMS = {OURS: "raftkv", "redis-wait": "Redis + 2 replicas", "etcd": "etcd", "redis": "Single Redis"}
VARIANTS = {OURS: "raftkv", "raftkv-leases": "raftkv with leases", "raftkv follower": "raftkv via a follower"}
LABELS = VARIANTS | SYSTEMS
SHOWN = {
    OURS: (*THROUGHPUT, *ONE_CLIENT),
    "raftkv-leases": ("get", "get-p16", "get-c1"),
    "raftkv follower": (*BASIC, *ONE_CLIENT),
    "redis-wait": (*THROUGHPUT, *ONE_CLIENT),
    "etcd": (*BASIC, *ONE_CLIENT),
    "redis": (*THROUGHPUT, *ONE_CLIENT),
}
"""Row -> the loads that the manual shows for it."""

CONDITIONS = ("CPU", "Disk", "Kernel", "raftkv", "Python", "Python build", "Redis", "etcd", "Rounds", "Steal time")


class Unpublishable(Exception):
    """The result is incomplete or unreliable."""


def check_method(python_build: str, round_s: float, loads: Collection[str]) -> None:
    """Raises Unpublishable unless such a run may replace the published one."""
    if python_build != OPTIMIZED:
        raise Unpublishable("published runs need a CPython that was configured with --enable-optimizations")
    if round_s < ROUND_S_MIN:
        raise Unpublishable(f"published rounds last at least {ROUND_S_MIN:g} seconds")
    if missing := [load for load in SHOWN[OURS] if load not in loads]:
        raise Unpublishable(f"published runs also need {', '.join(missing)}")


def _measured(samples: Samples, loads: Sequence[str]) -> list[str]:
    """The published run may be older than a load."""
    return [load for load in loads if samples.rows(load)]


def publishable(result: Result) -> Result:
    """Return the part of a result that the manual shows. Raises Unpublishable."""
    if result.warnings:
        raise Unpublishable(result.warnings[0])
    samples = Samples(result.samples)
    shown = []
    for row, loads in SHOWN.items():
        for load in _measured(samples, loads):
            rounds = samples.of(row, load)
            if len(rounds) < ROUNDS_MIN:
                raise Unpublishable(f"{row}, {load}: {len(rounds)} of {ROUNDS_MIN} rounds were measured")
            if samples.errors(row, load):
                raise Unpublishable(f"{row}, {load}: some operations failed")
            if not all(sample.values[RATE] for sample in rounds):
                raise Unpublishable(f"{row}, {load}: a round completed no operation")
            shown += rounds
    return Result(result.conditions, shown)


def blocks(result: Result) -> dict[str, str]:
    """Return the Markdown of each block by its name."""
    samples = Samples(result.samples)
    return {
        "conditions": condition_list(result, CONDITIONS),
        "machine": f"All servers and clients share one machine: {result.conditions['CPU']}.",
        "overview": _overview_table(samples),
        "throughput": _table(samples, SYSTEMS, BASIC, RATE),
        "variants": _table(samples, VARIANTS, BASIC, RATE),
        "applications": _table(samples, SYSTEMS, APPLICATION_LOADS, RATE),
        "latency": _latency_table(samples),
        "cpu": _table(samples, SYSTEMS, SHOWN[OURS], "cpu_us"),
        "batches": _batches_table(samples),
    }


def condition_list(result: Result, names: Sequence[str]) -> str:
    return "\n".join(f"- {name}: {result.conditions[name]}" for name in names if name in result.conditions)


def _table(samples: Samples, labels: dict[str, str], loads: Sequence[str], value: str) -> str:
    loads = _measured(samples, loads)
    rows = [row for row in labels if set(loads) & set(SHOWN[row])]
    lines = [[TITLES[load], *(_cell(samples.summary(row, load, value)) for row in rows)] for load in loads]
    return markdown(["Workload", *(labels[row] for row in rows)], lines)


def _overview_table(samples: Samples) -> str:
    rows = [row for row in LABELS if row != "raftkv follower"]
    lines = []
    for load in _measured(samples, THROUGHPUT):
        rates = [_cell(samples.summary(row, load, RATE), with_range=False) for row in rows]
        ratio = samples.ratio(OURS, "redis-wait", load, RATE)
        assert ratio is not None
        lines.append([TITLES[load], *rates, f"{ratio.median:.2f} ({ratio.low:.2f} to {ratio.high:.2f})"])
    return markdown(["Workload", *(LABELS[row] for row in rows), "Ratio to Redis + 2 replicas (range)"], lines)


def _latency_table(samples: Samples) -> str:
    columns = {
        "SET p50": ("set-c1", "p50_us"),
        "SET p99": ("set-c1", "p99_us"),
        "GET p50": ("get-c1", "p50_us"),
        "GET p99": ("get-c1", "p99_us"),
    }
    lines = [[LABELS[row], *(_cell(samples.summary(row, *column)) for column in columns.values())] for row in LABELS]
    return markdown(["System", *columns], lines)


def _batches_table(samples: Samples) -> str:
    columns = {"Log entries": "entries_per_op", "Read rounds": "read_rounds_per_op"}
    lines = []
    for load in _measured(samples, ("set", "get", *APPLICATION_LOADS)):
        summaries = [samples.summary(OURS, load, value) for value in columns.values()]
        lines.append([TITLES[load], *("" if each is None else f"{each.median:.3f}" for each in summaries)])
    return markdown(["Workload", *columns], lines)


def _cell(summary: Summary | None, with_range: bool = True) -> str:
    if summary is None:
        return ""
    if not with_range:
        return rounded(summary.median)
    return f"**{rounded(summary.median)}**<br>({rounded(summary.low)} to {rounded(summary.high)})"


def markdown(headings: list[str], lines: list[list[str]]) -> str:
    alignment = ["---", *("--:" for _ in headings[1:])]
    return "\n".join(f"| {' | '.join(cells)} |" for cells in (headings, alignment, *lines))


def with_blocks(page: str, texts: dict[str, str]) -> str:
    """Replace the blocks that `texts` names. The others belong to another benchmark."""

    def replaced(block: re.Match[str]) -> str:
        name = block[1]
        return f"<!-- benchmark: {name} -->\n\n{texts[name]}\n\n<!-- end -->" if name in texts else block[0]

    return BLOCK.sub(replaced, page)


def write_blocks(texts: dict[str, str]) -> None:
    for path in PAGES:
        page = CHECKOUT / path
        page.write_text(with_blocks(page.read_text("utf-8"), texts), "utf-8")


def charts(result: Result) -> dict[Path, Chart]:
    samples = Samples(result.samples)

    def bars(load: str) -> dict[str, Summary]:
        return {label: bar for row, label in LABELS.items() if (bar := samples.summary(row, load, RATE))}

    return {
        Path("docs/pictures/throughput.svg"): {TITLES[load]: bars(load) for load in BASIC},
        Path("docs/pictures/applications.svg"): {
            TITLES[load]: bars(load) for load in _measured(samples, APPLICATION_LOADS)
        },
    }


def update_docs(file: Annotated[Path, typer.Argument(exists=True, dir_okay=False)] = CHECKOUT / PUBLISHED) -> None:
    """Make FILE the published result, and generate the manual's tables and charts from it."""
    try:
        result = publishable(Result.read(file))
        if file.resolve() != CHECKOUT / PUBLISHED:
            round_s = min((sample.values.get("seconds", 0) for sample in result.samples), default=0)
            check_method(result.conditions.get("Python build", ""), round_s, Samples(result.samples).loads())
    except (Unpublishable, ValueError) as problem:
        raise SystemExit(f"error: {problem}. The docs are unchanged. Repeat `make bench` on an idle machine.") from None
    for path, chart in charts(result).items():
        write_svg(CHECKOUT / path, chart)
    write_blocks(blocks(result))
    result.write(CHECKOUT / PUBLISHED)
    typer.echo(f"updated {PUBLISHED}, and the tables and charts of the manual")


if __name__ == "__main__":
    typer.run(update_docs)
