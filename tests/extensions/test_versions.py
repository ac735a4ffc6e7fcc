"""Activation and upgrades by a rolling restart, and members that lack what the log needs."""

import pytest

from raftkv.commands.replies import OK
from raftkv.errors import WrongMachine
from tests.support.extensions import BLOOM, BLOOM_2, restart_with

TRY_IN_SCRIPT = "EVAL redis.call('rpush','tried',cjson.encode(redis.pcall('bloom.add','k',unpack(ARGV)))) 0"


def versions(cluster) -> set[int]:
    return {each.system_machine.active_extensions.get("bloom", (0,))[0] for each in cluster.replicas.values()}


def assert_same_state(cluster) -> None:
    cluster.advance(200, 100)
    cluster.frontend = cluster.open(2)._frontend  # the replay takes its settings
    replicas = [*cluster.replicas.values(), cluster.replayed(1)]
    assert len({(each.machine.state_hash(), each.system_machine.digest()) for each in replicas}) == 1


@pytest.mark.parametrize("last", [1, 3], ids=["leader last", "follower last"])
def test_an_extension_is_unknown_until_all_members_have_it(make_cluster, last):
    cluster = make_cluster(voters=3, redis_default_extensions="no")
    restart_with(cluster, BLOOM, *sorted({1, 2, 3} - {last}))
    client = cluster.connect(at=2)
    session = client.ask("RAFT.SESSION OPEN")
    for line in ("BLOOM.ADD k a", "BLOOM.EXISTS k a", f"RAFT.ONCE {session} 1 BLOOM.ADD k a"):
        assert f"extension 'bloom' on every member, and member {last} has not" in client.ask(line).text
    assert "'bloom'" in client.pipeline("MULTI", "SET k 1", "BLOOM.ADD k a", "EXEC")[-1].text
    assert client.pipeline(f"{TRY_IN_SCRIPT} a", "EXISTS k", "MODULE LIST") == [None, 0, []]
    assert b"extension_bloom:loaded=1,active=0" in client.ask("INFO modules")
    assert_same_state(cluster)
    restart_with(cluster, BLOOM, last)
    assert client.pipeline(f"{TRY_IN_SCRIPT} a", "BLOOM.EXISTS k a") == [None, 1]
    assert_same_state(cluster)


def test_each_entry_is_executed_by_the_version_of_its_time(make_cluster):
    cluster = make_cluster(voters=3, extension=BLOOM)
    restart_with(cluster, BLOOM_2, 2, 1)
    client = cluster.connect(at=2)
    session = client.ask("RAFT.SESSION OPEN")
    assert client.pipeline("BLOOM.ADD k OLD", f"{TRY_IN_SCRIPT} a b") == [1, None]
    for line in ("BLOOM.BLOCKS k", "BLOOM.ADD k a b", f"RAFT.ONCE {session} 1 BLOOM.ADD k a b"):
        assert "needs version 2" in client.ask(line).text
    assert_same_state(cluster)
    restart_with(cluster, BLOOM_2, 3)
    assert client.pipeline("BLOOM.ADD k NEW b", "BLOOM.BLOCKS k") == [2, 1]
    assert client.pipeline(*(f"BLOOM.EXISTS k {item}" for item in ("OLD", "old", "NEW", "new"))) == [1, 0, 0, 1]
    assert_same_state(cluster)


@pytest.mark.long
@pytest.mark.parametrize("from_snapshot", [False, True])
@pytest.mark.parametrize(
    ("active", "loaded", "advice"),
    [
        (BLOOM, "", "--extension"),
        (BLOOM_2, BLOOM, "install that version"),
        (BLOOM, "tests.support.extensions:without_previous", "pass version 1 as previous="),
        (BLOOM, "tests.support.extensions:edited", "declare it again"),
    ],
)
def test_a_member_that_lacks_the_version_names_it(make_cluster, active, loaded, advice, from_snapshot):
    cluster = make_cluster(voters=3, extension=active)
    cluster.does_jobs = True
    cluster.connect(at=2).pipeline("BLOOM.ADD k a", "RAFT.SNAPSHOT NOW" if from_snapshot else "PING")
    with pytest.raises(WrongMachine, match=f"of the extension 'bloom'.*{advice}"):
        restart_with(cluster, loaded, 2)
    restart_with(cluster, active, 2)
    assert cluster.connect(at=2).ask("BLOOM.EXISTS k a") == 1


def test_a_member_that_is_down_delays_the_activation(make_cluster):
    cluster = make_cluster(voters=3)
    restart_with(cluster, BLOOM, 1, 3)
    cluster.kill(3)
    restart_with(cluster, BLOOM, 2)
    assert versions(cluster) == {0}


@pytest.mark.long
def test_activation_waits_for_all_shards(make_cluster):
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4, 5, 6])
    for extension, version, line in ((BLOOM, 1, "BLOOM.ADD k a"), (BLOOM_2, 2, "BLOOM.ADD k a b")):
        restart_with(cluster, extension, 1, 2, 3, 4, 5)
        assert versions(cluster) == {version - 1}
        assert "member 6 has not" in cluster.connect(at=2).ask(line).text
        restart_with(cluster, extension, 6)
        assert versions(cluster) == {version}


def test_a_new_shard_takes_the_active_version_or_stops(make_cluster):
    cluster = make_cluster(extension=BLOOM)
    cluster._flags["extension"] = BLOOM_2
    cluster.add_group(2, [2])
    client = cluster.connect()
    assert client.pipeline("BLOOM.ADD k A", "RAFT.GROUP MOVE 0 2", "BLOOM.EXISTS k A") == [1, OK, 1]
    assert versions(cluster) == {1}
    cluster._flags["extension"] = ""
    with pytest.raises(WrongMachine, match="extension 'bloom'"):
        cluster.add_group(3, [3])


@pytest.mark.parametrize(
    ("active", "loaded", "line"), [("", BLOOM, "BLOOM.ADD a x"), (BLOOM, BLOOM_2, "BLOOM.ADD a x y")]
)
def test_a_cross_shard_transaction_waits_for_the_activation_as_a_whole(make_cluster, active, loaded, line):
    cluster = make_cluster(extension=active)
    cluster.add_group(2, [2])
    assert cluster.connect().ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK  # with the key a
    restart_with(cluster, loaded, 1)
    client, transaction = cluster.connect(at=1), ("MULTI", "INCR b", line, "EXEC")
    reply = client.pipeline(*transaction)[-1]
    assert client.ask("EXISTS a b") == 0, reply
    assert "member 2 has not" in reply.text
    restart_with(cluster, loaded, 2)
    assert client.pipeline(*transaction)[-1][0] == 1
