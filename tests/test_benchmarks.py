"""The benchmark's arithmetic on made-up numbers, and the generator's parsers on bytes cut at every place.

The tests of ``loadgen.c`` exist only where a C compiler is on PATH (they are defined under that condition, not
skipped): without one the generator cannot be built and there is nothing to test.
"""

import io
import json
import os
import re
import socket
import subprocess
import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import Mock

import pytest
from rich.console import Console

from benchmarks import capacity
from benchmarks.applications import APPLICATIONS, load_scripts, prepare_mix, prepare_xread
from benchmarks.conditions import CpuTicks
from benchmarks.jobs import JOBS, clients, patterns
from benchmarks.loadgen import (
    SOURCE,
    Generator,
    GeneratorFailed,
    LoadResult,
    Step,
    Workload,
    build,
    parse_redis_benchmark,
    parse_redis_benchmark_set,
)
from benchmarks.loads import NAMES, QUICK, Plan
from benchmarks.peers import PEERS, Unavailable
from benchmarks.report import load_rows, print_report, with_spread
from benchmarks.resp import RespClient, as_mapping, ask, pack
from benchmarks.runner import LOADS_BY_NAME, Runner, chosen_peers, sample_of, schedule, share
from benchmarks.samples import Result, Sample, Samples, Summary, summarize
from benchmarks.targets import Target, judge
from tests.support.redis_server import start_redis_server

RATE = "ops_per_second"


def rates(row: str, *numbers: float, load: str = "set", errors: int = 0) -> list[Sample]:
    return [
        Sample(row, load, at, {RATE: number}, errors, "-ERR no" if errors else "") for at, number in enumerate(numbers)
    ]


class TestSamples:
    def test_summary_is_median_and_range(self) -> None:
        assert summarize([5.0, 1.0, 3.0]) == Summary(3.0, 1.0, 5.0, 3)
        assert summarize([4.0, 1.0]) == Summary(2.5, 1.0, 4.0, 2)
        assert summarize([]) is None

    def test_ratio_divides_within_rounds(self) -> None:
        """Both are ten times slower in the second round; the ratio must not see it."""
        samples = Samples([*rates("raftkv", 200.0, 20.0, 200.0), *rates("redis", 100.0, 10.0, 100.0)])
        assert samples.ratio("raftkv", "redis", "set", RATE) == Summary(2.0, 2.0, 2.0, 3)

    def test_ratio_leaves_out_rounds_that_only_one_has(self) -> None:
        samples = Samples([*rates("raftkv", 30.0, 99.0), *rates("redis", 10.0)])
        assert samples.ratio("raftkv", "redis", "set", RATE) == Summary(3.0, 3.0, 3.0, 1)

    def test_ratio_of_two_loads_of_one_row(self) -> None:
        samples = Samples([*rates("raftkv", 10.0, 3.0, load="zadd"), *rates("raftkv", 20.0, 6.0)])
        assert samples.ratio_of_loads("raftkv", "zadd", "set", RATE) == Summary(0.5, 0.5, 0.5, 2)

    def test_ratio_of_what_was_not_measured_is_none(self) -> None:
        samples = Samples(rates("raftkv", 30.0))
        assert samples.ratio("raftkv", "redis", "set", RATE) is None
        assert samples.ratio("raftkv", "raftkv", "get", RATE) is None

    def test_ratio_never_divides_by_zero(self) -> None:
        samples = Samples([*rates("raftkv", 30.0), *rates("redis", 0.0)])
        assert samples.ratio("raftkv", "redis", "set", RATE) is None

    def test_several_samples_of_one_round_count_as_their_median(self) -> None:
        ours = [Sample("raftkv", "failover", 0, {"seconds": seconds}) for seconds in (1.0, 2.0, 9.0)]
        theirs = [Sample("etcd", "failover", 0, {"seconds": 4.0})]
        assert Samples([*ours, *theirs]).ratio("raftkv", "etcd", "failover", "seconds") == Summary(0.5, 0.5, 0.5, 1)

    def test_sample_of_divides_cpu_by_all_operations(self) -> None:
        result = LoadResult(1000.0, 10.0, 20.0, ops=400, total_ops=500, nils=50, cpu_seconds=0.5, wall_seconds=2.0)
        values = sample_of("raftkv", "get", 1, result, {"cpu_us": 250_000}).values
        assert values["cpu_us"] == pytest.approx(500.0)
        assert values["nil_share"] == pytest.approx(0.1)
        assert values["generator_cpu_share"] == pytest.approx(0.25)


