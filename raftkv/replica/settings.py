"""The settings that a Raft group needs. `group_settings` takes them from the member's settings. Tests and the simulator
make these objects directly."""

from typing import Any

import msgspec

from raftkv.machine.eviction import EvictionSettings
from raftkv.raft.settings import RaftSettings
from raftkv.replica.system.formats import NEWEST_FORMAT
from raftkv.replica.system.sessions import SessionLimits
from raftkv.settings import DEFAULTS, FRAME_SLACK_BYTES, Settings


class SnapshotSettings(msgspec.Struct, frozen=True):
    """`raftkv/settings.py` explains the fields under the same names."""

    log_entries_max: int = DEFAULTS.snapshot.log_entries_max
    log_bytes_max: int = DEFAULTS.snapshot.log_bytes_max
    keep: int = DEFAULTS.snapshot.keep
    send_bytes_per_s_max: int = DEFAULTS.snapshot.send_bytes_per_s_max

    send_chunk_bytes: int = 256 * 1024
    """How much of a snapshot goes into one message. A heartbeat may have to wait until such a message is sent. Users
    cannot change this."""

    early_bytes_min: int = 4 * 1024 * 1024
    early_pause_ms_min: int = 1000
    early_pause_factor: int = 100
    """An early snapshot needs this much log, and a pause of so many times the duration of the last snapshot
    (`snapshots/log_length.py`). Only the simulator changes these."""


class MoveLimits(msgspec.Struct, frozen=True):
    """The limits of a slot move (`sharding/moves/mover.py`). Users cannot change these.

    chunk_pieces, chunk_bytes: what one entry takes to the target: up to 20 ms of work at each end.
    portion_keys: `Give` and `Take` need 1 to 4 microseconds for each key of a portion.
    The others: clients would wait long for more, so an operator has to allow it.
    """

    chunk_pieces: int = 8192
    chunk_bytes: int = 512 * 1024
    portion_keys: int = 8192
    slot_keys_max: int = 100_000
    last_round_keys_max: int = 8192
    last_round_bytes_max: int = 16 * 1024 * 1024


class GroupSettings(msgspec.Struct, frozen=True):
    """Fields without an explanation are explained in `raftkv/settings.py`, under the same name."""

    raft: RaftSettings = RaftSettings()
    sessions: SessionLimits = SessionLimits()
    snapshots: SnapshotSettings = SnapshotSettings()
    eviction: EvictionSettings = EvictionSettings()
    moves: MoveLimits = MoveLimits()
    proposals_inflight_max: int = DEFAULTS.raft.proposals_inflight_max
    joining_patience_ms: int = DEFAULTS.raft.joining_patience_ms
    clock_offset_ms_max: int = DEFAULTS.raft.clock_offset_ms_max
    stall_ms_max: int = DEFAULTS.raft.stall_ms_max
    no_leader_wait_ms: int = DEFAULTS.raft.no_leader_wait_ms
    request_timeout_ms: int = DEFAULTS.raft.request_timeout_ms
    frame_bytes_max: int = DEFAULTS.peer.frame_bytes_max
    group: int = DEFAULTS.cluster.group
    accept_replay: int = DEFAULTS.machine.accept_replay
    watches_all_writes: bool = DEFAULTS.machine.warn_nondeterminism
    outbox_max: int = DEFAULTS.effects.outbox_max
    outbox_bytes_max: int = DEFAULTS.effects.outbox_bytes_max

    forwards: bool = DEFAULTS.client.routing == "forward"
    """Send commands to the leader. Otherwise clients are told the leader's address."""

    holds_upgrade: bool = False
    """Whether cluster.upgrade is manual."""

    data_format: int = NEWEST_FORMAT
    """The newest data format that this member offers. Tests lower it to pose as the previous release."""

    entry_bytes_max: int = DEFAULTS.raft.append_bytes_max
    """An entry takes no further commands once it has about this size."""

    verify_interval_ms: int = DEFAULTS.raft.verify_interval_s * 1000
    verify_patience_ms: int = DEFAULTS.raft.verify_patience_s * 1000

    apply_commands_max: int = 10_000
    """About how many commands are applied in one turn. A member that catches up must still send and receive messages.
    Users cannot change this."""

    @property
    def message_bytes_max(self) -> int:
        """The largest entry or reply that members can send each other."""
        return self.frame_bytes_max - FRAME_SLACK_BYTES


def group_settings(settings: Settings) -> GroupSettings:
    """The part of a member's settings that its Raft group needs."""
    raft, client = settings.raft, settings.client
    return GroupSettings(
        raft=RaftSettings(**_same_names(RaftSettings, raft, settings.cluster, settings.storage)),
        sessions=SessionLimits(**_same_names(SessionLimits, settings.session)),
        eviction=EvictionSettings(**_same_names(EvictionSettings, settings.redis)),
        snapshots=SnapshotSettings(
            send_chunk_bytes=min(
                SnapshotSettings().send_chunk_bytes, settings.peer.frame_bytes_max - FRAME_SLACK_BYTES
            ),
            **_same_names(SnapshotSettings, settings.snapshot),
        ),
        group=settings.cluster.group,
        accept_replay=settings.machine.accept_replay,
        watches_all_writes=settings.machine.warn_nondeterminism,
        forwards=client.routing == "forward",
        holds_upgrade=settings.cluster.upgrade == "manual",
        entry_bytes_max=raft.append_bytes_max,
        verify_interval_ms=raft.verify_interval_s * 1000,
        verify_patience_ms=raft.verify_patience_s * 1000,
        **_same_names(GroupSettings, raft, settings.peer, settings.effects),
    )


def _same_names(kind: type[msgspec.Struct], *sections: object) -> dict[str, Any]:
    """The settings in `sections` that have the same name as a field of `kind`."""
    return {name: getattr(each, name) for each in sections for name in kind.__struct_fields__ if hasattr(each, name)}
