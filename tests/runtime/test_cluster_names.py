"""A member without data does not join a cluster with another name. The members run in this process."""

from contextlib import asynccontextmanager

import pytest
import trio

import raftkv
from raftkv.client.status import MemberStatus
from raftkv.errors import CommandError, Unavailable
from raftkv.redis.engine.versions import GROUPS_SINCE
from raftkv.runtime.joining import auto_joining, cluster_setup, joining
from raftkv.runtime.joining.joining import OtherName, check_name
from raftkv.server import planning
from raftkv.server.embed import local_members
from raftkv.settings import ClusterSettings, Settings
from tests.support.embedding import FAST
from tests.support.waiting import let_run_until

BOTH_NAMES = "has the cluster.name 'production', and this member has 'staging'"
UNCONFIRMED = "cluster_name_unconfirmed"


class Members:
    """A member's directory and peer port belong to its `place`."""

    def __init__(self, directory, peers, caplog):
        self.directory, self.peers, self._caplog = directory, peers, caplog

    def open(self, place, name, join=(), **more):
        settings = FAST | {"cluster.name": name, "cluster.join": ",".join(self.peers[each] for each in join)}
        settings |= {"node.id": place, "peer.port": int(self.peers[place].rpartition(":")[2])}
        settings |= {key.replace("_", ".", 1): value for key, value in more.items()}
        return raftkv.open_server(data=self.directory / str(place), settings=settings)

    @asynccontextmanager
    async def founder(self, place, name):
        async with self.open(place, name) as server:
            await wait_status(server, lambda status: status[b"machine_version_effective"] >= GROUPS_SINCE)
            yield server

    def warnings(self, text):
        return [each.message for each in self._caplog.records if each.levelname == "WARNING" and text in each.message]

    async def wait_refused(self):
        await let_run_until("the log has both names", lambda: self.warnings(BOTH_NAMES))


