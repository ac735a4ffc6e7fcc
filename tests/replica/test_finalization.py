"""Held upgrades and their finalization. `tests/integration/test_rollback.py` runs the releases themselves."""

import re

import pytest

from raftkv.commands.replies import OK
from raftkv.errors import WrongMachine
from raftkv.frontend.health_watch import HealthWatch, own_report
from raftkv.health.problems import assess
from raftkv.redis.machine import RedisMachine
from raftkv.replica.system.formats import NEWEST_FORMAT
from raftkv.replica.system.machine_record import MachineRecord
from tests.support.extensions import BLOOM, BLOOM_2, restart_with
from tests.web.test_metrics import samples_of

MACHINES = "tests.support.configured_machines"
OLD, NEW = f"{MACHINES}:RelativeHits", f"{MACHINES}:LaterHits"
HELD = "held until `raftkv upgrade finalize`"


def deploy(cluster, *members, machine="redis", extension="", upgrade="manual"):
    cluster._flags |= {"machine-class": machine, "cluster-upgrade": upgrade}
    restart_with(cluster, extension, *members)


def call(cluster, line, at=1):
    return cluster.connect(at=at).ask(line)


def finalize(cluster, at=1):
    reply = call(cluster, "raft.upgrade finalize", at)
    cluster.advance(600, 50)
    return reply


def upgraded(cluster):
    """The members on which the version of `NEW` is active."""
    return {number for number, each in cluster.replicas.items() if each.system_machine.version_offset == 2}


def status(cluster):
    return assess(own_report(cluster.open(each)._frontend) for each in cluster.replicas).upgrade


@pytest.fixture
def shards(make_cluster):
    cluster = make_cluster(voters=3, machine_class=OLD)
    cluster.add_group(2, [4, 5, 6])
    return cluster


@pytest.mark.long
def test_a_shard_can_be_a_canary(shards):
    for canary in ((4, 5, 6), (1, 2, 3)):
        deploy(shards, *canary, machine=NEW, upgrade="auto")
        assert not upgraded(shards)
        assert status(shards).can_roll_back
        deploy(shards, *canary, machine=OLD, upgrade="auto")
    deploy(shards, *shards.replicas, machine=NEW, upgrade="auto")
    assert upgraded(shards) == {*shards.replicas}
    assert status(shards).summary == []


def test_one_member_holds_all_shards_even_while_it_is_down(shards):
    deploy(shards, 6, machine=NEW)
    deploy(shards, 1, 2, 3, 4, 5, machine=NEW, upgrade="auto")
    assert not upgraded(shards)
    shards.kill(6)
    deploy(shards, 1, machine=NEW, upgrade="auto")
    assert "member 6 is not connected" in finalize(shards).text
    assert not upgraded(shards)

    shards.cut_off_only(set())
    shards.advance(1500, 50)
    assert not upgraded(shards)
    assert [finalize(shards, at=5), finalize(shards, at=2)] == [OK, OK]
    assert upgraded(shards) == {*shards.replicas}


@pytest.mark.long
def test_a_member_that_has_stopped_may_return_with_the_old_version(shards):
    deploy(shards, *shards.replicas, machine=NEW)
    shards.kill(5)
    assert "member 5 is not connected" in finalize(shards).text
    shards._flags["machine-class"] = OLD
    shards.revive(5)
    assert f"member 5 has machine subclass version {RedisMachine.version + 1}" in finalize(shards).text
    assert not upgraded(shards)


@pytest.mark.long
def test_a_shard_waits_for_a_member_that_went_back_during_finalization(shards):
    deploy(shards, *shards.replicas, machine=NEW)
    shards.cut_off_only({4, 5, 6})
    assert call(shards, "RAFT.UPGRADE FINALIZE") == OK
    shards._flags["machine-class"] = OLD
    shards.restart(6)
    shards.cut_off_only(set())
    shards.advance(1500, 50)
    assert upgraded(shards) == {1, 2, 3}
    assert status(shards).summary[::2] == ["upgrade: finalized", "rollback: not possible"]
    deploy(shards, 6, machine=NEW)
    assert upgraded(shards) == {*shards.replicas}


@pytest.mark.long
def test_a_shard_that_is_added_during_a_hold_can_be_rolled_back(make_cluster):
    cluster = make_cluster(voters=3, machine_class=OLD)
    deploy(cluster, 1, 2, 3, machine=NEW)
    cluster.client_port = cluster.open(1)
    cluster.add_group(2, [4])
    assert cluster.replicas[4].machine_info.active_versions() == cluster.replicas[1].machine_info.active_versions()
    deploy(cluster, 4, machine=OLD)


