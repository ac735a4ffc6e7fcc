"""For each kind of problem, the reports of a cluster that has it. Members 1 to 3 are group 1, and 4 to 6 group 2."""

from msgspec.structs import asdict

from raftkv.client.status import read_status
from raftkv.health.report import MemberReport, report_of

GROUPS = {1: (1, 2, 3), 2: (4, 5, 6)}
INFO = {"used_memory": "50", "maxmemory": "100", "maxmemory_effective": "100", "backup_enabled": "1"}
INFO |= {"shard_memory_is_full": "0", "shard_ops_per_sec": "10", "shard_has_keyspace": "1"}
INFO |= {"db0": "keys=7,expires=1", "shard_db0": "keys=3,expires=1"}
DIVERGENCE = {"raft_divergence_index": "9", "raft_divergence_commands": "{pay}", "raft_divergence_members": "5,6"}
CODE = {"code_versions": "jobs@1", "code_source_hash": "a"}
OUTBOX = {"outbox_max": "100", "outbox_bytes_max": "1000"}
FULL_OUTBOX = OUTBOX | {"effects_pending": "100", "outbox_full_age_seconds": "0"}
LEADERLESS = {"second": {"leader": None}}
REFUSED = [{"id": 4, "reason": "{secret}", "refused": 1}, {"id": 5, "reason": "no route"}]
MOVED = {"actual": "10.0.0.9:8001", "listed": "10.0.0.5:8001"}
MOVE = {"db": 0, "from": 2, "to": 1, "slots": 9, "slots_moved": 0}
AUTOMATIC = INFO | {
    "maxmemory": "0",
    "maxmemory_effective": "500",
    "total_system_memory": "1000",
    "container_memory_limit": "0",
    "redis.memory_percent_max": "50",
}
QUARTER = AUTOMATIC | {"maxmemory_effective": "250", "redis.memory_percent_max": "25"}


class Report(MemberReport, frozen=True):
    """A report, with the replies to RAFT.STATUS and INFO that it was made of."""

    status: dict = {}
    info: dict | None = None


def report(member, info=INFO, unlinked=(), second=None, hosts="abcabc", **fields):
    """`second` replaces fields of group 2 in the list of groups. `hosts`: those of members 1 to 6."""
    own = 1 if member <= 3 else 2
    listed = {
        number: [
            {"id": each, "connected": each not in unlinked, "peer_address": f"{hosts[each - 1]}:1"} for each in ids
        ]
        for number, ids in GROUPS.items()
    }
    groups = [
        {"group": each, "leader": GROUPS[each][0], "databases": [each], "members": listed[each]} for each in GROUPS
    ]
    groups[1] |= second or {}
    leader = groups[own - 1]["leader"]
    status = {"id": member, "group": own, "groups": groups, "voters": GROUPS[own], "leader": leader}
    status["role"] = "leader" if member == leader else "follower"
    status["peers"] = [each for each in listed[own] if each["id"] != member]
    status |= fields
    return Report(**asdict(report_of(read_status(status), info)), status=status, info=info)


def everybody(*changed, without=(), **common):
    return [*(report(each, **common) for each in range(1, 7) if each not in without), *changed]


def with_info(**fields):
    return everybody(report(4, INFO | fields))


