"""INFO, ROLE, WAIT, RAFT.STATUS, DEBUG, LOLWUT, and the cluster commands that are refused."""

import os
import re
from collections.abc import Callable
from unittest import mock

import pytest

from raftkv.cli.status import show_tables
from raftkv.client.status import read_status
from raftkv.commands.replies import OK, Error, Simple, Verbatim
from raftkv.commands.unsupported import LEFT_OUT
from raftkv.frontend.handlers.info import human
from raftkv.raft.messages import Append
from raftkv.redis.machine import RedisMachine
from raftkv.replica.parts import members as members_part
from raftkv.replica.system.formats import NEWEST_FORMAT
from raftkv.runtime import clock
from raftkv.runtime.memory import resident_bytes
from raftkv.wire.peer import Forward
from tests.support.cluster import Client, Cluster


def info(client: Client, sections: str = "") -> dict[str, str]:
    lines = client.ask(f"info {sections}").decode().splitlines()
    return dict(line.split(":", 1) for line in lines if line and not line.startswith("#"))


@pytest.fixture
def three(make_cluster: Callable[..., Cluster]) -> Cluster:
    """Three members. The clients are connected to the leader."""
    return make_cluster(voters=3)


@pytest.fixture
def follower(make_cluster: Callable[..., Cluster]) -> Client:
    return make_cluster(voters=3, at=2).connect()


# INFO


def test_info_has_every_section_of_redis(client: Client) -> None:
    text = client.ask("info").decode()
    assert re.findall(r"^# (\w+)\r$", text, re.MULTILINE) == [
        *("Server", "Clients", "Memory", "Persistence", "Stats", "Replication"),
        *("CPU", "Modules", "Errorstats", "Cluster", "Raft", "Keyspace"),
    ]
    assert re.fullmatch(r"(# \w+\r\n([^:\r\n]+:[^\r\n]*\r\n)*(\r\n|$))+", text)


def test_no_field_stands_in_two_sections(client: Client) -> None:
    lines = [line for line in client.ask("info").decode().splitlines() if ":" in line]
    lines = [line for line in lines if not line.startswith("module:")]  # one for each module, as in Redis
    assert len(lines) == len(info(client).keys() - {"module"})


def test_sections_can_be_chosen(client: Client) -> None:
    assert client.ask("info CPU cluster").startswith(b"# CPU\r\nused_cpu_sys:")
    assert client.ask("info cluster") == b"# Cluster\r\ncluster_enabled:0\r\n"
    assert client.ask("info nonsense") == b""
    assert info(client, "default cluster").keys() == info(client).keys()
    assert re.findall(r"^# (\w+)\r$", client.ask("info errorstats commandstats").decode(), re.MULTILINE) == [
        *("Commandstats", "Errorstats")
    ]
    for arg in ("all", "everything"):
        more = info(client, f"{arg} cluster").keys() - info(client).keys()
        assert {"cmdstat_info", "latency_percentiles_usec_info"} <= more


def test_info_is_verbatim_in_resp3(cluster: Cluster) -> None:
    assert isinstance(cluster.connect(resp3=True).ask("info"), Verbatim)


def test_info_counts(client: Client, cluster: Cluster) -> None:
    client.ask("set a 1")
    cluster.advance(90_000, step_ms=1000)
    shown = info(client)
    assert (shown["uptime_in_seconds"], shown["uptime_in_days"]) == ("90", "0")
    assert (shown["connected_clients"], shown["total_commands_processed"]) == ("1", "1")
    assert shown["process_id"] == str(os.getpid())
    assert shown["db0"] == "keys=1,expires=0,avg_ttl=0,subexpiry=0"
    assert int(shown["used_memory"]) > 1_000_000
    assert len(shown["run_id"]) == len(shown["master_replid"]) == 40


def test_clients_of_one_pass_share_a_measurement_of_memory(cluster: Cluster, monkeypatch) -> None:
    clients = [cluster.connect() for _ in range(3)]
    monkeypatch.setattr(cluster.frontend.memory, "used_bytes", iter(range(1, 100)).__next__)
    for client in clients:
        client.post([b"INFO", b"memory"])
    cluster.run()
    [shared] = {int(re.search(rb"used_memory:(\d+)", client.receive())[1]) for client in clients}
    assert int(info(clients[0], "memory")["used_memory"]) > shared


