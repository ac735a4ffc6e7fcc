"""How a member begins or joins another group than 1, and when it is refused. The members run in this process."""

import shutil
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial

import pytest
import trio

import raftkv
from raftkv import config
from raftkv.datadir import auto_id, origin
from raftkv.datadir.origin import ClusterOrigin
from raftkv.errors import CommandError, ConfigError, NotDone, Removed
from raftkv.machine.lineage import MINIMUM_BASE_VERSION
from raftkv.redis.engine.versions import GROUPS_SINCE
from raftkv.redis.machine import RedisMachine
from raftkv.runtime.joining import auto_joining, cluster_setup, joining
from raftkv.runtime.peers import commands
from raftkv.runtime.peers.streams import PROBE_REPLY
from raftkv.runtime.reporting.logs import library_log
from raftkv.server.embed import local_members
from raftkv.sharding.sharing import Sharing
from raftkv.storage.files import Files
from tests.support.waiting import let_run_until

BEGUN = ClusterOrigin("b0b", {2: "127.0.0.1:1"}, group=2, first_cluster_id="a1", is_unlisted=True)


class Members:
    """Member 1 is group 1. A member's directory and ports belong to its `place`."""

    def __init__(self, directory, peers):
        self.directory, self.peers = directory, peers
        self.first = None

    def settings(self, place, **more):
        given = {"node.id": place, "node.data_dir": str(self.directory / str(place)), "storage.fsync": "off"}
        given |= {"client.port": 0, "peer.port": int(self.peers[place].rpartition(":")[2])}
        given |= {"storage.segment_bytes": 4194304}
        if place != 1:
            given |= {"cluster.group": 2, "cluster.join": self.peers[1]}
        return config.with_values(given | {name.replace("_", ".", 1): each for name, each in more.items()}, "test")

    def open(self, place, machine="redis", **more):
        return raftkv.open_server(machine, settings=self.settings(place, **more))

    async def wait_listed(self, *groups):
        """Wait until the list has groups with so many members, and a leader of each. Returns the list."""

        async def listed():
            async with joining.connected(self.settings(1), self.peers[1], library_log(1)) as client:
                found = await client.call("RAFT.GROUP", "LIST")
            return [each[b"leader"] and len(each[b"members"]) for each in found] == list(groups) and found

        return await let_run_until("the groups are listed", listed)

    async def refusal(self, place, family=ConfigError, **more):
        with pytest.raises(family) as raised, trio.fail_after(120):
            async with self.open(place, **more):
                await trio.sleep_forever()
        return str(raised.value)

    async def call(self, *argv):
        async with raftkv.connect([f"127.0.0.1:{self.first.port}"]) as client:
            return await client.call(*argv)


@pytest.fixture
def members(tmp_path, monkeypatch):
    monkeypatch.setattr(joining, "RETRY_S", 0.05)
    monkeypatch.setattr(auto_joining, "RETRY_S", 0.05)
    monkeypatch.setattr(joining, "ANSWER_S_MAX", 60.0)
    monkeypatch.setattr(cluster_setup, "JOIN_S_MAX", 60.0)
    with local_members(4) as peers:
        yield Members(tmp_path, peers)


@asynccontextmanager
async def first_group(members):
    async with members.open(1) as members.first:

        async def is_upgraded():
            return (await members.call("RAFT.STATUS"))[b"machine_version_effective"] >= GROUPS_SINCE

        await let_run_until("it can have groups", is_upgraded)
        yield


async def test_a_peer_port_is_known_although_its_member_has_just_got_its_cluster(nursery, monkeypatch):
    monkeypatch.setattr(commands, "PROBE_S_MAX", 60.0)
    replies = [b"", PROBE_REPLY]

    async def answer(stream):
        await stream.receive_some()
        await stream.send_all(replies.pop(0))

    [listener] = await nursery.start(partial(trio.serve_tcp, answer, 0, host="127.0.0.1"))
    assert await commands.is_peer_port(f"127.0.0.1:{listener.socket.getsockname()[1]}")


