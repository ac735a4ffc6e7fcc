"""What a member knows about its Raft group at one moment: the read-only half of the group's interface (`Replica`).

Commands such as INFO, ROLE, CLUSTER NODES and RAFT.STATUS are answered from a `GroupStatus`. So the parts of the
group can change without a change to any command.
"""

from collections.abc import Mapping

import msgspec

from raftkv.commands.slots import SlotRanges
from raftkv.raft.membership import Membership
from raftkv.replica.events import ConsistencyVerdict, Divergence
from raftkv.wire.peer import BackupPlan


class PeerStatus(msgspec.Struct, frozen=True, gc=False):
    """Another member, as this one knows it.

    match: the last entry that is certainly on that member's disk. Only the leader knows it.
    next: the next entry that the leader will send. Only the leader knows it.
    told_match: `match` as a leader has told it, once a second. 0: no leader has done so.
    machine_version: the version of its state machine, as of its last handshake with this member.
    """

    match: int | None
    next: int | None
    told_match: int
    machine_version: int | None


class GroupStatus(msgspec.Struct, frozen=True, kw_only=True, gc=False):
    """The state of one member and of its group. All indexes are positions in the log.

    role: "follower", "pre-candidate", "candidate" or "leader".
    leader_id: None while this member knows no leader.
    quorum: how many voters have to agree.
    uncounted: those of this member and its linked peers that have another directory than the listed one
        (`raft/directories.py`).
    first: the first entry that is still in the log; 0 for an empty log.
    synced: the last entry that is on this member's disk.
    peers: the other members by id.
    clock_offsets_ms: member id -> how far its clock is ahead of the median of all clocks.
    snapshot: the last entry that the newest snapshot contains; None without a snapshot.
    machine_version: the version of this member's state machine.
    machine_version_in_force: the version that all members have, by which commands are executed.
    sessions, outbox: the number of exactly-once sessions, and of durable effects that are still to be executed.
    verdict: the last result of RAFT.VERIFY while this member led.
    differing: the members whose state once differed -> the entry at which it was seen. A member is in this mapping
        until its state is found equal.
    commit_bound: see `RaftState.commit_bound`.
    proposals_waiting: entries that this member has proposed and not applied yet.
    forwards_waiting: messages with commands that this member has sent to the leader, and that are not answered yet.
    uncounted_bytes: memory that does not count when keys are deleted because memory is full.
    read_rounds: how many read rounds this member has begun since it last became the leader.
    follower_reads: how many linearizable reads this member has answered without being the leader.
    has_caught_up: whether this member has applied all entries that the leader had when they met, needs no snapshot, and
        may use its vote if it has one.
    disk_stalled_ms, commits_stalled_ms, leader_silent_ms: see `parts/stalls.py`.
    backlog_ms, stays_behind: see `parts/backlog.py`.
    is_replaying: see `ReplicaContext.is_replaying`.
    has_outdated_users: commands have failed for want of a change of users that is still not applied here.
    has_compared: whether this member has compared its change digests with the others since its start.
    is_outvoted, divergence: whether they differ from those of a majority, and where they differ from any.
    backups: who writes the archive, and how far it is. None: no member has a `backup.directory`.
    """

    member_id: int
    role: str
    term: int
    leader_id: int | None
    membership: Membership
    quorum: int
    uncounted: tuple[int, ...] = ()
    transferring_to: int | None
    first: int
    last: int
    synced: int
    commit: int
    commit_bound: int
    applied: int
    peers: Mapping[int, PeerStatus]
    clock_offsets_ms: Mapping[int, int]
    snapshot: int | None
    machine_version: int
    machine_version_in_force: int
    sessions: int
    outbox: int
    verdict: ConsistencyVerdict | None
    differing: Mapping[int, int]
    proposals_waiting: int
    forwards_waiting: int
    uncounted_bytes: int
    read_rounds: int
    follower_reads: int
    has_disk_room: bool
    has_caught_up: bool
    backups: BackupPlan | None = None
    disk_stalled_ms: int = 0
    commits_stalled_ms: int = 0
    leader_silent_ms: int = 0
    backlog_ms: int = 0
    stays_behind: bool = False
    is_replaying: bool = False
    has_outdated_users: bool = False
    has_compared: bool = True
    is_outvoted: bool = False
    divergence: Divergence | None = None


class LockStatus(msgspec.Struct, frozen=True, gc=False):
    """The locks that transactions across groups have in this member's group.

    transactions: how many are prepared here.
    age_ms, decider: the age of the oldest, and the group that decides it. 0 and None without any.
    requests_waiting: how many requests wait for a lock. They do so at the leader.
    """

    transactions: int = 0
    age_ms: int = 0
    decider: int | None = None
    requests_waiting: int = 0


class GroupSummary(msgspec.Struct, frozen=True):
    """One of several groups, as this member knows it.

    addresses: member -> peer address. leader_id: None while this member knows no leader.
    databases: those that are whole in this group.
    slots: (sharded database, prefix) -> the slots that this group has, if any.
    """

    number: int
    cluster_id: str
    addresses: Mapping[int, str]
    leader_id: int | None
    databases: list[int]
    slots: Mapping[tuple[int, bytes], SlotRanges] = {}