def test_replication_on_the_leader(three: Cluster) -> None:
    client = three.connect()
    client.ask("set a 1")
    three.cut_off = {3}
    shown = info(client, "replication")
    assert (shown["role"], shown["connected_slaves"], shown["master_repl_offset"]) == ("master", "1", "3")
    assert shown["slave0"] == "ip=127.0.0.1,port=7002,state=online,offset=3,lag=0"
    assert "slave1" not in shown


def test_replication_on_a_follower(follower: Client) -> None:
    shown = info(follower)
    assert (shown["role"], shown["master_host"], shown["master_port"]) == ("slave", "127.0.0.1", "7001")
    assert (shown["master_link_status"], shown["connected_slaves"]) == ("up", "0")
    assert (shown["raft_role"], shown["raft_leader_id"], shown["raft_voters"]) == ("follower", "1", "1,2,3")


def test_a_follower_tells_about_its_link_and_its_log(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3, at=2)
    client = cluster.connect()
    client.ask("set a 1")
    cluster.advance(100)
    shown = info(client)
    assert (shown["master_last_io_seconds_ago"], shown["master_sync_in_progress"]) == ("0", "0")
    assert shown["slave_read_repl_offset"] == shown["repl_backlog_histlen"] == shown["raft_last"]
    assert (shown["repl_backlog_active"], shown["repl_backlog_first_byte_offset"]) == ("1", "1")
    assert "master_link_down_since_seconds" not in shown
    cluster.cut_off = {1, 3}
    cluster.advance(3000, step_ms=100)
    shown = info(client)
    assert (shown["master_last_io_seconds_ago"], shown["master_link_down_since_seconds"]) == ("-1", "3")


def test_fields_that_dashboards_read(cluster: Cluster, client: Client) -> None:
    before = info(client)
    client.call(b"SCRIPT", b"LOAD", b"return 1")
    client.call(b"EVAL", b"return 1", b"0")
    client.call(b"EVAL", b"return 2", b"0")
    client.ask("GET a")
    shown = info(client)
    assert int(shown["total_reads_processed"]) - int(before["total_reads_processed"]) == 5
    assert (shown["number_of_cached_scripts"], shown["used_memory_lua"], shown["hz"]) == ("2", "16", "10")
    parts = int(shown["used_memory_overhead"]) + int(shown["used_memory_dataset"])
    assert parts == max(int(shown["used_memory"]), int(shown["used_memory_overhead"]))
    assert 0 <= int(shown["lru_clock"]) < 2**24
    cluster.does_jobs = True
    client.ask("bgsave")
    cluster.advance(200)
    assert (shown["rdb_saves"], info(client)["rdb_saves"]) == ("0", "1")


def test_percentiles_can_be_chosen(client: Client) -> None:
    assert client.call(b"CONFIG", b"SET", b"latency-tracking-info-percentiles", b"90.0 99.99") == OK
    client.ask("ping")
    assert re.fullmatch(r"p90=[\d.]+,p99\.99=[\d.]+", info(client, "latencystats")["latency_percentiles_usec_ping"])


@pytest.mark.parametrize("line", ["MODULE LOAD x", "module unload x", "MEMORY MALLOC-STATS"])
def test_a_subcommand_that_is_left_out_gives_the_reason(client: Client, line: str) -> None:
    assert LEFT_OUT["|".join(line.lower().split()[:2])] in client.ask(line).text


@pytest.mark.parametrize(
    ("size", "text"),
    [(0, "0B"), (1023, "1023B"), (1024, "1.00K"), (1536, "1.50K"), (1 << 20, "1.00M"), (3 << 30, "3.00G")],
)
def test_human_readable_sizes(size: int, text: str) -> None:
    assert human(size) == text


@pytest.mark.long
def test_resident_memory_grows_with_the_data() -> None:
    before = resident_bytes()
    held = bytearray(os.urandom(64 << 20))  # so large that it cannot come from memory that earlier tests have freed
    assert resident_bytes() - before > len(held) // 2


# ROLE


def test_role_of_the_leader(three: Cluster) -> None:
    client = three.connect()
    client.ask("set a 1")
    assert client.ask("role") == [b"master", 3, [[b"127.0.0.1", b"7002", b"3"], [b"127.0.0.1", b"7003", b"3"]]]
    three.cut_off = {2}
    assert client.ask("role")[2] == [[b"127.0.0.1", b"7003", b"3"]]


