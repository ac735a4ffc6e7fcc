"""A faulty or hostile member sends messages of any type with any values that can be decoded. At most it loses its link
(ProtocolError): the receiver raises nothing else, goes on working, and its term rises only slowly."""

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftkv.errors import ProtocolError
from raftkv.machine.batch import Batch
from raftkv.machine.interface import StateMachine
from raftkv.raft import messages as raft
from raftkv.raft.election import TERM_RISE_MAX
from raftkv.raft.membership import Membership
from raftkv.raft.state import Role
from raftkv.redis.machine import RedisMachine
from raftkv.replica.replica import Replica
from raftkv.wire import peer
from tests.replica.alone import Alone
from tests.support.cluster import FOR_FRONTEND

FAULTY = 2


class OneOfThree(Alone):
    """Member 1 of three. The test plays the others."""

    def __init__(self, role: Role) -> None:
        super().__init__(RedisMachine(), leads=False)
        for member in (2, 3):
            self.replica.on_link_up(member)
        if role is Role.LEADER:
            self.advance(10_000)
            self.tell(3, raft.VoteReply(1, granted=True, pre=True))
            self.tell(3, raft.VoteReply(1, granted=True, pre=False))
        else:
            self.tell(3, raft.Append(1, 0, 0, 0, [raft.Entry(1, 1, 0, b"")]))
        assert self.replica.node.role is role

    def _replica(self, machine: StateMachine) -> Replica:
        replica = super()._replica(machine)
        members = Membership.founding({1: "a:1", 2: "b:1", 3: "c:1"})
        replica.node.memberships._memberships[0] = replica.state.membership = members
        replica.node._adopt()
        return replica

    def tell(self, sender: int, message: peer.PeerMessage) -> None:
        """Deliver the message as a link does: encoded, then decoded."""
        [received] = peer.FrameParser().feed(peer.encode_frame(message))
        self.replica.on_message(sender, received)
        self.run()

    def third_agrees(self) -> None:
        """Let member 3 confirm all entries of the leader, so that they are committed and applied."""
        node = self.replica.node
        if node.role is Role.LEADER:
            last_index = node.log.last_index
            self.tell(3, raft.AppendReply(node.term, True, 0, last_index, 0, 0))
            assert self.replica.applied >= last_index


