"""The manual's summary of `benchmarks.commands`. Each sample has a leader's CPU time for one line of commands."""

from __future__ import annotations

from pathlib import Path
from statistics import geometric_mean
from typing import Final

from benchmarks import pages
from benchmarks.peers.base import CHECKOUT
from benchmarks.samples import Result, rounded
from benchmarks.targets import OURS

PUBLISHED: Final = Path("benchmarks/published_commands.json")
REDIS: Final = "redis"
CPU: Final = "cpu_us"
WORST: Final = 10


def times_us(result: Result, row: str) -> dict[str, float]:
    return {sample.load: sample.values[CPU] for sample in result.samples if sample.row == row}


def ratios(result: Result, row: str = OURS) -> dict[str, float]:
    """Return line -> CPU time divided by Redis's, the highest first."""
    ours_us, theirs_us = times_us(result, row), times_us(result, REDIS)
    found = {line: ours_us[line] / theirs_us[line] for line in ours_us}
    return dict(sorted(found.items(), key=lambda each: -each[1]))


def blocks(result: Result) -> dict[str, str]:
    found, ours_us, theirs_us = ratios(result), times_us(result, OURS), times_us(result, REDIS)
    summary = (
        f"With 50 clients, the leader's process takes **{geometric_mean(found.values()):.1f}** times the CPU time of a"
        f" Redis {result.conditions['Redis']} primary with two replicas\nand without `WAIT`, in the geometric mean of"
        f" {len(found)} workloads. These have the highest ratios.\n"
        "`[e#]*3` stands for `e0 e1 e2`, and a key such as `set:5000` names its size."
    )
    lines = [
        [f"`{line}`", rounded(ours_us[line]), rounded(theirs_us[line]), f"{found[line]:.1f}"]
        for line in list(found)[:WORST]
    ]
    return {"commands": f"{summary}\n\n{pages.markdown(['Command', 'raftkv, µs', 'Redis, µs', 'Ratio'], lines)}"}


def publish(result: Result) -> None:
    pages.write_blocks(blocks(result))
    result.write(CHECKOUT / PUBLISHED)