def test_the_file_of_one_group_says_nothing_of_groups(tmp_path):
    origin.store(Files(), str(tmp_path), ClusterOrigin("a1", {1: "a:1"}))
    expected = '{"cluster_id":"a1","members":{"1":"a:1"},"name":"","began_empty":null,"history":""}\n'
    assert (tmp_path / "CLUSTER").read_text() == expected


def test_a_member_that_begins_a_group_keeps_its_automatic_number(tmp_path):
    origin.store(Files(), str(tmp_path), BEGUN)
    assert auto_id.examine(Files(), str(tmp_path), "cluster.rebuild is set") == auto_id.Stored(2)


@pytest.mark.parametrize("number", [2, "auto"])
async def test_settings_that_do_not_fit_the_group_are_refused(members, number):
    assert "needs machine.class = redis" in await members.refusal(2, machine="register", node_id=number)
    origin.store(Files(), str(members.directory / "2"), BEGUN)
    for group in (1, 3):
        assert "has the data of shard 2" in await members.refusal(2, cluster_group=group, node_id=number)


async def test_only_group_1_begins_without_the_others(members):
    assert "needs cluster.join" in await members.refusal(2, cluster_join="")
    with pytest.raises(ConfigError, match="only shard 1 begins with"):
        members.settings(2, cluster_members=members.peers)


@pytest.mark.long
@pytest.mark.parametrize("group", [1, 2, 3])
async def test_members_and_groups_are_added_while_a_database_is_spread(members, group):
    async with first_group(members), members.open(2):
        await members.wait_listed(1, 1)
        await members.call("RAFT.GROUP", "MOVE", 0, 2, "SLOTS", 0, 99)
        refusal = await members.refusal(3, cluster_group=group, redis_databases=15)
        assert "has 16 databases, and this member has 15" in refusal
        async with members.open(3, cluster_group=group):
            await members.wait_listed(*{1: (2, 1), 2: (1, 2), 3: (1, 1, 1)}[group])


async def test_a_member_without_the_password_is_told_where_to_put_it(members):
    async with members.open(1, client_requirepass="a long password") as first:
        with pytest.raises(CommandError, match=r"has a password\. Give it to this member: RAFTKV_CLIENT_REQUIREPASS"):
            await joining.status_of(members.settings(2), f"127.0.0.1:{first.port}", library_log(2))


@pytest.mark.long
async def test_a_member_that_does_not_fit_neither_begins_nor_joins_a_group(members):
    async with first_group(members):
        assert "member 1 is in group 1" in await members.refusal(2, node_id=1)
        assert "has 16 databases, and this member has 4" in await members.refusal(2, redis_databases=4)
        async with members.open(2):
            await members.wait_listed(1, 1)
            assert "member 2 is in group 2" in await members.refusal(3, node_id=2, cluster_group=1)
            assert "member 1 is in group 1" in await members.refusal(3, node_id=1)
        shutil.rmtree(members.directory / "2")
        assert "member 2 is the only member of group 2" in await members.refusal(2)
        await members.call("RAFT.GROUP", "REMOVE", 2)
        for number in (3, "auto"):
            assert "group 2 was removed once" in await members.refusal(3, node_id=number)
        assert not (members.directory / "3" / "CLUSTER").exists(), "it may begin another group"


