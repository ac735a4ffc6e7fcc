"""``python -m benchmarks.pages [RESULT_FILE]``: generate the manual's tables and charts from the result of a run.

A page marks a generated block with the lines `<!-- benchmark: NAME -->` and `<!-- end -->`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from pathlib import Path
from statistics import median
from typing import Annotated

import typer

from benchmarks.conditions import OPTIMIZED
from benchmarks.loads import FEW_CLIENT_LOADS, JOB_LOADS, LOADS, ROUND_S_MIN, ROUNDS_MIN
from benchmarks.peers.base import CHECKOUT
from benchmarks.plot import Chart, write_svg
from benchmarks.samples import PublishedSamples, Result, Samples, Summary, rounded
from benchmarks.targets import OURS, RATE

PUBLISHED = Path("benchmarks/published.json")
PUBLISHED_MEMORY = Path("benchmarks/published_memory.json")
SMALL_KEY = "String of 3 bytes"
"""The row of `memory_table` that the README shows."""
PAGES = (Path("README.md"), Path("docs/reference/performance.md"))
BLOCK = re.compile(r"(?s)<!-- benchmark: (\w+) -->.*?<!-- end -->")

TITLES = {load.name: load.about.replace(", 50 clients", "") for load in LOADS}
BASIC = ("set", "set-p16", "get", "get-p16")
ONE_CLIENT = ("set-c1", "get-c1")
UNPIPELINED = ("set", "get", *ONE_CLIENT)
APPLICATION_LOADS = ("queue", "limiter", "lock", "transaction", "watch", "watch-new", "mix", "mix-tls")
JOBS = tuple(load.name for load in JOB_LOADS)
FEW_CLIENTS = tuple(load.name for load in FEW_CLIENT_LOADS)
"""A published run may lack these loads. The manual shows those that it has."""
OVERVIEW = ("set", "get", "bullmq", "celery", "limits")
MEMORY = "memory"
LEADER_CPU = "leader_cpu_us"

REDIS = "redis-replicas"
SYSTEMS = {OURS: "raftkv", REDIS: "Redis", "redis-wait": "Redis with WAIT", "etcd": "etcd"}
VARIANTS = {OURS: "raftkv", "raftkv-leases": "raftkv with leases", "raftkv follower": "raftkv via a follower"}
LABELS = VARIANTS | SYSTEMS
SHOWN = {
    OURS: (MEMORY, *BASIC, *ONE_CLIENT, *JOBS, *APPLICATION_LOADS, *FEW_CLIENTS),
    "raftkv-leases": ("get", "get-c1"),
    "raftkv follower": UNPIPELINED,
    REDIS: (MEMORY, *BASIC, *ONE_CLIENT, *JOBS, *FEW_CLIENTS),
    "redis-wait": ("set", "set-p16", "set-c1", "set-pause", *APPLICATION_LOADS),
    "etcd": UNPIPELINED,
}
"""Row -> the loads that the manual shows for it, and MEMORY, which only a target needs."""

SOFTWARE = ("Kernel", "raftkv", "Python", "Python build", "Redis", "etcd", "Libraries")
CONDITIONS = ("CPU", "Disk", *SOFTWARE, "Rounds", "Steal time")


class Unpublishable(Exception):
    """The result is incomplete or unreliable."""


def check_method(python_build: str, round_s: float, loads: Collection[str]) -> None:
    """Raises Unpublishable unless such a run may replace the published one."""
    if python_build != OPTIMIZED:
        raise Unpublishable("published runs need a CPython that was configured with --enable-optimizations")
    if round_s < ROUND_S_MIN:
        raise Unpublishable(f"published rounds last at least {ROUND_S_MIN:g} seconds")
    if missing := [load for load in SHOWN[OURS] if load not in (*loads, *FEW_CLIENTS)]:
        raise Unpublishable(f"published runs also need {', '.join(missing)}")


def needs(row: str, load: str) -> bool:
    """Return whether a default run measures this. A system that the manual leaves out gets raftkv's loads."""
    return load in SHOWN.get(row, SHOWN[OURS])


def publishable(result: Result) -> Result:
    """Return the part of a result that the manual shows. Raises Unpublishable."""
    if result.warnings:
        raise Unpublishable(result.warnings[0])
    samples = PublishedSamples(result.samples)
    shown = []
    for row, loads in SHOWN.items():
        for load in loads:
            if load in FEW_CLIENTS and not samples.rows(load):
                continue
            rounds = samples.of(row, load)
            rounds_min, figure = (1, "keys") if load == MEMORY else (ROUNDS_MIN, RATE)
            if len(rounds) < rounds_min:
                raise Unpublishable(f"{row}, {load}: {len(rounds)} of {rounds_min} rounds were measured")
            if samples.errors(row, load):
                raise Unpublishable(f"{row}, {load}: some operations failed")
            if not all(sample.values[figure] for sample in rounds):
                raise Unpublishable(f"{row}, {load}: a round completed no operation")
            is_essential = row == OURS or (row == REDIS and load in OVERVIEW)
            if is_essential and not samples.counted(row, load):
                raise Unpublishable(f"{row}, {load}: every round has high steal time")
            shown += rounds
    return Result(result.conditions, shown)