number = st.sampled_from([0, 1, 2, 3, 100, TERM_RISE_MAX, TERM_RISE_MAX * 2, raft.NUMBER_MAX]) | st.integers(0, 9)
u63 = st.integers(-(2**63), 2**63 - 1) | st.sampled_from([0, 1, 2, 3])
ids = st.lists(st.integers(-1, 5), max_size=4).map(tuple)
words = st.lists(
    st.sampled_from([b"SET", b"GET", b"a", b"-1", b"", b"RAFT.NODE", b"ADD", b"RAFT.SESSION", b"OPEN", b"a..b:1"])
)
commands = st.lists(words, max_size=3)
waiting = st.sampled_from(
    [[], [b"BLPOP"], [b"BLPOP", b"a", b"0"], [b"BLMPOP", b"x", b"-1", b"a"], [b"SET", b"a", b"1"]]
)
databases = st.dictionaries(u63, u63, max_size=2)
data = st.one_of(
    st.binary(max_size=20),
    st.builds(Batch, u63, u63, commands, databases, st.booleans()).map(msgspec.msgpack.encode),
    st.builds(Membership, ids, ids, ids, ids, st.dictionaries(u63, st.text(max_size=5)), ids).map(
        msgspec.msgpack.encode
    ),
)
entries = st.lists(st.builds(raft.Entry, number, number, st.integers(0, 2), data), max_size=3)
MESSAGES: dict[type, st.SearchStrategy[Any]] = {
    raft.VoteRequest: st.builds(raft.VoteRequest, number, number, number, st.booleans(), st.booleans()),
    raft.VoteReply: st.builds(raft.VoteReply, number, st.booleans(), st.booleans()),
    raft.Append: st.builds(raft.Append, number, number, number, number, entries),
    raft.AppendReply: st.builds(raft.AppendReply, number, st.booleans(), number, number, number, number),
    raft.Heartbeat: st.builds(raft.Heartbeat, number, number, number),
    raft.HeartbeatReply: st.builds(raft.HeartbeatReply, number, number),
    raft.SnapshotChunk: st.builds(raft.SnapshotChunk, number, number, number, number, number, st.binary(max_size=9)),
    raft.SnapshotReply: st.builds(raft.SnapshotReply, number, number, number, st.booleans()),
    raft.TimeoutNow: st.builds(raft.TimeoutNow, number),
    peer.LivenessHeartbeat: st.just(peer.LivenessHeartbeat(1, leads=True)),
    peer.Knock: st.just(peer.Knock(1, 2, b"n" * 32)),
    peer.Challenge: st.just(peer.Challenge(b"n" * 32)),
    peer.Proof: st.just(peer.Proof(b"")),
    peer.Hello: st.just(peer.Hello(4, "", 2, 1, "", "", {})),
    peer.HelloReply: st.just(peer.HelloReply(True, "", 2, 1, "")),
    peer.Forward: st.builds(
        peer.Forward, u63, st.integers(-1, 5), st.booleans(), commands, databases, st.booleans(), u63
    ),
    peer.ForwardReply: st.builds(
        peer.ForwardReply, u63, st.lists(st.binary(max_size=3), max_size=2), st.booleans(), st.booleans()
    ),
    peer.MessagesBeforeForward: st.builds(peer.MessagesBeforeForward, number, number),
    peer.MessagesBeforeReply: st.builds(peer.MessagesBeforeReply, number),
    peer.ForwardRefused: st.builds(peer.ForwardRefused, u63, st.none() | u63),
    peer.ForwardsAbandoned: st.builds(peer.ForwardsAbandoned, st.lists(u63, max_size=3)),
    peer.ForwardUnknown: st.builds(peer.ForwardUnknown, u63, st.text(max_size=3)),
    peer.StateDigest: st.builds(peer.StateDigest, number, number, st.binary(max_size=3)),
    peer.ChainQuery: st.builds(peer.ChainQuery, st.lists(number, max_size=3)),
    peer.ChainReply: st.builds(
        peer.ChainReply, st.lists(st.builds(peer.ChainSample, number, st.none() | u63, st.just({})), max_size=3)
    ),
    peer.MemoryExcess: st.builds(peer.MemoryExcess, st.integers(0, 2**63 - 1), st.integers(0, 2**53)),
    peer.KeysRead: st.builds(peer.KeysRead, st.lists(st.integers(0, 2**32 - 1), max_size=3)),
    peer.UsersKnown: st.builds(peer.UsersKnown, st.integers(0, 2**63 - 1)),
    peer.BackupOffer: st.builds(peer.BackupOffer, number, st.integers(0, 2**53), st.text(max_size=3), st.booleans()),
    peer.BackupPlan: st.builds(peer.BackupPlan, number, number, st.integers(0, 2**53), st.text(max_size=3), number),
    peer.LeaderSync: st.builds(peer.LeaderSync, u63, u63, u63, st.booleans()),
    peer.WaitReport: st.builds(
        peer.WaitReport,
        number,
        number,
        st.lists(st.builds(peer.NewWaiter, st.integers(0, 2**53), u63, u63, waiting, u63, u63), max_size=3),
        st.lists(u63, max_size=3),
    ),
    peer.WaitsForgotten: st.builds(
        peer.WaitsForgotten,
        u63,
        u63,
        u63,
        st.lists(u63, max_size=3),
        st.dictionaries(u63, words.filter(bool), max_size=3),
    ),
    peer.GroupState: st.builds(peer.GroupState, st.booleans(), st.just({1: peer.DatabaseOwner(2, 1)}), number),
    peer.GroupOutcome: st.builds(peer.GroupOutcome, number, st.just([(1, 0, [b""])]), st.just([(1, b"")])),
    peer.ChangesWanted: st.builds(peer.ChangesWanted, st.booleans()),
    peer.ChangedKeys: st.just(peer.ChangedKeys([(None, 0)])),
    peer.SharedWanted: st.builds(peer.SharedWanted, number, number),
    peer.SharedState: st.builds(peer.SharedState, number, st.binary(max_size=3)),
    peer.MachineOffer: st.builds(peer.MachineOffer, st.integers(1, 2**31)),
    peer.SlowCommand: st.builds(peer.SlowCommand, u63, number, st.just([]), number),
    peer.KnownMoment: st.builds(peer.KnownMoment, st.integers(0, 2**63 - 1), st.booleans()),
    peer.Health: st.builds(peer.Health, st.integers(0, 2**53), st.integers(0, 2**53), st.booleans()),
}


def test_every_type_of_message_is_tested() -> None:
    assert MESSAGES.keys() == set(peer.PeerMessage.__args__) - FOR_FRONTEND


@pytest.mark.parametrize("position", [-1, 1])
def test_a_forward_cannot_choose_the_database_of_another_clients_command(position: int) -> None:
    """Once, the commands of other clients were executed in that database, if they came in the same turn."""
    member = OneOfThree(Role.LEADER)
    with pytest.raises(ProtocolError, match="databases for others"):
        member.tell(FAULTY, peer.Forward(1, 0, False, [[b"SET", b"a", b"1"]], {position: 5}))


@pytest.mark.long
@pytest.mark.parametrize("role", [Role.FOLLOWER, Role.LEADER])
@settings(max_examples=400)
@given(messages=st.lists(st.one_of(*MESSAGES.values()), min_size=1, max_size=6))
def test_any_message_costs_at_most_the_senders_link(role: Role, messages: list[peer.PeerMessage]) -> None:
    member = OneOfThree(role)
    for message in messages:
        term = member.replica.node.term
        try:
            member.tell(FAULTY, message)
        except ProtocolError:
            member.replica.on_link_down(FAULTY)
            member.run()
            member.replica.on_link_up(FAULTY)
        member.do_jobs()
        member.advance(100)
        member.third_agrees()
        assert member.replica.node.term <= term + TERM_RISE_MAX + 1