@pytest.mark.long
@pytest.mark.parametrize("number", [2, "auto"])
@pytest.mark.parametrize("crash", ["before it asks", "after it is listed", "and another one is first"])
async def test_a_member_that_begins_a_group_goes_on_after_a_crash(members, monkeypatch, crash, number):
    async with first_group(members), AsyncExitStack() as stack:
        store = origin.store

        def store_and_crash(*args):
            store(*args)
            if crash != "after it is listed":
                raise NotDone("crash")

        with monkeypatch.context() as patch, pytest.raises(NotDone, match="crash"):  # noqa: PT012
            patch.setattr(origin, "store", store_and_crash)
            await joining.group_begun_at(members.settings(2), members.peers[1], library_log(2))
            raise NotDone("crash")
        stored = partial(origin.load, Files(), str(members.directory / "2"))
        begun = stored()
        assert begun.is_unlisted
        is_late = crash == "and another one is first"
        if is_late:
            await stack.enter_async_context(members.open(3))
            await members.wait_listed(1, 1)
        async with members.open(2, node_id=number):
            _, listed = await members.wait_listed(1, 1 + is_late)
            await let_run_until("the mark is gone", lambda: (it := stored()) and not it.is_unlisted)
        assert (listed[b"cluster_id"].decode() != begun.cluster_id) == is_late
        assert 2 in [member[b"id"] for member in listed[b"members"]]


@pytest.mark.long
async def test_members_that_start_together_and_before_group_1_begin_one_group(members):
    async with members.open(2), members.open(3, node_id="auto"), first_group(members):
        await members.wait_listed(1, 2)
        async with members.open(4, cluster_group=1, cluster_join=members.peers[2]):  # an address in another group
            await members.wait_listed(2, 2)


@pytest.mark.long
async def test_a_waiting_member_begins_or_joins_its_group_by_a_command(members):
    async with first_group(members), AsyncExitStack() as stack:
        for place in (2, 3):
            server = await stack.enter_async_context(members.open(place, cluster_join="", cluster_wait=True))
            client = await stack.enter_async_context(raftkv.connect([f"127.0.0.1:{server.port}"]))
            with pytest.raises(CommandError, match="a cluster begins with group 1"):
                await client.call("RAFT.CLUSTER", "INIT")
            assert await client.call("RAFT.CLUSTER", "JOIN", f"127.0.0.1:{members.first.port}") in ("OK", b"OK")
            await members.wait_listed(1, place - 1)


@pytest.mark.long
async def test_a_member_of_a_removed_group_stays_out_with_an_automatic_number(members):
    async with first_group(members):
        async with members.open(2, node_id="auto"):
            await members.wait_listed(1, 1)
        await members.call("RAFT.GROUP", "REMOVE", 2)
        for is_forced in (False, False, True):
            assert "was removed" in await members.refusal(2, Removed, node_id="auto", cluster_rebuild=is_forced)


@pytest.mark.long
@pytest.mark.parametrize("number", [2, "auto"])
async def test_a_member_without_the_list_of_groups_learns_that_its_group_was_removed(members, monkeypatch, number):
    monkeypatch.setattr(Sharing, "look", lambda _: None)  # as if it stopped before its first copy of the list
    async with first_group(members):
        async with members.open(2, node_id=number):
            await members.wait_listed(1, 1)
        await members.call("RAFT.GROUP", "REMOVE", 2)
        assert "was removed" in await members.refusal(2, Removed, node_id=number)


@pytest.mark.long
async def test_a_group_of_an_older_release_gets_no_link_to_an_upgraded_cluster(members, monkeypatch, caplog):
    async def is_upgraded():
        return (await members.call("RAFT.STATUS")).get(b"cluster_version") == RedisMachine.version

    async def leader():
        return {each[b"group"]: each[b"leader"] for each in await members.call("RAFT.GROUP", "LIST")}.get(3)

    async def is_decided():
        return "upgrade member 3" in caplog.text or await leader()

    async with first_group(members), members.open(2):
        await let_run_until("all groups are upgraded", is_upgraded)
        with monkeypatch.context() as patch:
            patch.setattr(RedisMachine, "version", MINIMUM_BASE_VERSION)
            async with members.open(3, cluster_group=3):
                await let_run_until("it is refused or linked", is_decided)
                assert await leader() is None
        async with members.open(3, cluster_group=3):
            await members.wait_listed(1, 1, 1)