def blocks(result: Result) -> dict[str, str]:
    """Return the Markdown of each block by its name."""
    samples = PublishedSamples(result.samples)
    overview = PublishedSamples(each for each in result.samples if each.row in (OURS, REDIS) and each.load in OVERVIEW)
    machine = f"All servers and clients share one machine: {result.conditions['CPU']}."
    return {
        "conditions": f"{condition_list(result, CONDITIONS)}\n\n{samples.steal_note()}",
        "overview": f"{_overview_table(overview)}\n\n{machine}\n{overview.steal_note()}",
        "jobs": _table(samples, SYSTEMS, JOBS, RATE),
        "throughput": _table(samples, SYSTEMS, BASIC, RATE),
        "variants": _table(samples, VARIANTS, ("set", "get"), RATE),
        "applications": _table(samples, SYSTEMS, APPLICATION_LOADS, RATE),
        "latency": _latency_table(samples),
        "few_clients": _few_clients_section(samples),
        "cpu": _table(samples, SYSTEMS, (*BASIC, *JOBS, *APPLICATION_LOADS), LEADER_CPU),
        "batches": _batches_table(samples),
    }


def condition_list(result: Result, names: Sequence[str]) -> str:
    return "\n".join(f"- {name}: {result.conditions[name]}" for name in names if name in result.conditions)


def _table(samples: Samples, labels: dict[str, str], loads: Sequence[str], value: str) -> str:
    rows = [row for row in labels if set(loads) & set(SHOWN[row])]
    lines = [[TITLES[load], *(_cell(samples.summary(row, load, value)) for row in rows)] for load in loads]
    return markdown(["Workload", *(labels[row] for row in rows)], lines)


def _overview_table(samples: Samples) -> str:
    lines = [
        [TITLES[load], *_beside_redis(samples, load, RATE), *_beside_redis(samples, load, LEADER_CPU, " µs")]
        for load in OVERVIEW
    ]
    [memory] = Samples(Result.read(CHECKOUT / PUBLISHED_MEMORY).samples).of(SMALL_KEY, "key")
    key_bytes = [round(memory.values[name]) for name in ("raftkv", "redis")]
    lines.append(["Memory per small key", "", "", "", *_with_ratio(key_bytes, " bytes")])
    return markdown(["", "Per second: raftkv", "Redis", "Ratio", "Cost: raftkv", "Redis", "Ratio"], lines)


def _beside_redis(samples: Samples, load: str, value: str, unit: str = "") -> list[str]:
    medians = [median(each.values[value] for each in samples.counted(row, load)) for row in (OURS, REDIS)]
    return _with_ratio(medians, unit)


def _with_ratio(pair: Sequence[float], unit: str) -> list[str]:
    """Return both figures and their ratio. It is that of the rounded figures, so that a reader gets the same."""
    figures = [rounded(number) for number in pair]
    ours, theirs = (float(figure.replace(",", "")) for figure in figures)
    return [*(figure + unit for figure in figures), f"{ours / theirs:.2f}"]


def _latency_table(samples: Samples) -> str:
    columns = {
        "SET p50": ("set-c1", "p50_us"),
        "SET p99": ("set-c1", "p99_us"),
        "GET p50": ("get-c1", "p50_us"),
        "GET p99": ("get-c1", "p99_us"),
    }
    lines = [[LABELS[row], *(_cell(samples.summary(row, *column)) for column in columns.values())] for row in LABELS]
    return markdown(["System", *columns], lines)


def _few_clients_section(samples: Samples) -> str:
    figures = {
        "p50 latency, µs": ("p50_us", ("set-pause", "get-pause", "connect-idle", "connect-active")),
        "CPU time of all three servers, µs": ("cpu_us", ("set-pause", "get-pause")),
        "per second": (RATE, ("connect",)),
    }
    rows = [row for row in SYSTEMS if set(FEW_CLIENTS) & set(SHOWN[row])]
    lines = [
        [f"{TITLES[load]}: {figure}", *(_cell(samples.summary(row, load, value)) for row in rows)]
        for figure, (value, loads) in figures.items()
        for load in loads
        if samples.rows(load)
    ]
    table = markdown(["Workload", *(SYSTEMS[row] for row in rows)], lines)
    return f"### Pauses and new connections\n\n{table}" if lines else ""


def _batches_table(samples: Samples) -> str:
    columns = {"Log entries": "entries_per_op", "Read rounds": "read_rounds_per_op"}
    lines = []
    for load in (*OVERVIEW, "watch"):
        summaries = [samples.summary(OURS, load, value) for value in columns.values()]
        lines.append([TITLES[load], *("" if each is None else f"{each.median:.3f}" for each in summaries)])
    return markdown(["Workload", *columns], lines)


def _cell(summary: Summary | None) -> str:
    if summary is None:
        return ""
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
    samples = PublishedSamples(result.samples)

    def bars(load: str) -> dict[str, Summary]:
        return {label: bar for row, label in LABELS.items() if (bar := samples.summary(row, load, RATE))}

    return {
        Path("docs/pictures/throughput.svg"): {TITLES[load]: bars(load) for load in BASIC},
        Path("docs/pictures/applications.svg"): {TITLES[load]: bars(load) for load in JOBS},
    }


def update_docs(file: Annotated[Path, typer.Argument(exists=True, dir_okay=False)] = CHECKOUT / PUBLISHED) -> None:
    """Make FILE the published result, and generate the manual's tables and charts from it."""
    try:
        run = Result.read(file)
        round_s = min((sample.values.get("seconds", 0) for sample in run.samples if sample.load in TITLES), default=0)
        check_method(run.conditions.get("Python build", ""), round_s, Samples(run.samples).loads())
        result = publishable(run)
    except (Unpublishable, ValueError) as problem:
        raise SystemExit(f"error: {problem}. The docs are unchanged. Repeat `make bench` on an idle machine.") from None
    for path, chart in charts(result).items():
        write_svg(CHECKOUT / path, chart)
    write_blocks(blocks(result))
    result.write(CHECKOUT / PUBLISHED)
    typer.echo(f"updated {PUBLISHED}, and the tables and charts of the manual")


if __name__ == "__main__":
    typer.run(update_docs)
