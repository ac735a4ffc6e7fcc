"""raftkv's performance targets, and whether a run has reached them."""

from dataclasses import dataclass

from benchmarks.samples import Samples

OURS = "raftkv"
RESTART_KEYS = 1_000_000


@dataclass(frozen=True)
class Target:
    """One target. With ``other`` it is a ratio, raftkv : other. Without, it is raftkv's own median."""

    about: str
    load: str
    value: str
    bound: float
    at_least: bool = True
    other: str = ""
    # With fewer keys than this, the sample says nothing about the target.
    keys_min: int = 0


@dataclass(frozen=True)
class Verdict:
    """A target and the measured figure. The figure is None when the run did not measure it."""

    target: Target
    figure: float | None
    note: str = ""

    @property
    def reached(self) -> bool | None:
        """Return whether the target is reached. None: not measured."""
        if self.figure is None:
            return None
        return self.figure >= self.target.bound if self.target.at_least else self.figure <= self.target.bound


RATE = "ops_per_second"
LOADS_OF_50 = ("set", "get", "set-p16", "get-p16")
APPLICATION_RATIOS_MIN = {
    "transaction": 1.1,
    "queue": 0.9,
    "limiter": 0.9,
    "lock": 0.9,
    "watch": 0.7,
    "watch-new": 0.6,
    "mix": 0.8,
}
ENTRIES_MAX = {
    "set": 0.025,
    "transaction": 0.025,
    "limiter": 0.025,
    "lock": 0.05,
    "queue": 0.075,
    "watch": 0.05,
    "watch-new": 0.05,
}
"""Per operation. If all 50 clients share each entry, a round trip that writes takes 0.02."""

TARGETS = [
    Target("SET, 50 clients, to redis + WAIT 1", "set", RATE, 1.4, other="redis-wait"),
    Target("SET, 50 clients, to etcd", "set", RATE, 3.0, other="etcd"),
    Target("SET, -P 16, to redis + WAIT 1", "set-p16", RATE, 1.7, other="redis-wait"),
    Target("SET, -P 16, to etcd", "set-p16", RATE, 5.0, other="etcd"),
    Target("GET, 50 clients, to redis with replicas", "get", RATE, 0.85, other="redis-replicas"),
    Target("GET, -P 16, to redis with replicas", "get-p16", RATE, 1.0, other="redis-replicas"),
    Target("GET, 50 clients, to a single redis", "get", RATE, 0.6, other="redis"),
    Target("GET, -P 16, to a single redis", "get-p16", RATE, 0.3, other="redis"),
    *(
        Target(f"{load}, to redis + WAIT 1", load, RATE, bound, other="redis-wait")
        for load, bound in APPLICATION_RATIOS_MIN.items()
    ),
    *(
        Target(f"{load}, log entries per operation", load, "entries_per_op", bound, at_least=False)
        for load, bound in ENTRIES_MAX.items()
    ),
    *(
        Target(f"{load}, CPU time, to redis", load, "main_thread_us", 5.5, at_least=False, other="redis-replicas")
        for load in ("publish-p10", "xread")
    ),
    Target("SETBIT on a string of 100 MB, to a single redis", "setbit", RATE, 1 / 3, other="redis"),
    Target("SET p50, 1 client, to redis + WAIT 1", "set-c1", "p50_us", 1.2, at_least=False, other="redis-wait"),
    Target("failover, median, seconds", "failover", "seconds", 1.0, at_least=False),
    Target("RSS per member and key, bytes", "memory", "bytes_per_key", 300, at_least=False),
    Target(
        "restart with a million keys, seconds",
        "restart",
        "seconds",
        15,
        at_least=False,
        keys_min=RESTART_KEYS,
    ),
    *(Target(f"{load}, to PySyncObj as it comes", load, RATE, 3.0, other="pysyncobj") for load in LOADS_OF_50),
    *(Target(f"{load}, to PySyncObj tuned", load, RATE, 3.0, other="pysyncobj-tuned") for load in LOADS_OF_50),
]


def judge(samples: Samples, targets: list[Target] = TARGETS) -> list[Verdict]:
    """Return a verdict for each target, in the same order."""
    return [_judge_one(samples, target) for target in targets]


def _judge_one(samples: Samples, target: Target) -> Verdict:
    ours = samples.of(OURS, target.load)
    if target.keys_min and any(sample.values.get("keys", 0) < target.keys_min for sample in ours):
        return Verdict(target, None, f"measured with fewer than {target.keys_min:,} keys")
    # With errors there is no verdict: an operation that failed is not done.
    if errors := sum(samples.errors(row, target.load) for row in (OURS, target.other) if row):
        return Verdict(target, None, f"{errors} operations were answered with errors")
    if target.other:
        summary = samples.ratio(OURS, target.other, target.load, target.value)
    else:
        summary = samples.summary(OURS, target.load, target.value)
    return Verdict(target, summary.median if summary else None, "" if summary else "not measured")