def test_role_of_a_follower(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3, at=2)
    follower = cluster.connect()
    cluster.advance(100)  # the next heartbeat has the new commit index
    assert follower.ask("role") == [b"slave", b"127.0.0.1", 7001, b"connected", 2]


def test_role_without_a_leader(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3, at=2)
    client = cluster.connect()
    cluster.advance(100)
    cluster.cut_off = {2}
    cluster.advance(1000)
    assert client.ask("role") == [b"slave", b"", 0, b"connect", 2]
    assert info(client)["master_link_status"] == "down"


# WAIT


def test_an_acknowledged_write_is_on_a_majority_already(three: Cluster) -> None:
    client = three.connect()
    three.cut_off = {3}
    assert client.pipeline("set a 1", "wait 1 0", "wait 0 0") == [OK, 1, 1]


def test_wait_waits_for_the_last_member(three: Cluster) -> None:
    client = three.connect()
    three.cut_off = {3}
    client.send([b"SET", b"a", b"1"], [b"WAIT", b"2", b"0"], [b"PING"])
    assert client.receive() == OK
    three.advance(300)
    assert client.is_silent
    three.cut_off = set()
    three.advance(1000)
    assert [client.receive(), client.receive()] == [2, Simple("PONG")]


def test_wait_gives_up_after_its_time(three: Cluster) -> None:
    client = three.connect()
    three.cut_off = {3}
    client.send([b"SET", b"a", b"1"], [b"WAIT", b"5", b"100"])
    assert client.receive() == OK
    three.advance(90)
    assert client.is_silent
    three.advance(10)
    assert client.receive() == 1


@pytest.mark.parametrize("timeout", [b"2000", b"0"])
def test_wait_on_a_follower_counts_all_members(three: Cluster, timeout: bytes) -> None:
    client = three.connect(at=2)
    client.send([b"SET", b"a", b"1"], [b"WAIT", b"2", timeout])
    assert client.receive() == OK
    assert not client.is_silent
    assert client.receive() == 2


@pytest.mark.slow
@pytest.mark.parametrize("leader", [1, 2])
def test_wait_on_a_follower_waits_for_the_last_member(three: Cluster, leader: int) -> None:
    client = three.connect(at=2)
    three.cut_off = {3}
    assert client.pipeline("set a 1", "wait 2 50") == [OK, 1]
    client.send([b"WAIT", b"2", b"0"])
    if leader == 2:
        three.replicas[1].node.transfer_leadership(2)
    three.advance(100)
    assert three.replicas[leader].leads
    assert client.is_silent
    three.cut_off = set()
    three.advance(1000)
    assert not client.is_silent
    assert client.receive() == 2


def test_wait_on_a_follower_does_not_trust_its_own_commit_index(three: Cluster) -> None:
    client = three.connect(at=2)
    three.advance(1100)
    take = three.replicas[2].on_message
    three.replicas[2].on_message = lambda sender, message: isinstance(message, Append) or take(sender, message)
    assert three.connect().ask("set a 1") == OK
    assert client.ask("wait 2 50") == 1


def test_wait_with_a_leader_of_0_2_0_counts_the_majority(three: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(members_part, "MATCHES", b"unknown there")
    client, seen = three.connect(at=2), three.noted(1, Forward)
    client.send([b"WAIT", b"2", b"3000"])
    three.advance(3000)
    assert client.receive() == 1
    assert 1 < len(seen) < 30


def test_a_follower_tells_the_offsets_of_the_others(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3, at=2, client_routing="redirect")
    client, leader = cluster.connect(resp3=True), cluster.connect(at=1)
    leader.ask("set a 1")
    cluster.advance(1100)
    offset = leader.ask("role")[1]
    replicas = client.ask(f"sentinel replicas {cluster.frontend.settings.cluster.sentinel_name}")
    assert [int(each[b"slave-repl-offset"]) for each in replicas] == [offset] * 2
    [shard] = client.ask("cluster shards")
    assert [each[b"replication-offset"] for each in shard[b"nodes"]] == [offset] * 3


def test_wait_ends_when_the_member_stops(three: Cluster) -> None:
    client = three.connect()
    client.send([b"WAIT", b"3", b"0"])
    three.frontend.is_stopping = True
    three.advance(10)
    assert client.receive() == 2
    assert not client.connection.busy


def test_a_client_that_waits_may_leave(three: Cluster) -> None:
    client = three.connect()
    client.send([b"WAIT", b"3", b"0"])
    client.connection.close("gone")
    assert not three.frontend.polling.clients


@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("wait x 1", "ERR value is not an integer or out of range"),
        ("wait 1 x", "ERR timeout is not an integer or out of range"),
        ("wait 1 -1", "ERR timeout is negative"),
        ("wait 1", "ERR wrong number of arguments for 'wait' command"),
    ],
)
def test_wait_refuses(client: Client, line: str, text: str) -> None:
    assert client.ask(line) == Error(text)


