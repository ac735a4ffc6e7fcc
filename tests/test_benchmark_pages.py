"""What the manual shows of a benchmark's run, which runs it refuses, and how such a run is completed."""

import re
import shlex
from random import Random
from unittest.mock import Mock

import pytest
import typer

from benchmarks import __main__ as program
from benchmarks import pages
from benchmarks.conditions import OPTIMIZED
from benchmarks.loads import COMMANDS, command_load
from benchmarks.peers import PEERS
from benchmarks.runner import FOLLOWER_LOADS, Runner
from benchmarks.samples import Result, Sample, Samples, rounded
from benchmarks.selection import SHOWN, Unpublishable, gaps, publishable
from benchmarks.service import tables as service_tables
from benchmarks.targets import OURS, RATE

RATES = (1000, 9000, 2345.6, 2000, 3000)
CONDITIONS = dict.fromkeys(("CPU", "Python", "etcd", pages.COMMAND_LINE), "any")
CONDITIONS |= {"raftkv": "1.2.3 (compiled code: yes)", "Python build": OPTIMIZED}


def sample(row, workload, at, steal=0):
    load = command_load(workload, "SET") if workload == COMMANDS else workload
    return Sample(row, load, at, {RATE: RATES[at], pages.LEADER_CPU: 1, "seconds": 3, "steal_share": steal})


@pytest.fixture
def result():
    samples = [sample(row, workload, at) for row in SHOWN for workload in SHOWN[row] for at in range(len(RATES))]
    return Result(dict(CONDITIONS), samples)


@pytest.fixture
def checkout(tmp_path, monkeypatch):
    """A directory that takes the place of the checkout, with pages that have one empty block."""
    for path in (*pages.PAGES, pages.PUBLISHED):
        (tmp_path / path).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / path).write_text("<!-- benchmark: overview --><!-- end -->")
    monkeypatch.setattr(pages, "CHECKOUT", tmp_path)
    monkeypatch.setattr(pages, "write_svg", Mock())
    return tmp_path


class TestTables:
    def test_figures_have_three_digits(self):
        assert [rounded(number) for number in (0, 1.234, 999.6, 1_234_567)] == ["0", "1.23", "1,000", "1,230,000"]

    def test_only_the_blocks_are_replaced(self, result):
        texts = pages.blocks(result)
        page = pages.with_blocks("prose\n<!-- benchmark: throughput -->\nstale\n<!-- end -->\n" * 2, texts)
        assert page.count("prose") == page.count("| SET | **2,350**<br>(1,000\N{EN DASH}9,000) |") == 2
        assert "stale" not in page
        assert pages.with_blocks(page, texts) == pages.with_blocks(page, {"search": "other"}) == page

    def test_another_checkout_and_its_paths_are_not_published(self, result):
        samples = [*result.samples, sample("raftkv-old", "set", 0)]
        assert publishable(Result(result.conditions, samples, {"raftkv-old": "/a/path ended"})) == result

    def test_each_ratio_of_the_readme_follows_from_the_figures_beside_it(self, result):
        random = Random(1)
        for each in result.samples:
            each.values[RATE] = random.uniform(1, 5000)
        lines = re.findall(r"\|" + r" ([\d.]+) \|" * 5, pages.blocks(result)["overview"].replace(",", ""))
        assert len(lines) == len(pages.OVERVIEW)
        for ours, *others in lines:
            assert [f"{float(ours) / float(theirs):.2f}" for theirs in others[::2]] == others[1::2]

    def test_a_refused_workload_is_shown_as_refused(self, result):
        samples = [each for each in result.samples if (each.row, each.load) != ("redisraft", "bullmq")]
        samples.append(Sample.of_refusal("redisraft", "bullmq", "-ERR no"))
        overview = pages.blocks(publishable(Result(result.conditions, samples)))["overview"]
        assert "| BullMQ job | 2,350 | refused |  | 2,350 | 1.00 |" in overview


