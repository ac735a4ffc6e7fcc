"""Rules of the paper's sections 5.1 to 5.6, 6 and 8 that figure 2 does not have, or that need several members.

Each docstring begins with the section, and states one sentence of it in our own words. Figure 2 itself is in
`test_paper.py`. Figures 7 and 8 are stories in `scripts/`.
"""

from itertools import pairwise

import pytest

from raftkv.errors import NotLeader, ProtocolError
from raftkv.raft.messages import Append, AppendReply, EntryKind, Heartbeat, HeartbeatReply, VoteReply, VoteRequest
from raftkv.raft.state import Role
from tests.raft.alone import Alone, accepted, entries, granted, vote_request
from tests.raft.harness import Cluster
from tests.support.current import current


def elected(count: int = 3, **settings: int) -> Cluster:
    cluster = Cluster(count, observer=None, **settings)
    cluster.elect(1)
    cluster.run(100)
    return cluster


# ---- 5.1 Raft basics


def test_every_member_begins_as_a_follower() -> None:
    """5.2: this includes a member that was leader before it crashed."""
    cluster = elected()
    cluster.restart(1)
    assert cluster[1].role is Role.FOLLOWER
    assert [cluster[number].role for number in (2, 3)] == [Role.FOLLOWER, Role.FOLLOWER]


def test_a_follower_only_answers() -> None:
    """5.1: until its election timeout, a follower sends nothing on its own."""
    alone = Alone()
    alone.follows(2, 1)
    alone.sent()
    alone.time_passes(399)
    assert alone.sent() == []
    with pytest.raises(NotLeader, match="leader is 2"):
        alone.node.propose(b"x")
    with pytest.raises(NotLeader):
        alone.node.begin_read_round()


def test_a_leader_or_candidate_with_an_old_term_goes_back_to_follower() -> None:
    """5.1: the member learns the newer term from the answer to its own message."""
    cluster = elected()
    cluster.isolate(1)
    cluster.forget_leaders()
    cluster.elect(2)
    assert sorted(cluster.leaders()) == [1, 2]
    cluster.heal()
    cluster.tick(1, 50)
    cluster.stabilize()
    assert cluster.leaders() == [2]
    assert cluster[1].term == cluster[2].term


@pytest.mark.parametrize("message", [Append(4, 0, 0, 0, []), Heartbeat(4, 0, 0), vote_request(4)])
def test_a_request_with_an_old_term_is_answered_with_the_newer_one(message: Append | Heartbeat | VoteRequest) -> None:
    """5.1: the request is refused. Without an answer, a deposed leader would never learn that it is deposed."""
    answer = Alone(term=5).answer(2, message)
    assert not isinstance(answer, Append)
    assert answer.term == 5


@pytest.mark.parametrize("message", [accepted(1, 9), HeartbeatReply(1, 9), VoteReply(1, True, False)])
def test_answers_of_an_old_term_are_ignored(message: AppendReply | HeartbeatReply | VoteReply) -> None:
    """5.1: terms show which information is outdated."""
    alone = Alone(term=1)
    alone.becomes_leader()
    alone.cluster.begin_read_round(1)
    assert alone.receives(2, message) == []
    assert alone.node.progress[2].match == 0
    assert alone.node.confirmed_round == 0


# ---- 5.2 leader election


def test_a_leaders_heartbeats_keep_it_in_power() -> None:
    """5.2: as long as heartbeats arrive, no member stands for election."""
    cluster = elected()
    cluster.run(5_000, step_ms=25)
    assert cluster.leaders() == [1]
    assert {node.term for node in cluster.up()} == {1}


def test_at_most_one_candidate_wins_a_term() -> None:
    """5.2: here all members stand for election at the same moment."""
    cluster = Cluster(5)
    for number in cluster.members:
        cluster.campaign(number)
    cluster.stabilize()
    assert len(cluster.leaders()) <= 1


def test_a_candidate_does_not_yield_to_a_leader_of_an_older_term() -> None:
    """5.2: the candidate refuses the append, and continues its election."""
    alone = Alone(term=4)
    term = alone.becomes_candidate()
    answer = alone.answer(2, Append(term - 1, 0, 0, 0, []))
    assert isinstance(answer, AppendReply)
    assert not answer.accepted
    assert alone.node.role is Role.CANDIDATE


