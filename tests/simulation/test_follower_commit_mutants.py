"""A bug for each rule of follower commit: (the function, its text, the wrong text, the test that must find it)."""

from functools import partial

import pytest

from raftkv.frontend.handlers import raft as raft_commands
from raftkv.frontend.handlers.replication import Copies
from raftkv.raft import follower_commit, reads, replication, stopping
from raftkv.raft.state import RaftState
from raftkv.replica.announcer import Announcer
from raftkv.replica.disk_speed import DiskSpeed
from raftkv.replica.forwarding import forwarder
from raftkv.replica.parts import members
from raftkv.replica.parts.backups import Backups
from raftkv.replica.parts.blocking.queue import WaitingQueue
from raftkv.replica.reads import FollowerReads, LeaderReads
from raftkv.replica.replica import Replica
from raftkv.replica.speculation import SpeculativeReads
from raftkv.runtime.driver import Driver
from raftkv.sharding.wait_timeouts import WaitTimeouts
from raftkv.testing.failure import RuleBroken
from tests.frontend import test_follower_commit as commands
from tests.raft import test_follower_commit as core
from tests.simulation import test_follower_commit as directed
from tests.simulation import test_round_trips as trips
from tests.simulation.text_mutants import put_back
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import FOLLOWER_COMMIT_SEEDS
from tests.simulator.simulation import run

DUE, COMMITTABLE, MAY_ANNOUNCE = follower_commit.is_due, follower_commit.committable, Announcer._may_announce.fget
BOTH_DISKS = directed.test_a_write_waits_for_the_disks_of_both
ONE_TRIP = directed.test_a_write_takes_one_trip_whichever_disk_is_first
AT_LEADER, AT_FOLLOWER = (
    partial(directed.test_a_read_sees_a_write_that_only_the_follower_has_committed, at) for at in (1, 3)
)
NO_DISK = directed.test_a_read_at_the_leader_takes_one_trip_and_waits_for_no_disk
STALLED = directed.test_reads_go_on_while_the_disks_of_both_followers_stall
ARCHIVE = commands.test_the_archive_is_not_taken_for_complete_or_for_another_history
SLOW_DISK = directed.test_no_announcement_while_a_follower_with_waiting_clients_has_a_slow_disk