class TestRefusedRuns:
    @pytest.mark.parametrize(("row", "load"), [(OURS, "lock"), ("etcd", "set"), ("redis-replicas", "commands SET")])
    def test_a_cell_with_only_high_steal_time(self, result, row, load):
        for each in Samples(result.samples).of(row, load):
            each.values["steal_share"] = 0.2
        assert gaps(result) == {load.split()[0]: f"{row}, {load}: every round has high steal time"}

    def test_such_a_cell_of_the_service(self):
        with pytest.raises(Unpublishable, match="Restate, order: every round has high steal time"):
            service_tables.blocks(Result({}, [sample("Restate", "order", 0, steal=0.2)]))

    def test_four_rounds(self, result):
        result.samples.pop()
        assert gaps(result) == {"failover": "etcd, failover: 4 of 5 rounds were measured"}

    def test_workloads_that_no_system_has(self):
        assert gaps(Result({}, [])).keys() == set(SHOWN[OURS])

    @pytest.mark.parametrize(("rate", "errors", "reason"), [(1, 1, "some operations failed"), (0, 0, "no operation")])
    def test_errors_and_stalled_rounds(self, result, rate, errors, reason):
        result.samples.append(Sample("etcd", "set", 0, {RATE: rate}, errors))
        assert gaps(result)["set"].endswith(reason)

    def test_a_change_of_leader(self, result):
        result.warnings.append("etcd, round 1: the leader changed during set")
        assert gaps(result) == {"set": result.warnings[0]}

    @pytest.mark.parametrize(("build", "seconds", "reason"), [("debug", 3, "optimizations"), (OPTIMIZED, 2.9, "3 sec")])
    def test_a_weak_method(self, result, checkout, build, seconds, reason):
        result.samples[0].values["seconds"] = seconds
        Result({"Python build": build}, result.samples).write(checkout / "run.json")
        with pytest.raises(SystemExit, match=reason):
            pages.update_docs(checkout / "run.json")


class TestResume:
    @pytest.fixture
    def visits(self, monkeypatch):
        """The names of all visits, which start no servers. The first five of etcd's SET have high steal time."""
        names = []

        def measure(runner, visit, _progress):
            names.append(visit.name)
            steal = 0.5 if visit.name == "etcd set" and names.count(visit.name) <= len(RATES) else 0
            runner.samples.add(sample(visit.peer.name, visit.part, visit.round, steal))
            if visit.peer.name == OURS and visit.part in FOLLOWER_LOADS:
                runner.samples.add(sample("raftkv follower", visit.part, visit.round))

        monkeypatch.setattr(Runner, "_visit", measure)
        for peer in PEERS.values():
            monkeypatch.setattr(peer, "check_available", Mock())
        results = {"conditions": CONDITIONS, "_versions": {}, "python_build": OPTIMIZED, "is_in_memory": False}
        for name in (*results, "build", "print_report", "signal"):
            monkeypatch.setattr(program, name, Mock(return_value=results.get(name)))
        return names

    def test_the_printed_remedy_repeats_only_the_missing_workload(self, checkout, visits):
        with pytest.raises(SystemExit, match="etcd, set: every round") as refusal:
            program.main(update_docs=True, out=checkout / "first run")
        assert "SET" not in (checkout / "README.md").read_text()
        [arguments] = shlex.split(str(refusal.value).partition("make bench ARGS=")[2])

        before, app = len(visits), typer.Typer()
        app.command()(program.main)
        assert app([*shlex.split(arguments), "--out", str(checkout)], standalone_mode=False) == 0
        assert {name.split()[1] for name in visits[before:]} == {"set"}
        assert "Measured with raftkv 1.2.3." in (checkout / "README.md").read_text()
        assert len(Samples(Result.read(checkout / pages.PUBLISHED).samples).of("etcd", "set")) == len(RATES)

    def test_a_run_of_another_version_is_not_continued(self, checkout, visits):
        Result(CONDITIONS | {"raftkv": "1.0.0"}, []).write(checkout / "run.json")
        with pytest.raises(typer.BadParameter, match=r"that run has raftkv: 1\.0\.0"):
            program.main(resume=checkout / "run.json", out=checkout)
        assert visits == []