@pytest.mark.long
@pytest.mark.parametrize("machine", ["redis", "register", f"{MACHINES}:Seats", NEW])
def test_a_new_cluster_is_finalized_from_the_start(make_cluster, machine):
    cluster = make_cluster(voters=3, machine_class=machine, cluster_upgrade="manual")
    assert cluster.replicas[3].system_machine.format == NEWEST_FORMAT
    assert (status(cluster).pending, status(cluster).can_roll_back) == ([], False)


@pytest.mark.long
def test_each_version_of_an_extension_is_held_again(make_cluster):
    cluster = make_cluster(voters=3)
    for version, old, new, line in ((1, "", BLOOM, "BLOOM.ADD k a"), (2, BLOOM, BLOOM_2, "BLOOM.BLOCKS k")):
        deploy(cluster, 1, 2, 3, extension=new)
        assert HELD in call(cluster, line, at=2).text
        pending = f"pending: extension bloom version {version}"
        assert status(cluster).summary == [f"upgrade: {HELD}", pending, "rollback: possible"]
        deploy(cluster, 2, extension=old)
        assert re.search(f"member [13] has extension bloom version {version}", finalize(cluster).text)
        deploy(cluster, 2, extension=new)
        assert finalize(cluster) == OK
        assert call(cluster, line, at=2) == 1


@pytest.mark.parametrize(
    ("old", "new", "line", "reply"),
    [("register", "tests.replica.test_versions:Newer", "CLEAR", OK), ("redis", f"{MACHINES}:Hits", "HIT k", 1)],
)
def test_new_commands_of_a_machine_wait_for_finalization(make_cluster, old, new, line, reply):
    cluster = make_cluster(voters=3, machine_class=old)
    deploy(cluster, 1, 2, 3, machine=new)
    assert HELD in call(cluster, line, at=2).text
    deploy(cluster, 3, machine=old)
    deploy(cluster, 3, machine=new)
    assert finalize(cluster) == OK
    assert call(cluster, line, at=2) == reply


def test_options_can_change_during_a_hold(make_cluster):
    cluster = make_cluster(voters=3, machine_class=OLD)
    cluster._flags["machine-options"] = "step=5"
    deploy(cluster, 1, 2, 3, machine=NEW)
    assert call(cluster, "HIT k") == 5
    assert not upgraded(cluster)


def test_a_leader_that_loses_its_quorum_reports_an_unknown_outcome(make_cluster):
    cluster = make_cluster(voters=3, machine_class=OLD)
    deploy(cluster, 1, 2, 3, machine=NEW)
    cluster.cut_off_only({1})
    assert finalize(cluster).text.startswith("UNKNOWN")
    cluster.cut_off_only(set())
    cluster.advance(3000, 50)
    assert finalize(cluster) == OK
    assert upgraded(cluster) == {1, 2, 3}


def test_the_format_of_a_later_release_is_refused(make_cluster):
    system = make_cluster(machine_class="register").replicas[1].system_machine
    with pytest.raises(WrongMachine, match="newer release"):
        system.apply_record(MachineRecord(1, 1, format=NEWEST_FORMAT + 1))


def test_force_finalizes_without_a_lost_shard(shards):
    deploy(shards, 1, 2, 3, machine=NEW, upgrade="auto")
    assert "differ" in call(shards, "RAFT.UPGRADE FINALIZE FORCE").text
    shards.kill(4, 5, 6)
    assert "member 4 is not connected" in finalize(shards).text
    assert call(shards, "RAFT.UPGRADE FINALIZE NOW").text == "ERR syntax error"
    assert call(shards, "RAFT.UPGRADE FINALIZE force", at=2) == OK
    shards.advance(200)
    assert upgraded(shards) == {1, 2, 3}


@pytest.mark.long
@pytest.mark.parametrize("line", ["RAFT.UPGRADE FINALIZE", "RAFT.NODE DEMOTE 3"])
def test_a_change_has_an_unknown_outcome_when_the_link_to_its_shard_breaks(shards, line):
    client = shards.connect(at=5)
    shards.cut_off_only({1})
    client.send(line.encode().split())
    shards.kill(1)
    shards.advance(50)
    assert not client.is_silent
    assert client.receive().text.startswith("UNKNOWN")


def test_the_metrics_follow_an_upgrade(make_cluster):
    cluster = make_cluster()
    deploy(cluster, 1, extension=BLOOM)
    watch = HealthWatch(cluster.open(1)._frontend)

    def metrics():
        cluster.advance(1000, 100)
        watch.on_tick()
        return {
            name for name, value in samples_of(cluster).items() if name.startswith("raftkv_upgrade") and value == "1"
        }

    pending = 'raftkv_upgrade_pending{version="extension bloom version 1"}'
    assert metrics() == {"raftkv_upgrade_held", pending, "raftkv_upgrade_rollback_possible"}
    assert finalize(cluster) == OK
    assert metrics() == {"raftkv_upgrade_held"}
