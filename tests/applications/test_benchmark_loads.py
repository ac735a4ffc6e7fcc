"""The benchmark's loads work with the tested versions of their libraries."""

from __future__ import annotations

from pathlib import Path

import pytest

from benchmarks.loadgen import Generator, build
from benchmarks.loads import Plan
from benchmarks.peers.raftkv import Raftkv
from benchmarks.runner import Runner, schedule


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
