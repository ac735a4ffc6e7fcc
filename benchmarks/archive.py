"""``python -m benchmarks.archive``: what `backup.directory` costs, in processor time and in space.

Two clusters run side by side, one of them with an archive. They get the same SETs in turns. Each round ends with a
pause, so it includes the work on the archive that comes after the last reply.
"""

import itertools
import statistics
import tempfile
import time
from pathlib import Path
from typing import Annotated

import typer

from benchmarks.loadgen import Generator, build
from benchmarks.loads import CLIENTS, KEYSPACE
from benchmarks.peers.raftkv import WORKLOADS, Raftkv
from benchmarks.processes import stop_all

LOG_EVERY_S = 1
"""Shorter than the default, so that each round has its share of the work."""


def main(
    sets: Annotated[int, typer.Option(min=10_000, help="SETs of each load for each cluster.")] = 1_000_000,
    rounds: Annotated[int, typer.Option(min=2)] = 20,
) -> None:
    """Measure a cluster with an archive beside one without."""
    print("| Load | us for each SET, without | with | ratio (middle half) | archive for a million SETs |")
    print("|---|---|---|---|---|")
    with tempfile.TemporaryDirectory(prefix="raftkv-archive-") as name:
        scratch = Path(name)
        generator, archive = Generator(build(scratch)), scratch / "archive"
        clusters = []
        try:
            for flags in ([], ["--backup-directory", str(archive), "--backup-log-every", f"{LOG_EVERY_S}s"]):
                (directory := scratch / str(len(flags))).mkdir()
                clusters.append(Raftkv(directory))
                clusters[-1].flags = flags
                clusters[-1].start()
            for pipeline in (1, 16):
                before = _log_bytes(archive)
                without, with_archive = _measure(clusters, generator, pipeline, sets // rounds, rounds)
                low, ratio, high = statistics.quantiles([b / a for a, b in zip(without, with_archive, strict=True)])
                times = f"{statistics.mean(without):.1f} | {statistics.mean(with_archive):.1f}"
                megabytes = (_log_bytes(archive) - before) / sets
                print(f"| SET `-P {pipeline}` | {times} | {ratio:.2f} ({low:.2f} to {high:.2f}) | {megabytes:.1f} MB |")
        finally:
            stop_all(process for cluster in clusters for process in cluster.processes)


def _measure(clusters: list[Raftkv], generator: Generator, pipeline: int, sets: int, rounds: int) -> list[list[float]]:
    """Return for each cluster and round the microseconds of all members for one SET."""
    ports = [cluster.ports[cluster.wait_for_leader()] for cluster in clusters]
    marks = [[cluster.cpu_seconds()] for cluster in clusters]
    for number in range(rounds):
        for port in ports if number % 2 else reversed(ports):
            load = WORKLOADS["set"]
            generator.run(
                port,
                load,
                clients=CLIENTS,
                pipeline=pipeline,
                seconds=600,
                keyspace=KEYSPACE,
                requests=sets,
                seed=number + 1,
            )
        time.sleep(1.6 * LOG_EVERY_S)
        for cluster, own in zip(clusters, marks, strict=True):
            own.append(cluster.cpu_seconds())
    return [[(end - start) / sets * 1e6 for start, end in itertools.pairwise(own)] for own in marks]


def _log_bytes(archive: Path) -> int:
    return sum(path.stat().st_size for path in archive.glob("*/*.log"))


if __name__ == "__main__":
    typer.run(main)
