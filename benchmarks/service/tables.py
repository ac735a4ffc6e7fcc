"""The tables of a run, for the terminal and the manual."""

from collections.abc import Collection
from pathlib import Path

from benchmarks import pages
from benchmarks.samples import Result, Samples, rounded
from benchmarks.selection import Unpublishable
from benchmarks.service.loads import LOADS, SLOW_PROVIDER
from benchmarks.targets import OURS

PUBLISHED = Path("benchmarks/published_service.json")
FIGURES = {
    "cpu_us": "CPU time, µs",
    "ops_per_second": "per second",
    "p50_ms": "p50 latency, ms",
    "p99_ms": "p99 latency, ms",
}
PUBLISHED_FIGURES = ("cpu_us", "ops_per_second")
AFTER_ROUNDS = "after-rounds"
"""The name of the sample with the figures that are measured once."""

SINGLE_FIGURES = {
    "memory_mb": "RSS of all servers, MB",
    "slow_orders_per_second": SLOW_PROVIDER.title,
    "failover_s": "A call while the leader is frozen, s",
}


def table(samples: Samples, shown: Collection[str] = FIGURES) -> str:
    others = [row for row in samples.rows(AFTER_ROUNDS) if row != OURS]

    def line(title: str, load: str, value: str) -> list[str]:
        figures = [samples.summary(row, load, value) for row in (OURS, *others)]
        figures += [samples.ratio(OURS, other, load, value) for other in others]
        return [title, *(rounded(figure.median) if figure else "" for figure in figures)]

    lines = [line(f"{load.title}: {FIGURES[value]}", name, value) for name, load in LOADS.items() for value in shown]
    lines += [line(title, AFTER_ROUNDS, value) for value, title in SINGLE_FIGURES.items()]
    return pages.markdown(["", OURS, *others, *(f"Ratio to {other}" for other in others)], lines)


def blocks(result: Result) -> dict[str, str]:
    """Raises Unpublishable if a cell has no valid sample."""
    samples = Samples(result.samples)
    for sample in samples.all:
        if not samples.with_low_steal(sample.row, sample.load):
            raise Unpublishable(f"{sample.row}, {sample.load}: every round has high steal time")
    conditions = pages.condition_list(result, list(result.conditions))
    return {"service": f"{table(samples, PUBLISHED_FIGURES)}\n\n{conditions}\n{samples.steal_note()}"}