def with_steal(row: str, *shares: float) -> list[Sample]:
    """Samples with the rates 1, 2, 3 and so on."""
    return [Sample(row, "set", at, {RATE: at + 1, "steal_share": steal}) for at, steal in enumerate(shares)]


def mock_peer(rows: dict[str, int]) -> Mock:
    is_refusal = PEERS["redisraft"].is_refusal
    peer = Mock(processes=[], rows=lambda: rows, is_refusal=is_refusal)
    kind = Mock(return_value=peer, only_reads=False, is_refusal=is_refusal)
    kind.name = "any"
    return kind


class TestStealTime:
    @pytest.mark.parametrize(
        ("readings", "errors", "starts", "kept"),
        [
            ([0.15, 0], 0, 1, {"leader": 0.15, "follower": 0}),
            ([0.16, 0.01, 0.02], 0, 2, {"leader": 0.02, "follower": 0.01}),
            ([0, 0.2, 0.3, 0.4], 0, 3, {"leader": 0, "follower": 0.4}),
            ([0.2, 0.3], 1, 1, {"leader": 0.2, "follower": 0.3}),
        ],
        ids=["low", "high once", "always high", "errors are kept"],
    )
    def test_a_high_sample_is_repeated_on_new_servers(self, tmp_path, readings, errors, starts, kept) -> None:
        kind = mock_peer({"leader": 1, "follower": 2})
        generator = Mock(run_load=Mock(return_value=LoadResult(1, errors=errors)))
        meter = Mock(steal_share=Mock(side_effect=readings))
        runner = Runner(generator, tmp_path, QUICK, {"set"}, new_meter=lambda _: meter)
        runner.run(schedule([kind], {"set"}, QUICK), Mock(), Mock())
        assert sorted((each.row, each.values["steal_share"]) for each in runner.samples.all) == sorted(kept.items())
        assert kind().start.call_count == starts

    def test_high_samples_are_left_out(self) -> None:
        samples = Samples([*with_steal("raftkv", 0, 0.05, 0.06), *rates("redis", 1, 1, 1)])
        assert samples.summary("raftkv", "set", RATE) == Summary(1.5, 1, 2, 2)
        assert samples.ratio("raftkv", "redis", "set", RATE) == Summary(1.5, 1, 2, 2)
        assert samples.steal_note() == "1 of 3 samples have high steal time, and are left out."

    def test_steal_time_that_a_load_has_in_every_round_is_not_high(self) -> None:
        samples = Samples([*with_steal("raftkv", 0, 0.09), *with_steal("etcd", 0.08, 0.12, 0.14)])
        assert [each.steal_share for each in samples.all if samples.has_high_steal(each)] == [0.09, 0.14]

    def test_a_row_with_only_high_samples_keeps_them_and_is_named(self) -> None:
        samples = Samples([*with_steal("raftkv", 0, 0.2), *with_steal("redis", 0.2, 0.2)])
        assert samples.summary("redis", "set", RATE) == Summary(1.5, 1, 2, 2)
        assert re.fullmatch(r"3 of 4 .* no others: redis set\.", samples.steal_note())


