"""The tables of a run, for the terminal and the manual."""

from __future__ import annotations

from pathlib import Path

from benchmarks import pages
from benchmarks.samples import PublishedSamples, Result, Samples, rounded
from benchmarks.service.loads import LOADS, SLOW_PROVIDER
from benchmarks.targets import OURS

PUBLISHED = Path("benchmarks/published_service.json")
FIGURES = {
    "cpu_us": "CPU time, µs",
    "ops_per_second": "per second",
    "p50_ms": "p50 latency, ms",
    "p99_ms": "p99 latency, ms",
}
AFTER_ROUNDS = "after-rounds"
"""The name of the sample with the figures that are measured once."""

SINGLE_FIGURES = {
    "memory_mb": "RSS of all servers, MB",
    "slow_orders_per_second": SLOW_PROVIDER.title,
    "failover_s": "A call while the leader is frozen, s",
}


def table(samples: Samples) -> str:
    others = [row for row in samples.rows(AFTER_ROUNDS) if row != OURS]

    def line(title: str, load: str, value: str) -> list[str]:
        figures = [samples.summary(row, load, value) for row in (OURS, *others)]
        figures += [samples.ratio(OURS, other, load, value) for other in others]
        return [title, *(rounded(figure.median) if figure else "" for figure in figures)]

    lines = [
        line(f"{load.title}: {title}", name, value) for name, load in LOADS.items() for value, title in FIGURES.items()
    ]
    lines += [line(title, AFTER_ROUNDS, value) for value, title in SINGLE_FIGURES.items()]
    return pages.markdown(["", OURS, *others, *(f"Ratio to {other}" for other in others)], lines)


def blocks(result: Result) -> dict[str, str]:
    samples = PublishedSamples(result.samples)
    parts = [pages.condition_list(result, list(result.conditions)), samples.steal_note(), table(samples)]
    return {"service": "\n\n".join(parts)}