@pytest.fixture
def members(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(joining, "RETRY_S", 0.05)
    monkeypatch.setattr(auto_joining, "RETRY_S", 0.05)
    monkeypatch.setattr(joining, "ANSWER_S_MAX", 60.0)
    with local_members(4) as peers:
        yield Members(tmp_path, peers, caplog)


async def call(server, *argv):
    async with raftkv.connect([f"127.0.0.1:{server.port}"]) as client:
        return await client.call(*argv)


async def wait_status(server, condition):
    async def holds():
        return condition(await call(server, "RAFT.STATUS"))

    await let_run_until("the status is as expected", holds)


async def wait_voters(server, count):
    await wait_status(server, lambda status: len(status[b"voters"]) == count and not status[b"outgoing"])


async def assert_alone(server):
    status = await call(server, "RAFT.STATUS")
    assert (status[b"peers"], status.get(b"groups")) == ([], None)


@pytest.mark.parametrize(
    ("own", "other", "known_id", "is_refused"),
    [
        ("staging", "production", "", True),
        ("staging", "production", "b2", True),
        ("staging", "production", "a1", False),
        ("staging", "staging", "", False),
        ("staging", "raftkv", "", False),
        ("raftkv", "production", "", False),
    ],
)
def test_only_two_different_names_are_refused(own, other, known_id, is_refused):
    arguments = Settings(cluster=ClusterSettings(name=own)), MemberStatus(cluster_id="a1", cluster_name=other), known_id
    if is_refused:
        with pytest.raises(OtherName, match=BOTH_NAMES):
            check_name(*arguments)
    else:
        check_name(*arguments)


@pytest.mark.slow
async def test_an_empty_member_does_not_join_another_cluster(members):
    async with members.founder(1, "production") as production, members.open(2, "staging", [1], node_id="auto"):
        await members.wait_refused()
        await assert_alone(production)


@pytest.mark.long
@pytest.mark.parametrize("number", [2, "auto"])
async def test_it_begins_no_shard_there(members, number):
    async with members.founder(1, "production") as production:
        async with members.open(2, "staging", [1], node_id=number, cluster_group=2):
            await members.wait_refused()
        await assert_alone(production)


@pytest.mark.long
async def test_a_fixed_id_and_the_command_are_refused_with_both_names(members, monkeypatch):
    monkeypatch.setattr(planning, "PATIENCE_S", 3)
    monkeypatch.setattr(cluster_setup, "JOIN_S_MAX", 3)
    async with members.founder(1, "production") as production:
        with pytest.raises(Unavailable, match=BOTH_NAMES):
            async with members.open(2, "staging", [1, 4]):
                pass
        async with members.open(3, "staging", cluster_wait=True) as waiting:
            with pytest.raises(CommandError, match=BOTH_NAMES):
                await call(waiting, "RAFT.CLUSTER", "JOIN", members.peers[1])
        await assert_alone(production)


@pytest.mark.long
@pytest.mark.parametrize("number", [3, "auto"])
async def test_it_goes_on_to_its_other_addresses(members, number):
    async with members.founder(1, "production") as production, members.founder(2, "staging") as staging:
        async with members.open(3, "staging", [1, 2], node_id=number):
            await wait_voters(staging, 2)
        await assert_alone(production)


@pytest.mark.long
async def test_the_name_of_the_leader_counts_behind_a_member_without_one(members):
    async with members.founder(1, "production") as production, members.open(2, "raftkv", [1]):
        await wait_voters(production, 2)
        async with members.open(3, "staging", [2], node_id="auto"):
            await members.wait_refused()
        assert len((await call(production, "RAFT.STATUS"))[b"peers"]) == 1


@pytest.mark.long
@pytest.mark.parametrize("number", [2, "auto"])
@pytest.mark.parametrize(
    ("own", "other", "warnings"),
    [("staging", "raftkv", 1), ("raftkv", "production", 0), ("production", "production", 0), ("raftkv", "raftkv", 0)],
)
async def test_it_joins_with_a_warning_only_if_it_alone_has_a_name(members, number, own, other, warnings):
    async with members.founder(1, other) as first, members.open(2, own, [1], node_id=number):
        await wait_voters(first, 2)
    assert (len(members.warnings(UNCONFIRMED)), members.warnings("has not joined")) == (warnings, [])


@pytest.mark.long
@pytest.mark.parametrize("rebuild", [False, True])
@pytest.mark.parametrize("number", [3, "auto"])
async def test_a_member_with_data_is_not_refused_for_its_name(members, number, rebuild):
    async with members.founder(1, "production") as first, members.open(2, "production", [1]):
        await wait_voters(first, 2)
        async with members.open(3, "production", [1], node_id=number) as third:
            await wait_voters(third, 3)
        await call(first, "SET", "k", "v")
        last = (await call(first, "RAFT.STATUS"))[b"commit"]
        async with members.open(3, "staging", [1], node_id=number, cluster_rebuild=rebuild) as third:
            await wait_status(third, lambda status: status[b"applied"] >= last and status[b"id"] in status[b"voters"])
    assert members.warnings("cluster.name") == []


@pytest.mark.long
async def test_a_renamed_member_rebuilds_through_a_member_of_another_shard(members):
    async with members.founder(1, "production"), members.open(2, "production", [1], cluster_group=2) as second:
        await wait_voters(second, 1)
        async with members.open(3, "production", [1], cluster_group=2) as third:
            await wait_voters(third, 2)
            async with members.open(4, "production", [1], cluster_group=2) as fourth:
                await wait_voters(fourth, 3)
            async with members.open(4, "staging", [1], cluster_group=2, node_id="auto", cluster_rebuild=True) as fourth:
                await wait_status(
                    fourth, lambda status: members.warnings(BOTH_NAMES) or status[b"id"] in status[b"voters"]
                )
    assert members.warnings("cluster.name") == []


@pytest.mark.long
async def test_a_founder_with_data_may_get_a_name_beside_cluster_join(members):
    async with members.founder(1, "raftkv") as first, members.open(2, "raftkv", [1]):
        await wait_voters(first, 2)
        await call(first, "SET", "k", "v")
    async with members.open(2, "production", [1]), members.open(1, "production", [2]) as first:
        assert await call(first, "GET", "k") == b"v"


@pytest.mark.long
async def test_a_rebuild_takes_no_vote_from_a_member_of_another_cluster(members):
    async def rebuild():
        async with members.open(3, "staging", [1], node_id=2, cluster_rebuild=True):
            pass

    async with members.founder(1, "production") as production, trio.open_nursery() as nursery:
        async with members.open(2, "production", [1]):
            await wait_voters(production, 2)
            nursery.start_soon(rebuild)
            await members.wait_refused()
            assert (await call(production, "RAFT.STATUS"))[b"voters"] == [1, 2]
        nursery.cancel_scope.cancel()