class TestRedisRaft:
    def test_missing_files_are_named(self, monkeypatch, tmp_path) -> None:
        monkeypatch.delenv("REDISRAFT_MODULE", raising=False)
        monkeypatch.setenv("REDISRAFT_SERVER", str(tmp_path / "absent"))
        with pytest.raises(Unavailable, match=r"set REDISRAFT_MODULE to .*, and REDISRAFT_SERVER to"):
            PEERS["redisraft"].check_available()

    @pytest.mark.parametrize("is_raised", [False, True])
    @pytest.mark.parametrize(("error", "is_refusal"), [("-ERR not supported by RedisRaft", True), ("-OOM", False)])
    def test_only_a_refusal_is_neither_an_error_nor_a_failure(self, tmp_path, is_raised, error, is_refusal) -> None:
        kind = mock_peer({"any": 1})
        outcome = GeneratorFailed(error) if is_raised else LoadResult(0, errors=1, first_error=error)
        generator = Mock(run_load=Mock(side_effect=[outcome] * 2))
        runner = Runner(generator, tmp_path, QUICK, {"set"}, new_meter=lambda _: Mock(steal_share=lambda: 0))
        runner.run(schedule([kind], {"set"}, Plan(rounds=2)), Mock(), Mock())
        assert bool(runner.failures or runner.samples.errors("any", "set")) != is_refusal
        assert ([line[-1] for line in load_rows(runner.samples, "set")] == [f"refused ({error})"]) == is_refusal


class TestTargets:
    AT_LEAST = Target("faster", "set", RATE, 2.0, other="redis")

    def test_bound_is_inclusive(self) -> None:
        samples = Samples([*rates("raftkv", 20.0), *rates("redis", 10.0)])
        assert [verdict.reached for verdict in judge(samples, [self.AT_LEAST])] == [True]

    def test_below_is_not_reached(self) -> None:
        samples = Samples([*rates("raftkv", 19.9), *rates("redis", 10.0)])
        assert [verdict.reached for verdict in judge(samples, [self.AT_LEAST])] == [False]

    def test_at_most(self) -> None:
        target = Target("quick", "failover", "seconds", 1.0, at_least=False)
        for seconds, reached in ((0.8, True), (1.2, False)):
            samples = Samples([Sample("raftkv", "failover", 0, {"seconds": seconds})])
            assert judge(samples, [target])[0].reached is reached

    def test_not_measured_is_neither(self) -> None:
        verdict = judge(Samples(), [self.AT_LEAST])[0]
        assert (verdict.reached, verdict.note) == (None, "not measured")

    @pytest.mark.parametrize("faulty", ["raftkv", "redis"])
    def test_errors_leave_no_figure(self, faulty: str) -> None:
        samples = Samples([s for row in ("raftkv", "redis") for s in rates(row, 50.0, errors=int(row == faulty))])
        verdict = judge(samples, [self.AT_LEAST])[0]
        assert verdict.reached is None
        assert "errors" in verdict.note

    def test_too_few_keys_leave_no_figure(self) -> None:
        target = Target("restart", "restart", "seconds", 15, at_least=False, keys_min=1_000_000)
        samples = Samples([Sample("raftkv", "restart", 0, {"seconds": 1.0, "keys": 50_000})])
        assert judge(samples, [target])[0].reached is None

    def test_each_target_names_a_load_and_a_peer_that_exist(self) -> None:
        for verdict in judge(Samples()):
            assert verdict.target.load in NAMES
            assert verdict.target.other in {"", *PEERS}


class TestSchedule:
    def test_peers_are_interleaved(self) -> None:
        visits = schedule(chosen_peers(["redis", "etcd"]), {"set"}, Plan(rounds=2))
        assert [(visit.peer.name, visit.part, visit.round) for visit in visits] == [
            ("redis", "set", 0),
            ("etcd", "set", 0),
            ("redis", "set", 1),
            ("etcd", "set", 1),
        ]

    def test_each_load_gets_new_servers(self) -> None:
        visits = schedule(chosen_peers(["redis", "etcd", "raftkv-leases"]), {"set", "watch"}, QUICK)
        assert [visit.name for visit in visits] == ["redis set", "etcd set", "redis watch"]

    def test_etcd_gets_pauses_but_no_new_connections(self) -> None:
        visits = schedule(chosen_peers(["redis", "etcd"]), {"get-pause", "connect"}, QUICK)
        assert [visit.name for visit in visits] == ["redis get-pause", "etcd get-pause", "redis connect"]

    def test_only_what_was_asked_for(self) -> None:
        visits = schedule(chosen_peers(["redis", "etcd"]), {"failover"}, QUICK)
        assert [(visit.peer.name, visit.part) for visit in visits] == [("etcd", "failover")]

    @pytest.mark.parametrize(("total", "parts"), [(10, 3), (2, 5), (0, 2), (9, 3)])
    def test_shares_add_up(self, total: int, parts: int) -> None:
        shares = [share(total, parts, at) for at in range(parts)]
        assert sum(shares) == total
        assert max(shares) - min(shares) <= 1

    def test_unknown_peer_is_named(self) -> None:
        with pytest.raises(ValueError, match="unknown peer mongo"):
            chosen_peers(["redis", "mongo"])


