"""Which systems and workloads of `make bench` the manual shows, and whether a run has a valid figure for each."""

from benchmarks.conditions import OPTIMIZED
from benchmarks.loads import COMMANDS, ROUND_S_MIN, ROUNDS_MIN
from benchmarks.samples import Result, Samples
from benchmarks.targets import OURS, RATE

REDISRAFT, REDIS = "redisraft", "redis-replicas"

BASIC = ("set", "get", "set-p16", "get-p16")
ONE_CLIENT = ("set-c1", "get-c1")
UNPIPELINED = ("set", "get", *ONE_CLIENT)
COMMAND_LOADS = (*BASIC, *ONE_CLIENT, "ping", "mix", "lock", "transaction", "watch", "watch-new")
LIBRARIES = ("bullmq", "celery", "limits")
FAILOVER = "failover"

SHOWN = {
    OURS: (*COMMAND_LOADS, *LIBRARIES, COMMANDS, FAILOVER),
    "raftkv-leases": ("get", "get-c1"),
    "raftkv follower": UNPIPELINED,
    REDISRAFT: (*COMMAND_LOADS, *LIBRARIES, FAILOVER),
    REDIS: (*COMMAND_LOADS, *LIBRARIES, COMMANDS),
    "redis-wait": ("set", "set-c1"),
    "etcd": (*UNPIPELINED, FAILOVER),
}
"""Row -> the workloads that the manual shows for it."""


class Unpublishable(Exception):
    """The result is incomplete or unreliable."""


def needs(row: str, workload: str) -> bool:
    """Return whether a default run measures this. A system that the manual leaves out gets raftkv's workloads."""
    return workload in SHOWN.get(row, SHOWN[OURS])


def check_method(python_build: str, round_s: float) -> None:
    """Raises Unpublishable unless such a run may replace the published one."""
    if python_build != OPTIMIZED:
        raise Unpublishable("published runs need a CPython that was configured with --enable-optimizations")
    if round_s < ROUND_S_MIN:
        raise Unpublishable(f"published rounds last at least {ROUND_S_MIN:g} seconds")


def gaps(result: Result) -> dict[str, str]:
    """Return workload -> the reason, for each that has to be measured again."""
    samples = Samples(result.samples)
    found = {warning.split()[-1]: warning for warning in result.warnings}
    for row, workloads in SHOWN.items():
        for workload in workloads:
            loads = {each.load for each in samples.all if each.workload == workload}
            for load in sorted(loads or {workload}):
                if problem := _problem_of(samples, row, load):
                    found.setdefault(workload, f"{row}, {load}: {problem}")
    return found


def _problem_of(samples: Samples, row: str, load: str) -> str | None:
    if samples.refusal(row, load):
        return None
    if (rounds := len({each.round for each in samples.of(row, load)})) < ROUNDS_MIN:
        return f"{rounds} of {ROUNDS_MIN} rounds were measured"
    if samples.errors(row, load):
        return "some operations failed"
    if any(each.values.get(RATE) == 0 for each in samples.of(row, load)):
        return "a round completed no operation"
    return None if samples.with_low_steal(row, load) else "every round has high steal time"


def publishable(result: Result) -> Result:
    """Return the part of a result that the manual shows. Raises Unpublishable."""
    if missing := gaps(result):
        raise Unpublishable("; ".join(missing.values()))
    return Result(result.conditions, [each for each in result.samples if each.workload in SHOWN.get(each.row, ())])
