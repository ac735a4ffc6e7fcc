"""The raw numbers of a run, and their medians, ranges and ratios.

A sample is one measurement in one round. It belongs to a row (a peer, or one member of it) and a load, and has named
numbers. All tables are computed from the samples, so they can be made again from the JSON file.
"""

import statistics
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

import msgspec

STEAL_SHARE_MAX = 0.15
EXTRA_STEAL_SHARE_MAX = 0.05
"""How much more steal time a sample may have than the best of its row and load. Frequent syncs cause steal time of
their own on a virtual disk, so a low fixed limit would reject every sample of etcd's writes."""


@dataclass(frozen=True)
class Sample:
    """One measurement. The names of its ``values`` end with their unit (ops_per_second, p50_us, cpu_us ...)."""

    row: str
    load: str
    round: int
    values: dict[str, float] = field(default_factory=dict)
    errors: int = 0
    note: str = ""

    @classmethod
    def of_refusal(cls, row: str, load: str, reply: str) -> Sample:
        """Return the sample that stands for all rounds of a load that the system refuses by design."""
        return cls(row, load, 0, {"refused": 1}, note=reply)

    @property
    def workload(self) -> str:
        """The name for `--only`. The load of a test of redis-benchmark has the test's name after it."""
        return self.load.partition(" ")[0]

    @property
    def steal_share(self) -> float:
        return self.values.get("steal_share", 0)


@dataclass(frozen=True)
class Result:
    """The content of a result file. Each of the ``warnings`` ends with the name of the workload that it concerns."""

    conditions: dict[str, str]
    samples: list[Sample]
    failures: dict[str, str] = field(default_factory=dict)
    warnings: list[str] = field(default_factory=list)

    @classmethod
    def read(cls, path: Path) -> Result:
        return msgspec.json.decode(path.read_bytes(), type=cls)

    def write(self, path: Path) -> None:
        one_sample_per_line = msgspec.json.encode(self).replace(b'{"row":', b'\n{"row":')
        path.write_bytes(one_sample_per_line + b"\n")


@dataclass(frozen=True)
class Summary:
    """The median, the smallest and the largest of some numbers."""

    median: float
    low: float
    high: float
    count: int


def summarize(numbers: Iterable[float]) -> Summary | None:
    """Return None when there are no numbers."""
    ours = sorted(numbers)
    return Summary(statistics.median(ours), ours[0], ours[-1], len(ours)) if ours else None


def rounded(number: float) -> str:
    """Format a number with three significant digits and no exponent."""
    significant = float(f"{number:.3g}")
    return f"{significant:,.12g}"


class Samples:
    """All samples of a run."""

    def __init__(self, samples: Iterable[Sample] = ()) -> None:
        self.all = list(samples)

    def add(self, sample: Sample) -> None:
        self.all.append(sample)

    def of(self, row: str, load: str) -> list[Sample]:
        return [sample for sample in self.all if sample.row == row and sample.load == load]

    def has_high_steal(self, sample: Sample) -> bool:
        lowest = min(each.steal_share for each in (sample, *self.of(sample.row, sample.load)))
        return sample.steal_share > min(lowest + EXTRA_STEAL_SHARE_MAX, STEAL_SHARE_MAX)

    def with_low_steal(self, row: str, load: str) -> list[Sample]:
        return [sample for sample in self.of(row, load) if not self.has_high_steal(sample)]

    def counted(self, row: str, load: str) -> list[Sample]:
        """Return the samples that make up the figures: those without high steal time, or all if there are none."""
        return self.with_low_steal(row, load) or self.of(row, load)

    def steal_note(self) -> str:
        """Return a sentence on how many samples have high steal time, and whether they count."""
        metered = sum("steal_share" in sample.values for sample in self.all)
        high = [sample for sample in self.all if self.has_high_steal(sample)]
        note = f"{len(high)} of {metered} samples have high steal time"
        if noisy := [f"{each.row} {each.load}" for each in high if not self.with_low_steal(each.row, each.load)]:
            return f"{note}. They are left out, except where there are no others: {', '.join(dict.fromkeys(noisy))}."
        return f"{note}, and are left out." if high else f"{note}."

    def rows(self, load: str) -> list[str]:
        """Return the rows that have this load, in the order of their first samples."""
        return list(dict.fromkeys(sample.row for sample in self.all if sample.load == load))

    def loads(self) -> list[str]:
        return list(dict.fromkeys(sample.load for sample in self.all))

    def errors(self, row: str, load: str) -> int:
        return sum(sample.errors for sample in self.of(row, load))

    def refusal(self, row: str, load: str) -> str:
        """Return the error reply with which the system refuses this load, or "" if it does not."""
        return next((sample.note for sample in self.of(row, load) if "refused" in sample.values), "")

    def summary(self, row: str, load: str, value: str) -> Summary | None:
        return summarize(sample.values[value] for sample in self.counted(row, load) if value in sample.values)

    def ratio(self, row: str, other: str, load: str, value: str) -> Summary | None:
        """Return how many times larger the value of `row` is than that of `other`.

        The two numbers of one round are divided first, and then the median of all rounds is taken, because a slow
        minute of the machine affects both. Rounds in which one of them is missing are left out. Returns None when no
        round has both.
        """
        return _divided(*(self._by_round(each, load, value) for each in (row, other)))

    def ratio_of_loads(self, row: str, load: str, other: str, value: str) -> Summary | None:
        """Like `ratio`, for two loads of one row."""
        return _divided(*(self._by_round(row, each, value) for each in (load, other)))

    def _by_round(self, row: str, load: str, value: str) -> dict[int, float]:
        """Return one number for each round: the median of its samples. (The load failover has several samples in a
        round.)"""
        rounds: dict[int, list[float]] = {}
        for sample in self.counted(row, load):
            if value in sample.values:
                rounds.setdefault(sample.round, []).append(sample.values[value])
        return {at: statistics.median(numbers) for at, numbers in rounds.items()}


def _divided(ours: dict[int, float], theirs: dict[int, float]) -> Summary | None:
    return summarize(ours[at] / theirs[at] for at in sorted(ours.keys() & theirs.keys()) if theirs[at] > 0)
