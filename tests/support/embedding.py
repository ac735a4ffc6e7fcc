"""Settings for members that run in the process of the test."""

FAST = {
    "storage.fsync": "off",
    "storage.segment_bytes": 65536,
    # On a busy machine, even a lone member may need seconds until it leads.
    "raft.no_leader_wait_ms": 60_000,
    "raft.request_timeout_ms": 60_000,
}
