"""Runs workloads on a topology while faults are injected, and then checks the result.

The faults take turns, in the order given. After each one the cluster must recover, and every client must be served
again. The run ends when its time is over, every fault has happened, and every workload has done its minimum.
"""

import time
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path

from tests.faults.catalog import FAULTS
from tests.faults.resharding import SPLITTING_FAULTS
from tests.faults.testbed import SLOW_S, Testbed
from tests.faults.topology import InvalidRun, Topology
from tests.faults.workloads.base import Workload

REQUESTS = 10


def run(
    directory: Path,
    workloads: Sequence[Workload],
    topology: Topology,
    faults: Sequence[str],
    *,
    seconds: float = 0,
    seed: int = 1,
    requests: int = REQUESTS,
) -> Counter[str]:
    """Return counts of what has happened. Raises AssertionError if a check fails.

    requests: how many requests of each client must succeed between two faults.
    """
    _validate(workloads, topology, faults)
    flags = [flag for workload in workloads for flag in workload.flags(seconds)]
    with Testbed(directory, topology, seed, requests) as bed:
        bed.extensions = [name for workload in workloads for name in workload.extensions]
        is_uneven = "uneven-delays" in faults
        bed.launch(flags, has_proxies=is_uneven or "partition" in faults, may_hang=is_uneven or "hung-disk" in faults)
        bed.is_upgrade = not {"upgrade", "rollback"}.isdisjoint(faults)
        for workload in workloads:
            workload.bed = bed
            workload.prepare()
        bed.log("the cluster is ready")

        consumers = [consumer for workload in workloads for consumer in workload.consumers()]
        clients = [client for workload in workloads for client in workload.clients()]
        with bed.running(consumers):
            with bed.running(clients):
                for workload in workloads:
                    workload.before_faults()
                _inject_faults(bed, workloads, faults, seconds)
            bed.wait("the consumers have caught up", lambda: all(each.is_drained() for each in workloads), SLOW_S)

        for workload in workloads:
            workload.check()
        bed.compare_members()
        bed.kill(*bed.cluster)
        for workload in workloads:
            workload.check_restores()
        bed.check_histories()
        bed.log("all checks have passed")
    return bed.counts


def _validate(workloads: Sequence[Workload], topology: Topology, faults: Sequence[str]) -> None:
    for name in faults:
        if name not in FAULTS:
            raise InvalidRun(f"unknown fault {name!r}. Choose from: {', '.join(FAULTS)}")
        topology.require(FAULTS[name].needs, f"the fault {name}")
    if "reshard" in faults and (SPLITTING_FAULTS - {"reshard"}).intersection(faults):
        raise InvalidRun("reshard runs during the other faults, so it would undo a split or a merge")
    if topology.release and "add-shard" in faults and "upgrade" not in faults:
        raise InvalidRun("with --release, the fault add-shard needs the fault upgrade")
    if {"rollback", "upgrade"} <= set(faults):
        raise InvalidRun("the fault rollback upgrades the members itself, so leave out the fault upgrade")
    for workload in workloads:
        workload.validate(topology, faults)


def _inject_faults(bed: Testbed, workloads: Sequence[Workload], faults: Sequence[str], seconds: float) -> None:
    end_s = time.monotonic() + seconds
    unfinished = set(faults)

    def inject(name: str) -> None:
        if not FAULTS[name].is_concurrent or not in_turns:
            bed.fault = name
        has_more_steps = FAULTS[name].inject(bed)
        if not has_more_steps:
            unfinished.discard(name)
        bed.count(name)

    def repeat(name: str) -> Iterator[float]:
        while True:
            inject(name)
            yield 1

    def is_over() -> bool:
        if unfinished or time.monotonic() < end_s:
            return False
        return all(workload.has_done_enough() for workload in workloads)

    in_turns = [name for name in faults if not FAULTS[name].is_concurrent]
    concurrent = [repeat(name) for name in faults if FAULTS[name].is_concurrent]
    bed.wait_for_clients()
    with bed.running(concurrent):
        while in_turns and not is_over():
            for name in in_turns:
                inject(name)
                bed.wait_recovered()
                bed.wait_for_clients()
                bed.log(name)
                for workload in workloads:
                    workload.after_fault()
        bed.wait("the run is over", is_over, seconds + SLOW_S)