# RAFT.STATUS


def test_status_of_the_leader(three: Cluster) -> None:
    client = three.connect(resp3=True)
    client.ask("set a 1")
    three.cut_off = {3}
    client.ask("set a 2")
    status = client.ask("raft.status")
    peers = status.pop(b"peers")
    assert status == {
        b"id": 1,
        b"role": b"leader",
        b"term": 1,
        b"leader": 1,
        b"leader_address": b"127.0.0.1:7001",
        b"commit": 4,
        b"applied": 4,
        b"last": 4,
        b"synced": 4,
        b"disk_stalled_ms": 0,
        b"commits_stalled_ms": 0,
        b"leader_silent_ms": 0,
        b"backlog_ms": 0,
        b"stays_behind": 0,
        b"replaying": 0,
        b"first": 1,
        b"quorum": 2,
        b"cluster_id": three.frontend.cluster_id.encode(),
        b"history": three.frontend.replica.machine_info.history().hex().encode(),
        b"founders": {b"%d" % member: b"127.0.0.1:%d" % (8000 + member) for member in (1, 2, 3)},
        b"voters": [1, 2, 3],
        b"uncounted": [],
        b"outgoing": [],
        b"learners": [],
        b"transferring_to": None,
        b"snapshot": None,
        b"verified": None,
        b"uptime_ms": 100,
        b"clock_offset_ms": 0,
        b"machine": b"redis",
        b"machine_version": RedisMachine.version,
        b"machine_version_effective": RedisMachine.version,
        b"versions_active": [
            b"data format %d" % NEWEST_FORMAT,
            b"machine redis version %d" % RedisMachine.version,
            b"extension json version 1",
            b"extension search version 1",
        ],
        b"versions_pending": [],
        b"holds_upgrade": 0,
        b"link_failures": [],
        b"caught_up": 1,
        b"expects_peers": 0,
        b"cluster_name": b"raftkv",
        b"address_mismatch": None,
        b"sessions": 0,
        b"outbox": 0,
        b"effects_run": 0,
        b"effects_failed": 0,
        b"effects_dropped": 0,
        b"effects_given_up": 0,
        b"unusable_data": 0,
        b"events": [],
    }
    late = {b"match": 3, b"lag": 1, b"connected": 0, b"last_heard_ms": None}
    assert {name: peers[1][name] for name in late} == late
    assert (peers[0][b"match"], peers[0][b"next"], peers[0][b"lag"], peers[0][b"last_heard_ms"]) == (4, 5, 0, 0)
    assert [peer[b"machine_version"] for peer in peers] == [RedisMachine.version] * 2
    assert (peers[0][b"address"], peers[0][b"client_address"]) == (b"127.0.0.1:8002", b"127.0.0.1:7002")


def test_status_tells_when_a_lost_member_was_heard_last(three: Cluster) -> None:
    client = three.connect(resp3=True)
    three.cut_off = {3}
    three.frontend.links.lost_heard_ms[3] = three.frontend.now_ms() - 40_000
    lost = client.ask("raft.status")[b"peers"][1]
    assert (lost[b"connected"], lost[b"last_heard_ms"]) == (0, 40_000)


def test_status_of_a_follower_does_not_show_other_members_logs(follower: Client) -> None:
    follower.connection.resp3 = True
    status = follower.ask("raft.status")
    assert (status[b"role"], status[b"leader"]) == (b"follower", 1)
    assert [(peer[b"id"], peer[b"match"], peer[b"lag"]) for peer in status[b"peers"]] == [
        (1, None, None),
        (3, None, None),
    ]


