"""``python -m benchmarks.pages [RESULT_FILE]``: generate the manual's tables and charts from the result of a run.

A page marks a generated block with the lines `<!-- benchmark: NAME -->` and `<!-- end -->`.
"""

import re
import shlex
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Annotated

import typer

from benchmarks.loads import COMMANDS, LOADS
from benchmarks.peers.base import CHECKOUT
from benchmarks.plot import Chart, write_svg
from benchmarks.samples import Result, Samples, Summary, rounded
from benchmarks.selection import (
    BASIC,
    COMMAND_LOADS,
    FAILOVER,
    LIBRARIES,
    ONE_CLIENT,
    REDIS,
    REDISRAFT,
    Unpublishable,
    check_method,
    publishable,
)
from benchmarks.targets import OURS, RATE

PUBLISHED = Path("benchmarks/published.json")
PAGES = (Path("README.md"), Path("docs/reference/performance.md"))
BLOCK = re.compile(r"(?s)<!-- benchmark: (\w+) -->.*?<!-- end -->")

TITLES = {load.name: load.about.replace(", 50 clients", "") for load in LOADS}
LABELS = {
    OURS: "raftkv",
    "raftkv-leases": "raftkv with leases",
    "raftkv follower": "raftkv via a follower",
    REDISRAFT: "RedisRaft",
    REDIS: "Redis",
    "redis-wait": "Redis with WAIT",
    "etcd": "etcd",
}
COMPARED = (REDISRAFT, REDIS)
OVERVIEW = (*BASIC, "transaction", *ONE_CLIENT, *LIBRARIES)
LEADER_CPU = "leader_cpu_us"
REFUSED = "refused"

LATENCY_COLUMNS = {
    "SET p50": ("set-c1", "p50_us"),
    "SET p99": ("set-c1", "p99_us"),
    "GET p50": ("get-c1", "p50_us"),
    "GET p99": ("get-c1", "p99_us"),
    "SET per second": ("set", RATE),
    "GET per second": ("get", RATE),
}

SOFTWARE = ("Kernel", "raftkv", "Python", "Python build", "RedisRaft", "Redis", "etcd", "redis-benchmark", "Libraries")
CONDITIONS = ("CPU", "Disk", *SOFTWARE, "Rounds", "Steal time")
COMMAND_LINE = "redis-benchmark command"
"""The name of the condition that has this command line."""


def blocks(result: Result) -> dict[str, str]:
    """Return the Markdown of each block by its name. The result must be `publishable`."""
    samples, about = Samples(result.samples), result.conditions
    version = about["raftkv"].split()[0]
    machine = f"Measured with raftkv {version}. All servers and clients share one machine: {about['CPU']}."
    tests = dict.fromkeys(each.load for each in samples.all if each.workload == COMMANDS)
    tests_table = _comparison(samples, "Requests per second", tests, others=[REDIS])
    return {
        "conditions": f"{condition_list(result, CONDITIONS)}\n{samples.steal_note()}",
        "overview": f"{_comparison(samples, 'Operations per second', OVERVIEW)}\n\n{machine}",
        "redis_benchmark": f"```\n{about[COMMAND_LINE]}\n```\n\n{tests_table}",
        "throughput": _comparison(samples, "Operations per second", COMMAND_LOADS, figure=_with_range),
        "latency": _systems_table(samples, LATENCY_COLUMNS, _median),
        "libraries": _comparison(samples, "Operations per second", LIBRARIES),
        "cpu": _comparison(samples, "CPU time, µs", OVERVIEW, LEADER_CPU, others=[REDIS]),
        "failover": _systems_table(samples, {"Failover, s": (FAILOVER, "seconds")}, _with_range),
    }


def condition_list(result: Result, names: Sequence[str]) -> str:
    shown = "; ".join(f"{name}: {result.conditions[name]}" for name in names if name in result.conditions)
    return f"*{shown}.*"


def _median(summary: Summary) -> str:
    return rounded(summary.median)


def _with_range(summary: Summary) -> str:
    return f"**{rounded(summary.median)}**<br>({rounded(summary.low)}\N{EN DASH}{rounded(summary.high)})"


def _comparison(
    samples: Samples,
    heading: str,
    loads: Iterable[str],
    value: str = RATE,
    *,
    others: Sequence[str] = COMPARED,
    figure: Callable[[Summary], str] = _median,
) -> str:
    """Return a table with a line for each load: raftkv's figure, and then each other system's with the ratio."""
    lines = []
    for load in loads:
        ours = _summary(samples, OURS, load, value)
        line = [TITLES.get(load, load.removeprefix(f"{COMMANDS} ")), figure(ours)]
        for row in others:
            if samples.refusal(row, load):
                line += [REFUSED, ""]
            else:
                theirs = _summary(samples, row, load, value)
                line += [figure(theirs), _ratio(ours, theirs)]
        lines.append(line)
    return markdown([heading, LABELS[OURS], *(title for row in others for title in (LABELS[row], "Ratio"))], lines)


def _summary(samples: Samples, row: str, load: str, value: str) -> Summary:
    summary = samples.summary(row, load, value)
    assert summary is not None, f"{row}, {load} lacks {value}"
    return summary


def _ratio(ours: Summary, theirs: Summary) -> str:
    """Return the ratio of the rounded medians, so that a reader gets the same."""
    dividend, divisor = (float(rounded(each.median).replace(",", "")) for each in (ours, theirs))
    return f"{dividend / divisor:.2f}"


def _systems_table(samples: Samples, columns: dict[str, tuple[str, str]], figure: Callable[[Summary], str]) -> str:
    """Return a table with a line for each system. columns: heading -> the load, and the name of its value."""
    lines = []
    for row, label in LABELS.items():
        if any(summaries := [samples.summary(row, *column) for column in columns.values()]):
            lines.append([label, *(figure(each) if each else "" for each in summaries)])
    return markdown(["System", *columns], lines)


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
        return {LABELS[row]: bar for row in (OURS, *COMPARED, "etcd") if (bar := samples.summary(row, load, RATE))}

    return {
        Path("docs/pictures/throughput.svg"): {TITLES[load]: bars(load) for load in BASIC},
        Path("docs/pictures/applications.svg"): {TITLES[load]: bars(load) for load in LIBRARIES},
    }


def update_docs(file: Annotated[Path, typer.Argument(exists=True, dir_okay=False)] = CHECKOUT / PUBLISHED) -> None:
    """Make FILE the published result, and generate the manual's tables and charts from it."""
    try:
        run = Result.read(file)
        rounds_s = [each.values["seconds"] for each in run.samples if each.load in TITLES and "seconds" in each.values]
        check_method(run.conditions.get("Python build", ""), min(rounds_s, default=0))
    except (Unpublishable, ValueError) as problem:
        raise SystemExit(f"error: {problem}. The docs are unchanged. Repeat `make bench` on an idle machine.") from None
    try:
        result = publishable(run)
    except Unpublishable as problem:
        remedy = shlex.quote(shlex.join(["--update-docs", "--resume", str(file.resolve())]))
        raise SystemExit(
            f"error: {problem}. The docs are unchanged. To repeat only these workloads: make bench ARGS={remedy}"
        ) from None
    for path, chart in charts(result).items():
        write_svg(CHECKOUT / path, chart)
    write_blocks(blocks(result))
    result.write(CHECKOUT / PUBLISHED)
    typer.echo(f"updated {PUBLISHED}, and the tables and charts of the manual")


if __name__ == "__main__":
    typer.run(update_docs)
