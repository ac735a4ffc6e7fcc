"""Members exchange health reports. Member 1 is group 1. Members 4 to 6 are group 2, which has the keys with {a}."""

import pytest

from raftkv.commands.failures import MEMORY_FULL
from raftkv.commands.replies import OK
from raftkv.errors import ProtocolError
from raftkv.frontend.handlers.info import fields_of
from raftkv.frontend.health_watch import LOOKS_MIN, HealthWatch, own_report
from raftkv.web.metrics import metrics_of
from raftkv.wire.peer import BackupOffer, HealthReport
from tests.support.moving import SPREAD


class Watched:
    def __init__(self, cluster) -> None:
        cluster.add_group(2, [4, 5, 6])
        self.cluster, self.client = cluster, cluster.connect()
        assert self.client.ask(SPREAD) == OK
        self.frontends = {member: cluster.open(member)._frontend for member in (4, 5, 6, 1)}
        self.watches = {member: HealthWatch(frontend) for member, frontend in self.frontends.items()}
        self.logged = []
        log = cluster.frontend.log
        log.warning = log.info = lambda event, **fields: self.logged.append((event, fields.get("kind")))

    def pass_seconds(self, seconds: int = LOOKS_MIN + 1) -> None:
        for _ in range(seconds):
            self.cluster.advance(1000, 50)
            for watch in self.watches.values():
                watch.on_tick()

    @property
    def problems(self) -> list[tuple[str, int]]:
        return [(each.kind, each.group) for each in self.cluster.frontend.reports.problems]


@pytest.fixture
def watched(make_cluster) -> Watched:
    return Watched(make_cluster())


@pytest.mark.long
def test_a_full_group_is_named_at_a_member_of_another_group(watched) -> None:
    watched.pass_seconds()
    assert "In this cluster" not in str(watched.client.ask("MEMORY DOCTOR"))
    memory = watched.frontends[4].memory
    memory.look, memory.excess_bytes = lambda *_: False, 1
    watched.pass_seconds(1)
    assert "shard 2 is out of memory" in str(watched.client.ask("MEMORY DOCTOR"))
    assert watched.client.ask("SET a 1") == MEMORY_FULL.in_group(2)
    assert watched.logged == []
    watched.pass_seconds()
    assert 'raftkv_problem{group="2",kind="memory_full",severity="critical"} 1' in metrics_of(watched.cluster.frontend)
    memory.excess_bytes = 0
    watched.pass_seconds(1)
    assert watched.logged == [("problem_found", "memory_full"), ("problem_resolved", "memory_full")]


def test_a_group_without_the_archive_of_the_others(watched) -> None:
    watched.cluster.replicas[1].backups.offer(BackupOffer())
    watched.pass_seconds()
    assert watched.problems == [("archive_missing", 2)]


@pytest.mark.long
def test_a_dead_group_holds_up_a_move_and_an_acl_change(watched) -> None:
    watched.cluster.cut_off.update((4, 5, 6))
    watched.client.send(b"RAFT.GROUP MOVE 0 1".split())
    watched.cluster.kill(4, 5, 6)
    watched.cluster.connect().send(b"ACL SETUSER app on".split())
    watched.pass_seconds()
    assert watched.problems == [("no_quorum", 2), ("acl_behind", 2), ("move_stuck", 2)]
    assert fields_of(watched.cluster.frontend, "shard")["shard_move_stalled_seconds"] == LOOKS_MIN


@pytest.mark.long
def test_a_silent_member_is_down(watched) -> None:
    watched.pass_seconds(1)
    del watched.watches[6]
    watched.pass_seconds(2 * LOOKS_MIN)
    assert watched.problems == [("member_down", 2)]


@pytest.mark.long
@pytest.mark.parametrize(
    ("lines", "loads"),
    [
        (["GET a", "PING"] * 50, [0, 100]),
        (["INCR a"] * 50, [0, 100]),
        (["MULTI", *["INCR a"] * 50, "EXEC"], [0, 100]),
        (["INCR a", "INCR b"] * 50, [100, 100]),
        (["GET a", "GET b"] * 50, [100, 100]),
    ],
)
def test_load_counts_once_in_the_group_that_executes_it(watched, lines, loads) -> None:
    watched.pass_seconds(1)
    for client in (watched.client, watched.cluster.connect(at=5)):
        client.pipeline(*lines)
    watched.pass_seconds(1)
    frontend = watched.cluster.frontend
    groups = frontend.reports.assess(own_report(frontend)).groups
    assert [each.load.commands_per_s for each in groups.values()] == pytest.approx(loads, rel=0.1)


@pytest.mark.long
@pytest.mark.parametrize("through", [1, 4])
def test_hot_keys_of_cross_shard_commands_are_seen_by_their_owner(watched, through) -> None:
    asker, client = watched.cluster.connect(at=4, resp3=True), watched.cluster.connect(at=through)
    asker.send(b"RAFT.TOPKEYS 900 9".split())
    assert client.ask("MSET {a}1 x b x") == OK
    client.pipeline("INCR {b}n", "INCR {a}2", "INCR {b}n", "INCR {a}2")
    client.ask("MGET {a}3 b")
    client.pipeline("GET b", "GET {a}4", "GET b", "GET {a}4")
    hot = {each[b"key"]: (each[b"reads"], each[b"writes"]) for each in asker.wait()[b"hot"]}
    assert hot == {b"{a}1": (0, 1), b"{a}2": (0, 2), b"{a}3": (1, 0), b"{a}4": (2, 0)}


def test_info_keyspace_counts_all_groups_and_metrics_only_the_own(watched) -> None:
    frontend = watched.cluster.frontend
    assert watched.client.ask("RAFT.GROUP MOVE 1 2") == OK
    watched.client.pipeline("MSET a 1 b 1 c 1 d 1", "EXPIRE a 1000", "EXPIRE b 3000", "SELECT 1", "SET x 1")
    watched.pass_seconds(1)
    keys, expires, mean, _ = fields_of(frontend, "keyspace")["db0"].split(",")
    assert (keys, expires) == ("keys=4", "expires=2")
    assert int(mean.removeprefix("avg_ttl=")) == pytest.approx(2_000_000, abs=5000)
    assert fields_of(frontend, "shard")["shard_db0"].startswith("keys=2,")
    assert 'raftkv_keys{group="1",db="db0"} 2\n' in metrics_of(frontend)
    watched.cluster.kill(4, 5, 6)
    watched.pass_seconds()
    assert fields_of(frontend, "keyspace")["db1"] == "keys=1,expires=0,avg_ttl=0,subexpiry=0"


def test_with_redirects_info_keyspace_has_one_shard_as_in_redis_cluster(make_cluster) -> None:
    watched = Watched(make_cluster(client_routing="redirect"))
    assert watched.cluster.connect(at=4).ask("SET a 1") == OK
    watched.pass_seconds(1)
    assert fields_of(watched.cluster.frontend, "keyspace") == {}


@pytest.mark.parametrize("report", [b"", b"\x80", b"\x83\xa2id\x04\xa5group\x02\xa6groups\x80"])
def test_a_malformed_report_closes_its_link(make_cluster, report) -> None:
    with pytest.raises(ProtocolError):
        make_cluster().frontend.reports.on_message(4, HealthReport(report))