def test_the_command_line_can_show_it(three: Cluster, capsys: pytest.CaptureFixture[str]) -> None:
    status = read_status(three.connect(resp3=True).ask("raft.status"))
    show_tables({"127.0.0.1:7001": status})
    members, followers = capsys.readouterr().out.split("\n\n")
    assert len(members.splitlines()) == 2
    assert len(followers.splitlines()) == 4


# The rest


def test_debug_is_refused_unless_enabled(client: Client) -> None:
    for line in ("debug sleep 0", "debug help", "debug foo"):
        assert client.ask(line).text.startswith("ERR DEBUG command not allowed. If the enable-debug-command option")


@pytest.mark.parametrize(("word", "seconds"), [("1.5", 1.5), ("0", 0.0), ("x", 0.0), ("-1", 0.0), ("nan", 0.0)])
def test_debug_sleep(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch, word: str, seconds: float
) -> None:
    slept: list[float] = []
    monkeypatch.setattr(clock, "sleep", slept.append)
    client = make_cluster(redis_enable_debug_command="yes").connect()
    assert client.ask(f"debug sleep {word}") == OK
    assert slept == [seconds]
    text = "ERR unknown subcommand or wrong number of arguments for 'sleep'. Try DEBUG HELP."
    assert client.ask("debug sleep") == Error(text)


def test_there_is_no_redis_cluster(client: Client) -> None:
    refused = Error("ERR This instance has cluster support disabled")
    lines = ("cluster slots", "cluster INFO", "readonly", "readwrite", "asking")
    assert client.pipeline(*lines) == [refused] * len(lines)
    assert client.ask("cluster foo") == Error("ERR unknown subcommand 'foo'. Try CLUSTER HELP.")


def test_lolwut_draws_every_member(three: Cluster) -> None:
    client = three.connect()
    picture = client.ask("lolwut").decode()
    assert all(f"= {number}  =" in picture for number in (1, 2, 3))
    assert picture.count(">>") == 1
    assert picture.endswith("Redis ver. 7.4.0\n")
    assert client.ask("lolwut version x") == Error("ERR value is not an integer or out of range")


@pytest.mark.internal_errors("asked='snapshot'")
def test_info_describes_the_current_and_the_last_snapshot(three: Cluster) -> None:
    client, taker = three.connect(), three.replicas[1].snapshots.taker

    def fields() -> dict[bytes, bytes]:
        lines = client.ask("info persistence").splitlines()
        return dict(line.split(b":", 1) for line in lines if b":" in line)

    assert fields()[b"rdb_bgsave_in_progress"] == b"0"
    assert fields()[b"rdb_last_bgsave_status"] == b"ok"
    assert client.ask("lastsave") == int(fields()[b"rdb_last_save_time"]) > 0  # as if saved at the start
    client.ask("bgsave")
    three.advance(10)
    assert fields()[b"rdb_bgsave_in_progress"] == b"1"
    taker.fail(OSError("no space"))
    three.advance(10)
    assert fields()[b"rdb_bgsave_in_progress"] == b"0"
    assert fields()[b"rdb_last_bgsave_status"] == b"err"


def test_waitaof_counts_the_members_that_have_synced(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3)
    client = cluster.connect()
    assert client.pipeline("set a 1", "waitaof 1 2 0")[1] == [1, 2]
    cluster.cut_off.add(3)
    assert client.pipeline("set a 2", "waitaof 0 2 100")[1] == [1, 1]
    assert client.ask("waitaof 2 0 0").text == "ERR value is out of range, value must between 0 and 1"
    assert client.ask("waitaof 0 -1 0").text == "ERR value is out of range, must be positive"
    unsynced = make_cluster(storage_fsync="off").connect()
    assert unsynced.ask("waitaof 0 0 0") == [0, 0]
    assert "storage.fsync is off" in unsynced.ask("waitaof 1 0 0").text


def test_info_asks_the_machine_at_most_once(cluster, client):
    machine = cluster.replicas[1].machine
    with mock.patch.object(type(machine), "info", wraps=machine.info) as asked:
        info(client, "server")
        assert asked.call_count == 0
        info(client, "everything")
        assert asked.call_count == 1
