"""Runs the simulation of many seeds, one after the other or on several processors."""

import gc
import multiprocessing
from collections.abc import Iterator
from functools import partial

from tests.simulator.failure import SimulationFailed
from tests.simulator.simulation import SimulationReport, run


def collect_rarely() -> None:
    """For a process that does nothing but simulate. Garbage collection otherwise takes a tenth of its time."""
    gc.freeze()
    gc.set_threshold(50_000, 10, 10)


def run_seed(seed: int, groups: int = 0) -> SimulationReport | SimulationFailed:
    """Run one seed. A broken rule is returned, not raised."""
    try:
        return run(seed, groups)
    except SimulationFailed as failed:
        return failed


def run_seeds(seeds: range, jobs: int = 0, groups: int = 0) -> Iterator[SimulationReport | SimulationFailed]:
    """Yield the results in the order of the seeds. `jobs`: number of processes; 0 uses one for each processor.
    `groups`: see `draw_scenario`."""
    run_one = partial(run_seed, groups=groups)
    if len(seeds) == 1 or jobs == 1:
        yield from map(run_one, seeds)
        return
    with multiprocessing.get_context("spawn").Pool(jobs or None, collect_rarely) as pool:
        yield from pool.imap(run_one, seeds, chunksize=4)