def test_a_split_vote_ends_with_a_new_election() -> None:
    """5.2: each candidate tries again after its election timeout."""
    cluster = Cluster(4)
    for number in cluster.members:
        cluster.campaign(number)
    cluster.stabilize()
    cluster.run(3_000)
    assert len(cluster.leaders()) == 1


def test_election_timeouts_are_spread_over_the_whole_range() -> None:
    """5.2: so usually one member reaches its timeout before all others."""
    alone = Alone()
    seen = set()
    for term in range(1, 200):
        alone.follows(2, term)
        seen.add(alone.node.election_due_ms)
    assert min(seen) >= 400
    assert max(seen) < 800
    assert len(seen) > 100
    assert max(seen) - min(seen) > 300


def test_a_crashed_leader_is_replaced_within_a_few_timeouts() -> None:
    """5.2: the other members elect a new leader without help."""
    cluster = elected()
    cluster.crash(1)
    cluster.run(1_600)
    assert len(cluster.leaders()) == 1


# ---- 5.3 log replication


def test_a_leader_only_appends_to_its_own_log() -> None:
    """5.3, leader append-only: a leader never overwrites or deletes its entries. An append from another leader of the
    same term is a fault of the sender."""
    alone = Alone([1, 1], term=1)
    term = alone.becomes_leader()
    with pytest.raises(ProtocolError, match="two leaders"):
        alone.receives(2, Append(term, 0, 0, 0, entries(1, term)))
    assert alone.terms() == [1, 1, 2]


def test_an_append_is_repeated_until_a_slow_or_restarted_follower_has_it() -> None:
    """5.3: the leader never stops trying, even after it has committed the command."""
    cluster = elected()
    cluster.crash(3)
    for number in range(5):
        cluster.propose(1, b"%d" % number)
        cluster.run(100)
    assert cluster[1].log.commit == cluster[1].log.last_index
    cluster.restart(3)
    cluster.run(300)
    assert cluster.data_of(3) == cluster.data_of(1) == [b"0", b"1", b"2", b"3", b"4"]


def test_everything_before_a_committed_entry_is_committed() -> None:
    """5.3: this includes entries of former leaders."""
    cluster = Cluster(3)
    cluster.write_log(1, [1, 2, 2])
    cluster.elect(1)
    assert cluster[1].log.commit == 4
    assert cluster.data_of(1) == [b"1/1", b"2/2", b"3/2"]


def test_followers_with_different_logs_end_with_the_leaders_log() -> None:
    """5.3, log matching: the six followers begin with the logs of figure 7."""
    cluster = Cluster(7)
    spelled = ["1114455666", "111445566", "1114", "11144556666", "111445566677", "1114444", "11122233333"]
    logs = [[int(term) for term in terms] for terms in spelled]
    for number, terms in enumerate(logs, 1):
        cluster.write_log(number, terms, term=7 if number == 1 else None)
    cluster.elect(1)
    cluster.run(100)
    assert {tuple(cluster.data_of(number)) for number in cluster.members} == {tuple(cluster.data_of(1))}
    assert {tuple(cluster.terms_of(number)) for number in cluster.members} == {(*logs[0], cluster[1].term)}


def test_a_rejection_skips_a_whole_term() -> None:
    """5.3: the paper leaves this optimisation open. It needs one round trip for each term that differs, not for each
    entry."""
    alone = Alone([1] + [2] * 500 + [3] * 500, term=5)
    answer = alone.answer(2, Append(5, 900, 2, 0, []))
    assert answer == AppendReply(5, False, 900, 0, 501, 2), "the answer skips all entries of term 3"
    leader = Alone([1] + [4] * 1000, term=5)
    leader.becomes_leader()
    retry = leader.answer(2, AppendReply(6, False, 1001, 0, 501, 2))
    assert isinstance(retry, Append)
    assert (retry.prev_index, retry.prev_term) == (1, 1), "the leader skips all entries of term 4"


# ---- 5.4 safety


def test_a_candidate_without_all_committed_entries_is_not_elected() -> None:
    """5.4.1: a majority has these entries, and each of its members refuses its vote."""
    cluster = elected()
    cluster.isolate(3)
    cluster.propose(1, b"x")
    cluster.stabilize()
    cluster.crash(1)
    cluster.heal()
    cluster.forget_leaders()
    for _ in range(3):
        cluster.campaign(3)
        cluster.stabilize()
    assert cluster.leaders() == []
    cluster.elect(2)
    assert cluster.data_of(2) == [b"x"]