CASES = {
    "fenced": everybody(report(5, fenced="why")),
    "declared_lost": everybody(without=(4, 5, 6), second={"members": [], "leader": None}),
    "history_differs": everybody(report(4, INFO | {"raft_history_differs": "6"}, unlinked=(6,))),
    "no_quorum": everybody(without=(4, 5), second={"leader": None}),
    "handshake_refused": everybody(report(6, link_failures=REFUSED, **LEADERLESS), without=(4, 5), **LEADERLESS),
    "single_voter": everybody(report(4, voters=[4], expects_peers=1)),
    "no_leader": everybody(second={"leader": None}),
    "results_differ": with_info(**DIVERGENCE),
    "outvoted": with_info(**DIVERGENCE, raft_divergence_outvoted="1", raft_divergence_replayable="1"),
    "needs_rebuild": with_info(**DIVERGENCE, raft_divergence_outvoted="1"),
    "diverged": with_info(raft_state_differs="5,6"),
    "log_damaged": with_info(log_is_damaged="1", disk_damage_found="1", log_repair_obstacle="{braces}"),
    "disk_damaged": with_info(log_is_damaged="0", disk_damage_found="1"),
    "archive_gap": with_info(backup_gap_age_seconds="0"),
    "memory_full": with_info(shard_memory_is_full="1"),
    "disk_full": with_info(disk_is_full="1", disk_reserve_bytes="5"),
    "replaying": everybody(report(4, replaying=1, commit=9000, applied=10)),
    "commits_stalled": everybody(report(4, commits_stalled_ms=5000)),
    "disk_stalled": everybody(report(5, disk_stalled_ms=5000)),
    "archive_missing": with_info(backup_enabled="0"),
    "archive_behind": with_info(backup_safe_age_seconds="301"),
    "settings_differ": everybody(report(4, INFO | {"backup.keep": "1"}), report(5, INFO | {"backup.keep": "8"})),
    "archive_failing": with_info(backup_problem="{braces}"),
    "member_down": everybody(without=(6,), unlinked=(6,)),
    "link_broken": everybody(report(5, unlinked=(6,)), report(6, unlinked=(5,))),
    "address_differs": everybody(report(5, address_mismatch=MOVED)),
    "acl_behind": everybody(second={"acl_behind": 1}),
    "move_stuck": everybody(report(4, INFO | {"shard_move_stalled_seconds": "301"}), moving=MOVE),
    "missed_move": everybody(report(4, missed_move="why")),
    "data_lost": with_info(unresolved_errors="data_lost,of_a_later_release"),
    "settings_not_reloaded": with_info(unresolved_errors="settings_not_reloaded"),
    "certificate_refused": with_info(unresolved_errors="certificate_refused"),
    "old_lock": everybody(report(4, lock_age_ms=6000)),
    "migration_failed": with_info(migration_failure="the migration Bank.refund fails: KeyError()"),
    "code_differs": everybody(report(5, INFO | CODE | {"code_source_hash": "b"}), info=INFO | CODE),
    "timer_stuck": with_info(timer_stuck_seconds="3"),
    "index_too_large": with_info(index_builds_stopped="1"),
    "index_building": with_info(index_builds_running="1", index_builds_percent="40"),
    "partial_write": with_info(partial_write_last="script {name}", partial_write_age_seconds="5"),
    "effects_paused": with_info(effects_paused="1"),
    "effect_stuck": with_info(effect_stuck_seconds="3", effect_stuck_name="{mail}"),
    "outbox_full": with_info(**FULL_OUTBOX),
    "outbox_filling": with_info(**OUTBOX, effects_pending="80"),
    "overloaded": with_info(last_shed_age_seconds="0"),
    "memory_exhausted": everybody(report(5, INFO | {"used_memory_rss": "91", "total_system_memory": "100"})),
    "memory_overcommitted": everybody(info=AUTOMATIC),
    "memory_low": with_info(used_memory="91"),
    "disk_low": with_info(disk_free_bytes="14", disk_reserve_bytes="5"),
    "apply_backlog": everybody(report(5, backlog_ms=20_000, stays_behind=1)),
    "follower_behind": everybody(report(4, peers=[{"id": 5, "connected": 1, "lag": 10_001}])),
    "snapshot_failed": with_info(snapshot_last_status="err"),
    "save_failed": with_info(rdb_last_save_error="{braces}", rdb_last_bgsave_status="err", snapshot_last_status="ok"),
    "wrong_clock": everybody(report(5, clock_offset_ms=-1500)),
    "certificate_expiring": with_info(tls_certificate_days_left="-1"),
    "unchecked": everybody(report(5, None)),
}
"""A later report of a member replaces an earlier one."""
