"""The benchmark's loads work with the tested versions of their libraries."""

from pathlib import Path

import pytest

from benchmarks import shard_costs
from benchmarks.loadgen import Generator, build
from benchmarks.loads import Plan
from benchmarks.peers.raftkv import Raftkv
from benchmarks.resp import as_mapping, ask
from benchmarks.runner import Runner, schedule
from benchmarks.shard_loads import LOADS, FourShards, prepare


@pytest.mark.own_cluster
def test_the_jobs_of_each_library_are_done(tmp_path: Path) -> None:
    libraries, plan = {"bullmq", "celery", "limits"}, Plan(rounds=1, load_s=1, warmup_s=0)
    runner = Runner(Generator(build(tmp_path)), tmp_path, plan, libraries)
    runner.run(schedule([Raftkv], libraries, plan), progress=print, advance=lambda: None)
    assert runner.failures == {}
    assert set(runner.samples.loads()) == libraries
    for sample in runner.samples.all:
        assert sample.errors == 0
        assert 0 < sample.values["leader_cpu_us"] < sample.values["cpu_us"]


@pytest.mark.own_cluster
def test_each_load_of_the_shard_benchmarks_stays_in_its_shard(tmp_path: Path) -> None:
    generator, cluster = Generator(build(tmp_path)), FourShards(tmp_path)
    cluster.member_count = 1

    def entries() -> list[int]:
        return [as_mapping(ask(port, "RAFT.STATUS", timeout_s=60))[b"commit"] for port in cluster.ports]

    try:
        cluster.start()
        prepare(cluster)
        for name in shard_costs.NAMES:
            before = entries()
            assert shard_costs.measure(cluster, generator, LOADS[name], seconds=1) > 0
            written = [end - start for start, end in zip(before, entries(), strict=True)]
            assert max(written) == written[shard_costs.SHARD - 1], name
    finally:
        cluster.stop()