@pytest.mark.parametrize(
    ("terms", "wins"),
    [([1, 1, 3], True), ([1, 3], True), ([1, 2, 2], False), ([1, 1, 1, 1, 1], False), ([1, 1, 2, 2], True)],
)
def test_a_log_is_newer_by_its_last_term_and_then_by_its_length(terms: list[int], wins: bool) -> None:
    """5.4.1: the length decides only if the last terms are equal. This holds for votes and pre-votes."""
    voter = Alone([1, 2, 2, 2], term=9)
    last = (len(terms), terms[-1])
    assert voter.answer(2, VoteRequest(10, *last, True)) == VoteReply(10 if wins else 9, wins, True)
    assert granted(voter.answer(2, vote_request(10, *last))) is wins


def test_an_entry_of_an_old_term_is_committed_only_with_a_newer_one() -> None:
    """5.4.2 and figure 8, (c) and (e): it is not enough that a majority has the entry."""
    alone = Alone([1, 2], term=3, count=5)
    alone.becomes_leader()
    for peer in (2, 3, 4, 5):
        alone.receives(peer, accepted(4, 2))
    assert alone.node.log.commit == 0
    alone.receives(2, accepted(4, 3))
    alone.receives(3, accepted(4, 3))
    assert alone.node.log.commit == 3


# ---- 5.5 crashes of followers and candidates


def test_a_member_that_was_down_for_long_gets_everything() -> None:
    """5.5: the leader repeats its requests for ever, so the member gets all missing entries after its restart."""
    cluster = elected()
    cluster.crash(2)
    cluster.run(20_000, step_ms=50)
    cluster.propose(1, b"x")
    cluster.restart(2)
    cluster.run(200)
    assert cluster.data_of(2) == [b"x"]


def test_repeating_a_request_does_no_harm() -> None:
    """5.5: if only the answer was lost, the follower already has the entries. It ignores them and answers again."""
    cluster = elected()
    cluster.propose(1, b"x")
    for peer in (2, 3):
        cluster.deliver(1, peer)
        cluster.drop(peer, 1)
    cluster.run(200)
    assert [cluster.data_of(number) for number in cluster.members] == [[b"x"]] * 3


# ---- 5.6 timing and availability


def test_safety_does_not_depend_on_time() -> None:
    """5.6: even if clocks jump, each term has at most one leader, and committed entries stay."""
    cluster = elected()
    cluster.propose(1, b"x")
    cluster.stabilize()
    led: dict[int, int] = {1: 1}
    for step in range(60):
        cluster.tick(1 + step % 3, 5_000)
        cluster.stabilize()
        for leader in cluster.leaders():
            assert led.setdefault(cluster[leader].term, leader) == leader
    cluster.run(2_000)
    assert all(cluster.data_of(number) == [b"x"] for number in cluster.members)


def test_the_default_timing_lets_many_heartbeats_fit_into_an_election_timeout() -> None:
    """5.6: the election timeout must be much longer than a heartbeat interval."""
    settings = Cluster(1).settings
    assert settings.heartbeat_interval_ms * 4 <= settings.election_timeout_ms_min < settings.election_timeout_ms_max


# ---- 6 members that hear a leader ignore vote requests


@pytest.mark.parametrize("pre", [True, False])
def test_a_vote_request_changes_nothing_while_there_is_a_leader(pre: bool) -> None:
    """6: this holds for the shortest election timeout after each message of the leader."""
    alone = Alone()
    alone.follows(2, 1)
    alone.time_passes(399)
    assert alone.answer(3, VoteRequest(9, 99, 9, pre)) == VoteReply(1, False, pre)
    assert (alone.node.term, alone.node.leader_id) == (1, 2)


def test_votes_are_granted_again_when_the_leader_is_silent() -> None:
    """6: this begins after the shortest possible election timeout, not after the member's own random one."""
    alone = Alone()
    alone.follows(2, 1)
    alone.time_passes(399)
    alone.time_passes(1)
    assert granted(alone.answer(3, vote_request(2)))


