"""Each kind of connection checks who answers at a learned address. Members are scripted, and time is simulated."""

import pytest
import trio

import raftkv
from raftkv.client.pool import CHECK_LEADER_S
from raftkv.commands.failures import NO_LEADER
from raftkv.commands.replies import Error
from raftkv.errors import NoLeaderFound, NotDone, OutcomeUnknown
from tests.client.fake import CLOSE, SILENCE, FakeCluster, in_turn

pytestmark = pytest.mark.slow

GET, INCR, BLPOP = ("GET", "a"), ("INCR", "a"), ("BLPOP", "q", 0)


@pytest.fixture
async def twin(nursery):
    """The leader of a cluster with the same ID, another history and a newer term."""
    cluster = FakeCluster()
    await cluster.start(nursery, 2)
    cluster.history = b"theirs"
    cluster.elect(cluster.members[1])
    return cluster.leader


@pytest.mark.parametrize(("password", "reason"), [(b"", "another history"), (b"theirs", "WRONGPASS")])
async def test_another_cluster_counts_as_unreachable(idle_clock, members, twin, password, reason):
    leader, given, other = members
    leader.target = other.target = twin
    twin.password = password
    async with raftkv.connect([given.address], retry_for_ms=1) as client:
        assert await client.call(*INCR) == 2
        given.answer = in_turn(Error(f"MOVED 1 {leader.address}"))
        with pytest.raises(NotDone, match=f"MOVED.*{reason}"):
            await client.call(*INCR)
        given.answer = in_turn(CLOSE)
        given.listening.cancel()
        with pytest.raises(NoLeaderFound, match=reason):
            await client.call(*GET)
    assert twin.asked == []


async def test_a_dedicated_connection_is_checked(idle_clock, members, twin):
    async with raftkv.connect([members[1].address], retry_for_ms=0) as client:
        assert await client.call(*GET) == 1
        members[0].target = twin
        with pytest.raises(NotDone, match="another cluster"):
            await client.call(*BLPOP)


async def test_another_cluster_keeps_no_blocked_call_waiting(idle_clock, members, twin):
    def vanish(argv):
        members[0].target = twin
        return SILENCE

    members[0].answer = vanish
    async with raftkv.connect([members[1].address], silence_ms_max=100) as client:
        with pytest.raises(OutcomeUnknown, match="another cluster"):
            await client.call(*BLPOP)


@pytest.mark.long
async def test_the_term_of_another_cluster_causes_no_failover(idle_clock, members, twin):
    leader, given, other = members
    other.target = twin
    async with raftkv.connect([given.address], silence_ms_max=2000, retry_for_ms=0) as client:
        await client.call(*GET)
        leader.freeze()
        with pytest.raises(NotDone, match="sent nothing"):
            await client.call(*GET)
    assert other.connections


@pytest.mark.long
async def test_a_restored_cluster_at_the_given_address_replaces_one_without_a_leader(idle_clock, members, three, twin):
    old, given, _ = members
    three.term = 100
    async with raftkv.connect([given.address]) as client:
        assert await client.call(*INCR) == 1
        three.leader, old.answer, given.target = None, in_turn(NO_LEADER), twin
        assert await client.call(*INCR) == b"OK"
        assert set(client.addresses) == {given.address, *twin.cluster.addresses}


@pytest.mark.long
async def test_a_leader_that_had_no_data_yet_is_left_at_a_failover(idle_clock, members, three):
    members[0].status = {b"history": b""}
    async with raftkv.connect(three.addresses) as client:
        assert await client.call(*GET) == 1
        members[0].freeze()
        three.elect(members[1])
        with trio.fail_after(3):
            assert await client.call(*GET) == 2


async def test_without_the_permission_for_the_status_it_stays_at_the_given_address(members, three):
    three.status = lambda member: Error("NOPERM this user has no permissions to run the 'raft.status' command")
    async with raftkv.connect([members[1].address]) as client:
        assert [await client.call(*command) for command in (INCR, BLPOP)] == [2, 2]
        assert client.addresses == (members[1].address,)


@pytest.fixture
async def original(nursery, one):
    """The member of `one` is a copy of this one, and advertises its address."""
    cluster = FakeCluster()
    await cluster.start(nursery)
    one.leader.status = {b"leader_address": cluster.leader.address.encode()}
    return cluster.leader


async def test_an_only_member_gets_the_whole_pool_at_the_given_address(idle_clock, one, original):
    async with raftkv.connect(one.addresses, pool_size=3) as client:
        for _ in range(3):
            await client.call(*INCR)
            await trio.sleep(CHECK_LEADER_S)
        assert (one.leader.open_connections, client.addresses) == (3, (one.leader.address,))
    assert original.connections == 0


async def test_a_copy_that_grows_is_followed_but_not_to_its_original(idle_clock, nursery, one, original):
    async with raftkv.connect(one.addresses) as client:
        await client.call(*INCR)
        await one.start(nursery, 2)
        first, second, _ = one.members
        await trio.sleep(CHECK_LEADER_S)
        await client.call(*INCR)
        first.freeze()
        one.elect(second)
        await client.call(*GET)
        assert client.leader == second.address
    assert original.asked == []


async def test_a_cluster_is_followed_when_it_shrinks_to_another_member(idle_clock, members, three):
    async with raftkv.connect([members[1].address]) as client:
        await client.call(*INCR)
        three.members = members[:1]
        await trio.sleep(CHECK_LEADER_S)
        assert [await client.call(*command) for command in (INCR, BLPOP)] == [1, 1]