MUTANTS = {
    # ---- what the leader announces
    "the leader announces before its sync": (
        follower_commit.announce,
        "min(announcements.wanted, state.log.synced)",
        "announcements.wanted",
        directed.test_a_stopping_follower_commits_only_the_announced_entry,
    ),
    "an announcement is repeated": (
        DUE,
        "state.announcements.sent.get(peer, 0)",
        "0",
        core.test_a_follower_with_waiting_clients_gets_one_announcement,
    ),
    "any term": (DUE, "index >= state.term_start", "True", core.test_an_entry_of_an_earlier_term_is_not_announced),
    "leases": (DUE, "state.settings.lease_drift_percent_max", "0", core.test_a_leader_with_leases_announces_nothing),
    "an uncommitted membership": (
        DUE,
        "state.membership_is_committed",
        "True",
        core.test_nothing_is_announced_while_the_membership_is_uncommitted,
    ),
    "any two are a quorum": (
        DUE,
        "are_enough(state.voter_sets, (peer,))",
        "True",
        partial(core.test_two_members_must_be_a_quorum, {"count": 5}),
    ),
    "an entry that was not sent": (
        DUE,
        "index < state.progress[peer].next",
        "True",
        core.test_an_entry_that_was_not_sent_is_not_announced,
    ),
    "a system entry": (
        MAY_ANNOUNCE,
        "self._system_index <=",
        "0 <=",
        directed.test_no_announcement_while_a_system_entry_is_uncommitted,
    ),
    "refused writes": (
        MAY_ANNOUNCE,
        "replica_context.admission.may_refuse",
        "False",
        directed.test_no_announcement_while_memory_is_full,
    ),
    "a slow disk": (
        MAY_ANNOUNCE,
        "self._slow_disks.isdisjoint(replica_context.node.awaiting_commit)",
        "True",
        partial(SLOW_DISK, 3),
    ),
    "a disk stays slow": (Announcer.on_forward, "self._slow_disks.discard(member)", "pass", partial(SLOW_DISK, 2)),
    "a lagging member": (
        MAY_ANNOUNCE,
        "not replica_context.lagging",
        "True",
        directed.test_reads_go_on_with_one_disk_hung_and_one_member_down,
    ),
    "the leader sends the replies": (
        Announcer._gains,
        "writes.needs_replies",
        "False",
        partial(directed.test_no_announcement_for_such_a_machine, directed.WithEffects),
    ),
    "a quick closed loop": (
        Announcer._gains,
        "pace.trip_ms >= GAINING_TRIP_MS_MIN",
        "True",
        commands.test_a_quick_closed_loop_of_several_clients_gets_no_announcement,
    ),
    "the leader's sync causes no turn": (Replica._on_acknowledged, "node.has_announcement_due", "False", ONE_TRIP),
    "the other follower gets none": (
        replication.send_appends,
        "follower_commit.announce(state, peer)",
        "peer == 2 and follower_commit.announce(state, peer)",
        trips.test_a_push_wakes_a_worker_at_the_other_follower_after_one_trip_and_a_sync,
    ),
    "an announcement replaces the commit index": (
        replication._send_commit,
        "if synced or progress",
        "if synced or not state.announcements.sent and progress",
        directed.test_a_follower_that_ignores_announcements_takes_two_trips,
    ),
    # ---- what the follower commits
    "the follower commits before its sync": (COMMITTABLE, "log.synced", "log.last_index", BOTH_DISKS),
    "the follower commits all that it has": (
        COMMITTABLE,
        "min(state.announcements.received, log.synced)",
        "log.synced",
        core.test_a_follower_commits_up_to_the_announced_index,
    ),
    "an entry of any term": (
        COMMITTABLE,
        "log.term(index) == state.term",
        "True",
        core.test_a_follower_commits_no_entry_of_an_earlier_term,
    ),
    "a blank follower": (
        COMMITTABLE,
        "state.is_blank",
        "False",
        core.test_a_follower_that_has_lost_its_data_commits_nothing_by_itself,
    ),
    "an announcement outlives its term": (
        RaftState.set_term_and_vote,
        "if term > self.term:",
        "if False:",
        core.test_an_announcement_ends_with_its_term,
    ),
    "the follower's sync wakes nobody": (Driver.awaits_disk, "node.commits_on_sync", "False", ONE_TRIP),
    "caught up without the announced entries": (
        follower_commit.has_all_acknowledged,
        "message.announced",
        "0",
        directed.test_a_follower_that_lost_its_data_elects_no_leader_without_its_acknowledged_write,
    ),
    "a probe omits the announced index": (
        replication.look_for_lost_appends,
        "_append_after(state, prev, [])",
        "Append(state.term, prev, state.log.term(prev), state.log.commit, [])",
        directed.test_a_probe_does_not_let_a_wiped_follower_catch_up,
    ),
    # ---- reads
    "a second new link forgets the first": (
        follower_commit.on_link_reset,
        "max(announcements.on_earlier_link,",
        "max(0,",
        directed.test_a_read_after_the_link_was_replaced_twice,
    ),
    "a round is content with any follower": (
        follower_commit.is_settled,
        "all(",
        "not open_peers or any(",
        directed.test_a_read_waits_for_each_follower_with_an_open_announcement,
    ),
    "held replies are counted by request": (
        SpeculativeReads._answer,
        "sum(request.admitted for request in confirmed)",
        "len(confirmed)",
        directed.test_speculative_reads_with_and_without_a_round_get_their_own_replies,
    ),
    "a round waits for no follower": (follower_commit.is_settled, "have_answered and", "", AT_LEADER),
    "a round keeps its read index": (
        LeaderReads.settle,
        "min(oldest.announced, node.log.commit)",
        "0",
        directed.test_a_read_waits_until_the_write_is_applied,
    ),
    "the leader ignores the commit index in a heartbeat's reply": (
        follower_commit.reported_commit,
        "reply.commit",
        "0",
        NO_DISK,
    ),
    "the leader takes over any commit index": (
        follower_commit.reported_commit,
        "state.announcements.highest",
        "reply.commit",
        core.test_the_leader_takes_over_only_announced_entries,
    ),
    "a round asks only the quickest": (reads._quickest, " or has_open_announcement", "", NO_DISK),
    "an answer settles an earlier link": (
        follower_commit.is_settled,
        "announcements.on_earlier_link <= commit",
        "True",
        partial(directed.test_a_read_after_the_follower_has_restarted, False),
    ),
    "reading ahead ignores the announced index": (LeaderReads.serve, " and each.announced <= applied", "", NO_DISK),
    "a speculative read ignores the announced index": (
        SpeculativeReads._is_state_current,
        "node.commit_bound",
        "node.log.commit",
        partial(directed.test_a_speculative_read_sees_it, 3),
    ),
    "a follower's read index ignores it": (LeaderReads.without_round, "commit_bound", "log.commit", AT_FOLLOWER),
    "any read index request skips the round": (
        forwarder._may_skip_round,
        "request.kind is Kind.WRITE",
        "request.kind is Kind.WRITE or not request.commands",
        directed.test_other_read_index_requests_get_a_committed_index,
    ),
    "reads wait for a lost entry": (
        FollowerReads.retry_uncommitted,
        "index_request.term != node.term",
        "False",
        directed.test_a_read_index_that_is_never_committed,
    ),
    "reads wait for a late sync": (FollowerReads.retry_uncommitted, "index_request.time_ms", "False", STALLED),
    "further reads skip the round": (FollowerReads.ask, "self._is_sync_late", "False", STALLED),
    "a hung disk counts as fast": (
        DiskSpeed.sync_us.fget,
        "1000 *",
        "0 *",
        directed.test_no_announcement_while_the_writers_disk_hangs,
    ),
    # ---- deadlines
    "a round ignores announced deadlines": (
        LeaderReads.serve,
        "self._misses_deadline(done)",
        "False",
        partial(directed.test_an_announced_key_expires, 1),
    ),
    "reading ahead ignores them": (
        LeaderReads.serve,
        "self._misses_deadline(each)",
        "False",
        directed.test_an_announced_key_expires_before_it_is_read_ahead,
    ),
    "a follower's read ignores them": (
        LeaderReads.without_round,
        "self._replica_context.lacks_announced",
        "False",
        directed.test_an_announced_key_expires_at_a_busy_leader,
    ),
    # ---- other readers of the commit index
    "a stopping leader has no doubt": (
        stopping.has_entries_in_doubt,
        "state.announcements.highest",
        "0",
        directed.test_a_stopping_leader_knows_that_an_announced_entry_is_in_doubt,
    ),
    "WAIT at the leader": (
        Copies.count,
        "status.commit_bound",
        "status.commit",
        partial(commands.test_wait_counts_no_copy_too_many, 1),
    ),
    "WAIT at a follower": (
        members._matches,
        "node.commit_bound",
        "node.log.commit",
        partial(commands.test_wait_counts_no_copy_too_many, 2),
    ),
    "WAIT for a lost entry": (
        Copies._take_bound,
        "min(self._index, commit_bound)",
        "self._index",
        commands.test_wait_ends_although_the_announced_entries_are_lost,
    ),
    "the archive seems complete": (
        Backups._new_plan,
        "needed = node.commit_bound",
        "needed = node.log.commit",
        ARCHIVE,
    ),
    "the archive seems too long": (
        Backups._new_plan,
        "problem, node.commit_bound",
        "problem, node.log.commit",
        ARCHIVE,
    ),
    "a new leader knows only its commit index": (
        RaftState.commit_bound.fget,
        "self.term_start - 1",
        "0",
        commands.test_the_status_of_a_new_leader_covers_the_write_before_its_first_commit,
    ),
    "a blocking pop times out by the leader's own state": (
        WaitTimeouts.begin,
        "self._read(client)",
        "self._ask_state(client)",
        commands.test_a_blocking_pop_with_a_short_timeout_gets_the_job,
    ),
    "a waiting client's key is checked once": (
        WaitingQueue._add,
        "self.replica_context.lacks_announced",
        "False",
        partial(commands.test_a_blocking_pop_sees_the_wrong_type, 3),
    ),
    "RAFT.STATUS": (
        raft_commands.status_of,
        "status.commit_bound",
        "status.commit",
        commands.test_the_status_and_the_offsets_of_the_leader_cover_the_write,
    ),
}

OF_RANDOM_RUNS = [
    "the follower commits before its sync",
    "a round waits for no follower",
    "the leader ignores the commit index in a heartbeat's reply",
    "an answer settles an earlier link",
    "reading ahead ignores the announced index",
    "a speculative read ignores the announced index",
    "a follower's read index ignores it",
]


@pytest.mark.slow
@pytest.mark.parametrize("name", MUTANTS)
def test_a_directed_test_finds_the_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    *bug, test = MUTANTS[name]
    put_back(monkeypatch, *bug)
    with pytest.raises((AssertionError, RuleBroken)):
        test()


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("name", OF_RANDOM_RUNS)
def test_random_runs_find_the_bug(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    put_back(monkeypatch, *MUTANTS[name][:3])
    with pytest.raises(SimulationFailed, match=r"linearizability|read index|commitment"):
        list(map(run, FOLLOWER_COMMIT_SEEDS[:300]))