class TestReport:
    SAMPLES = Samples([*rates("raftkv", 300.0, 500.0, 400.0), *rates("redis", 100.0, 100.0, 100.0, errors=2)])

    def test_spread(self) -> None:
        assert with_spread(Summary(12345.4, 11000.0, 13000.0, 3)) == "12,345 (11,000 - 13,000)"
        assert with_spread(Summary(1.5, 1.5, 1.5, 1), 2) == "1.50"
        assert with_spread(None) == "-"

    def test_rows_have_ratio_and_remarks(self) -> None:
        ours, theirs = load_rows(self.SAMPLES, "set")
        assert ours[:3] == ["raftkv", "400 (300 - 500)", "-"]
        assert theirs[:3] == ["redis", "100 (100 - 100)", "4.00 (3.00 - 5.00)"]
        assert theirs[-1] == "6 errors (-ERR no)"

    def test_whole_report_prints_conditions_and_failures(self) -> None:
        console = Console(file=io.StringIO(), width=200)
        print_report(console, self.SAMPLES, judge(self.SAMPLES), {"kernel": "Tux 1.0"}, {"etcd": "not on [PATH]"})
        assert isinstance(console.file, io.StringIO)
        text = console.file.getvalue()
        for part in ("SET, 50 clients", "400 (300 - 500)", "Tux 1.0", "not on [PATH]", "not measured", "high steal"):
            assert part in text

    def test_json_has_every_sample(self, tmp_path: Path) -> None:
        result = Result({"kernel": "Tux"}, self.SAMPLES.all, {"etcd": '{"row": 1}'})
        result.write(tmp_path / "raw.json")
        assert Result.read(tmp_path / "raw.json") == result


class TestOtherPrograms:
    def test_steal_time(self, tmp_path: Path) -> None:
        (tmp_path / "stat").write_text("cpu  100 0 20 50 0 0 0 30 7 0\ncpu0 1 2 3")
        assert CpuTicks.read(tmp_path / "stat").steal_share_since(CpuTicks(stolen=5, total=100)) == 0.25

    def test_redis_benchmark_csv(self) -> None:
        text = (
            '"test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms","max_latency_ms"\n'
            '"SET","25000.50","0.4","0.1","0.375","0.6","0.9","2.0"\n'
        )
        result = parse_redis_benchmark(text)
        assert (result.ops_per_second, result.p50_us, result.p99_us) == (25000.5, 375.0, 900.0)

    def test_redis_benchmark_s_whole_set(self) -> None:
        text = (
            '"test","rps","avg_latency_ms","min_latency_ms","p50_latency_ms","p95_latency_ms","p99_latency_ms","max_latency_ms"\n'
            '"LPUSH","20000.00","0.4","0.1","0.5","0.6","0.9","2.0"\n'
            '"LPUSH (needed to benchmark LRANGE)","1.00","0.4","0.1","0.5","0.6","0.9","2.0"\n'
            '"LRANGE_100 (first 100 elements)","10000.00","0.4","0.1","0.5","0.6","0.9","2.0"\n'
        )
        rates = {test: result.ops_per_second for test, result in parse_redis_benchmark_set(text).items()}
        assert rates == {"LPUSH": 20_000.0, "LRANGE_100": 10_000.0}

    def test_redis_benchmark_without_figures(self) -> None:
        with pytest.raises(GeneratorFailed, match="printed no figures"):
            parse_redis_benchmark("ERROR: could not connect\n")

    def test_status_as_flat_array_and_as_map(self) -> None:
        assert as_mapping([b"role", b"leader", b"term", 3]) == {b"role": b"leader", b"term": 3}
        assert as_mapping({b"role": b"leader"}) == {b"role": b"leader"}
        assert as_mapping(None) == {}


