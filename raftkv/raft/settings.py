"""The settings that the consensus core needs. `raftkv/settings.py` explains each under the same name."""

import msgspec

from raftkv.settings import DEFAULTS


class RaftSettings(msgspec.Struct, frozen=True):
    election_timeout_ms_min: int = DEFAULTS.raft.election_timeout_ms_min
    election_timeout_ms_max: int = DEFAULTS.raft.election_timeout_ms_max
    heartbeat_interval_ms: int = DEFAULTS.raft.heartbeat_interval_ms
    lease_drift_percent_max: int = DEFAULTS.raft.lease_drift_percent_max
    disk_stall_ms_max: int = DEFAULTS.raft.disk_stall_ms_max
    append_entries_max: int = DEFAULTS.raft.append_entries_max
    append_bytes_max: int = DEFAULTS.raft.append_bytes_max
    inflight_appends_max: int = DEFAULTS.raft.inflight_appends_max
    inflight_bytes_max: int = DEFAULTS.raft.inflight_bytes_max
    min_majority: int = DEFAULTS.cluster.min_majority
    log_cache_bytes_max: int = DEFAULTS.storage.log_cache_bytes_max

    bootstrap_timeout_ms: int | None = None
    """None: the first election waits for nobody, as in the paper. Only tests and the simulator can choose this."""

    removal_notice_ms_max: int = 10_000
    """How long a leader tries to tell a removed member that it was removed. Users cannot change this."""