def test_a_member_that_was_cut_off_does_not_depose_the_leader() -> None:
    """6: pre-votes do not raise the term of this member, and the others ignore its requests."""
    cluster = elected()
    cluster.isolate(3)
    cluster.run(5_000)
    cluster.heal()
    cluster.run(1_000)
    assert (cluster.leaders(), cluster[1].term) == ([1], 1)


# ---- 8 client interaction


def test_a_leader_begins_its_term_with_an_entry_of_its_own() -> None:
    """8: a no-op entry. It also commits the remaining entries of former leaders."""
    alone = Alone([1, 1], term=1)
    alone.becomes_leader()
    assert alone.node.log.slice(3, 3, 1, 1)[0].kind == EntryKind.NO_OP


def test_a_leader_is_ready_for_reads_when_its_first_entry_is_committed() -> None:
    """8: before that, the leader cannot know which entries are committed, even if a majority has confirmed that it
    leads."""
    alone = Alone([1, 1], term=1)
    term = alone.becomes_leader()
    number = alone.cluster.begin_read_round(1)
    alone.receives(2, HeartbeatReply(term, number))
    assert alone.node.confirmed_round == number
    assert not alone.node.leads_and_is_ready
    alone.receives(2, accepted(term, 3))
    assert alone.node.leads_and_is_ready


def test_a_read_needs_the_answers_of_a_majority() -> None:
    """8: after the read has arrived, a majority must answer a heartbeat. Only then may the leader answer the read."""
    alone = Alone(count=5)
    term = alone.becomes_leader()
    first, second = alone.cluster.begin_read_round(1), alone.cluster.begin_read_round(1)
    alone.receives(2, HeartbeatReply(term, second))
    assert alone.node.confirmed_round == 0
    alone.receives(2, HeartbeatReply(term, second))
    assert alone.node.confirmed_round == 0, "two answers of one member count as one"
    alone.receives(3, HeartbeatReply(term, first))
    assert alone.node.confirmed_round == first
    alone.receives(4, HeartbeatReply(term, second))
    assert alone.node.confirmed_round == second


def test_a_round_is_not_confirmed_by_answers_to_earlier_heartbeats() -> None:
    """8: an answer proves only that there was no newer leader when it was sent."""
    alone = Alone()
    term = alone.becomes_leader()
    first = alone.cluster.begin_read_round(1)
    second = alone.cluster.begin_read_round(1)
    for peer in (2, 3):
        alone.receives(peer, HeartbeatReply(term, first))
    assert alone.node.confirmed_round == first < second


def test_answers_of_an_earlier_term_confirm_no_read() -> None:
    """8: each term counts its rounds from the beginning, so an old answer may have the number of a new round."""
    alone = Alone()
    first_term = alone.becomes_leader()
    for _ in range(3):
        alone.cluster.begin_read_round(1)
    alone.receives(2, Heartbeat(first_term + 1, 0, 0))
    alone.time_passes(800)
    term = alone.becomes_leader()
    number = alone.cluster.begin_read_round(1)
    for peer in (2, 3):
        alone.receives(peer, HeartbeatReply(first_term, 3))
    assert alone.node.confirmed_round < number
    alone.receives(2, HeartbeatReply(term, number))
    assert alone.node.confirmed_round == number


def test_a_lone_member_leads_commits_and_reads_by_itself() -> None:
    """5.2 and 8: a lone member is a majority, but only when its disk has stored the entry or the vote."""
    cluster = Cluster(1)
    cluster.slow_disk(1)
    cluster.tick(1, 0)
    assert cluster[1].role is Role.CANDIDATE, "its own vote counts only when it is on disk"
    cluster.sync(1)
    assert current(cluster[1].role) is Role.LEADER
    assert not cluster[1].leads_and_is_ready
    cluster.sync(1)
    assert current(cluster[1].leads_and_is_ready)
    assert cluster.begin_read_round(1) == cluster[1].confirmed_round
    cluster.propose(1, b"x")
    assert cluster.data_of(1) == []
    cluster.sync(1)
    assert cluster.data_of(1) == [b"x"]


def test_the_commit_index_of_each_member_only_grows() -> None:
    """Figure 3: committed entries never disappear."""
    cluster = elected()
    seen: list[list[int]] = []
    for number in range(20):
        cluster.propose(1, b"%d" % number)
        cluster.run(20)
        seen.append([node.log.commit for node in cluster.up()])
    assert all(a <= b for before, after in pairwise(seen) for a, b in zip(before, after, strict=True))