def frame(kind: int, flags: int, stream: int, payload: bytes = b"") -> bytes:
    """One HTTP/2 frame."""
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream.to_bytes(4, "big") + payload


RESP_REPLIES = [
    # bytes, replies, errors, nils
    (b"+OK\r\n", 1, 0, 0),
    (b":1\r\n+OK\r\n$3\r\nxxx\r\n", 3, 0, 0),
    (b"$-1\r\n*-1\r\n_\r\n", 3, 0, 3),
    (b"$0\r\n\r\n$4\r\na\r\nb\r\n", 2, 0, 0),
    (b"-ERR no\r\n+OK\r\n", 2, 1, 0),
    (b"*2\r\n$1\r\na\r\n*1\r\n:5\r\n*0\r\n", 2, 0, 0),
    (b"%1\r\n+a\r\n-ERR inside\r\n,1.5\r\n#t\r\n(123\r\n~1\r\n:1\r\n", 5, 0, 0),
]
RESP_PARTS = [b"+OK", b"$5\r\nab", b"*2\r\n:1\r\n"]

# Settings, a ping, one good answer (headers, message, trailers), one without message, one reset.
GRPC_ANSWERS = (
    frame(4, 0, 0, b"\x00\x04\x00\x10\x00\x00")
    + frame(6, 0, 0, b"12345678")
    + frame(1, 4, 1, b"\x88")
    + frame(0, 0, 1, b"\x00\x00\x00\x00\x02\x0a\x00")
    + frame(1, 5, 1, b"\xbf")
    + frame(1, 5, 3, b"\x88")
    + frame(3, 0, 5, b"\x00\x00\x00\x08")
)


@pytest.fixture(scope="module")
def loadgen(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build(tmp_path_factory.mktemp("loadgen"))


def parsed(loadgen: Path, protocol: str, data: bytes, chunk: int) -> dict[str, int | str]:
    command = [str(loadgen), "--parse", protocol, "--chunk", str(chunk)]
    done = subprocess.run(command, input=data, capture_output=True, check=True, timeout=60)
    result: dict[str, int | str] = json.loads(done.stdout)
    return result


@pytest.mark.long
@pytest.mark.parametrize(("data", "replies", "errors", "nils"), RESP_REPLIES)
def test_resp_replies_however_cut(loadgen: Path, data: bytes, replies: int, errors: int, nils: int) -> None:
    for chunk in range(1, len(data) + 1):
        found = parsed(loadgen, "resp", data, chunk)
        assert (found["replies"], found["errors"], found["nils"]) == (replies, errors, nils)
        assert found["operations"] == replies - errors
        assert found["bytes_left"] == 0


@pytest.mark.parametrize("data", RESP_PARTS)
def test_a_part_of_a_reply_is_no_reply(loadgen: Path, data: bytes) -> None:
    assert parsed(loadgen, "resp", data, len(data))["replies"] == 0


def test_first_error_is_kept_printable(loadgen: Path) -> None:
    found = parsed(loadgen, "resp", b'-ERR "quoted"\\\r\n-ERR second\r\n', 100)
    assert (found["errors"], found["first_error"]) == (2, "-ERR ?quoted????")


def test_not_resp_at_all_ends_the_run(loadgen: Path) -> None:
    done = subprocess.run(
        [str(loadgen), "--parse", "resp"], input=b"HTTP/1.1 400\r\n", capture_output=True, check=False
    )
    assert done.returncode == 1
    assert b"not a RESP reply" in done.stderr


@pytest.mark.long
def test_grpc_answers_however_cut(loadgen: Path) -> None:
    for chunk in range(1, len(GRPC_ANSWERS) + 1):
        found = parsed(loadgen, "grpc", GRPC_ANSWERS, chunk)
        assert (found["replies"], found["operations"], found["errors"]) == (3, 1, 2)
        # An acknowledgement of the settings (9 bytes) and of the ping (17) wait to be sent.
        assert (found["bytes_left"], found["bytes_to_send"]) == (0, 26)


def test_build_is_cached_by_content(loadgen: Path) -> None:
    before = loadgen.stat().st_mtime_ns
    assert build(loadgen.parent) == loadgen
    assert loadgen.stat().st_mtime_ns == before


@pytest.mark.parametrize(("options", "seconds_min"), [({"pause_s": 0.002}, 0.038), ({"rate": 500}, 0.01)])
def test_pauses_and_random_arrivals_take_their_time(
    loadgen: Path, options: dict[str, float], seconds_min: float
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server, ThreadPoolExecutor() as threads:
        port, load = server.getsockname()[1], {"clients": 1, "pipeline": 1, "keyspace": 1, "requests": 20}
        run = threads.submit(Generator(loadgen).run, port, Workload("PING"), seconds=60, **load, **options)
        server.settimeout(60)
        with server.accept()[0] as client:
            while client.recv(100):
                client.sendall(b"+PONG\r\n")
    assert run.result().ops == 20
    assert run.result().seconds >= seconds_min


@pytest.mark.slow
def test_the_long_wire_and_slow_disk_can_be_built(tmp_path: Path) -> None:
    done = subprocess.run([build(tmp_path, SOURCE.with_name("faraway.c"))], capture_output=True, check=False)
    assert done.stderr.startswith(b"usage: faraway wire")


def test_unknown_option_is_refused(loadgen: Path) -> None:
    done = subprocess.run([str(loadgen), "--host", "192.0.2.1"], capture_output=True, check=False)
    assert done.returncode == 1
    assert b"unknown option" in done.stderr


@pytest.mark.redis
def test_the_capacity_loads_are_valid_and_reach_every_port(loadgen: Path, tmp_path: Path) -> None:
    options = {"clients": 2, "seconds": 60, "keyspace": 1, "requests": 64, "watched_pids": [os.getpid()]}
    with start_redis_server() as first, start_redis_server() as second:
        for name, load in capacity.LOADS.items():
            workload = capacity.write_batches(load, tmp_path / name, count=20)
            result = Generator(loadgen).run([first, second], workload, pipeline=load.pipeline, **options)
            assert (result.ops, result.errors) == (64, 0)
        assert sum(int(ask(port, "GET", "{b}hot", timeout_s=60)) for port in (first, second)) == 16


@pytest.mark.redis
def test_random_arrivals_are_spread_evenly_over_the_ports(loadgen: Path) -> None:
    options = {"clients": 400, "pipeline": 1, "seconds": 60, "keyspace": 1, "requests": 200, "rate": 2000}
    with start_redis_server() as first, start_redis_server() as second:
        Generator(loadgen).run([first, second], Workload("INCR n"), **options)
        assert 70 < int(ask(first, "INCRBY", "n", 0, timeout_s=60)) < 130


TWENTY_OPERATIONS = {"clients": 4, "pipeline": 1, "seconds": 60, "keyspace": 1, "requests": 20}


@pytest.mark.redis
def test_the_applications_finish_what_they_count(loadgen: Path) -> None:
    with start_redis_server() as port, RespClient(port, 60) as client:
        load_scripts(port)
        prepare_mix(Generator(loadgen), port, keys=1)
        prepare_xread(port)
        for workload in APPLICATIONS.values():
            result = Generator(loadgen).run(port, workload, **TWENTY_OPERATIONS)
            assert (result.ops, result.errors) == (20, 0)
        assert client.command("XLEN", "jobs:events") == 40
        assert b"cmdstat_exec:calls=60," in client.command("INFO", "commandstats")
        left = Counter(key.partition(b":")[0] for key in client.command("KEYS", "*"))
        assert left == {b"jobs": 2, b"requests": 4, b"visits": 4, b"account": 4, b"order": 4, b"cache": 1, b"feed": 2}


def in_time_wait(port: int) -> set[str]:
    """Return the addresses of the clients of `port` that are in TIME_WAIT."""
    return set(re.findall(rf"(\S+) \w+:{port:04X} 06 ", Path("/proc/net/tcp").read_text()))


@pytest.mark.long
@pytest.mark.redis
@pytest.mark.parametrize("pause_s", [0, 0.001])
def test_each_request_can_have_its_own_connection(loadgen: Path, pause_s: float) -> None:
    with start_redis_server() as port, RespClient(port, 60) as client:
        client.command("CONFIG", "RESETSTAT")
        before = in_time_wait(port)
        result = Generator(loadgen).run(port, Workload("PING"), reconnects=True, pause_s=pause_s, **TWENTY_OPERATIONS)
        assert result.ops == 20
        assert b"total_connections_received:20\r" in client.command("INFO", "stats")
        assert len(in_time_wait(port) - before) < 10  # the probes of the server's start may still arrive


def test_the_active_client_keeps_its_connection(monkeypatch) -> None:
    monkeypatch.setattr(Generator, "run", run := Mock())
    Generator(Path()).run_load(1, Workload("GET a"), LOADS_BY_NAME["connect-active"], seconds=1, keyspace=1)
    calls = {(call.args[1].request, call.kwargs["pause_s"], call.kwargs.get("reconnects")) for call in run.mock_calls}
    assert calls == {("GET a", 0.003, True), ("PING", 0.0005, None)}


@pytest.mark.redis
def test_a_refused_lock_is_no_operation(loadgen: Path) -> None:
    never_unlocks = Workload(steps=[Step(["SET __client__ x NX"]), Step(["PING"])])
    with start_redis_server() as port:
        result = Generator(loadgen).run(port, never_unlocks, **TWENTY_OPERATIONS | {"clients": 1})
    assert (result.ops, result.errors) == (1, 19)


def short_round(port: int) -> clients.Round:
    return clients.Round(port, Plan(load_s=0.02, warmup_s=0), Generator(Path()), start_meter=lambda: None)


@pytest.mark.redis
@pytest.mark.parametrize(("load", "command"), [("workers", "lpush"), ("stream-group", "xadd"), ("fan-out", "publish")])
def test_each_job_counts_once(load: str, command: str) -> None:
    with start_redis_server() as port:
        jobs = JOBS[load](short_round(port)).total_ops
        assert f"cmdstat_{command}:calls={jobs}," in ask(port, "INFO", "commandstats", timeout_s=60).decode()


@pytest.mark.redis
def test_a_job_that_no_worker_gets_fails_the_round(monkeypatch) -> None:
    monkeypatch.setattr(clients, "PATIENCE_S", 0.01)
    monkeypatch.setattr(patterns, "pack", lambda name, *rest: pack(name.replace("LPUSH", "LPUSHX"), *rest))
    with start_redis_server() as port, pytest.raises(GeneratorFailed, match="but 0 were done"):
        patterns.blocked_workers(short_round(port))


@pytest.mark.redis
def test_an_error_fails_the_round() -> None:
    with start_redis_server() as port:
        ask(port, "SET", "events", "no stream", timeout_s=60)
        with pytest.raises(GeneratorFailed, match="WRONGTYPE"):
            patterns.stream_group(short_round(port))


def test_redis_waits_for_a_replica_only_after_steps_that_write(tmp_path: Path) -> None:
    steps = PEERS["redis-wait"](tmp_path).workload("watch").arguments()[1::2]
    assert [(step[0], "WAIT" in step) for step in steps] == [("1", False), ("1", False), ("4", True)]


def test_workload_arguments() -> None:
    assert Workload("SET __key__ x", suffix="WAIT 1 0").arguments() == [
        "--request",
        "SET __key__ x",
        "--suffix",
        "WAIT 1 0",
    ]
    assert Workload(grpc_method="Put").arguments() == ["--grpc", "Put"]


def test_the_generator_can_only_reach_this_machine() -> None:
    """It has no option for a host: the one address in it is the loopback one."""
    source = SOURCE.read_text()
    assert source.count("s_addr = ") == 1
    assert "INADDR_LOOPBACK" in source


def test_no_benchmark_hides_a_module_of_python() -> None:
    """Some files are run as scripts, so their folder comes first on the path."""
    names = {path.stem for path in (Path(__file__).parents[1] / "benchmarks").glob("*.py")}
    assert not names & sys.stdlib_module_names
