"""/metrics: the state of this member and of its group as Prometheus reads it.

Most numbers are those of INFO, under names that say their unit. Each member tells what it knows itself. The lag of the
followers comes from the leader alone. With several groups, each sample has the label `group`: this member's.
"""

from collections.abc import Iterable, Iterator, Mapping
from typing import Final, NamedTuple

from raftkv.client.running_script import RunningScript
from raftkv.commands.slots import count_slots
from raftkv.frontend.cluster_view import peers
from raftkv.frontend.frontend import Frontend
from raftkv.frontend.handlers.groups import present_move
from raftkv.frontend.handlers.info import databases_of, fields_of
from raftkv.machine.meter import EVENTS, Durations
from raftkv.version import VERSION

LIMITS_S: Final = (
    0.0001,
    0.00025,
    0.0005,
    0.001,
    0.0025,
    0.005,
    0.01,
    0.025,
    0.05,
    0.1,
    0.25,
    0.5,
    1.0,
    2.5,
    5.0,
    10.0,
)
"""The buckets of histograms."""

Sample = tuple[Mapping[str, object], float]
"""Labels and value."""


class Line(NamedTuple):
    """A sample as it is written."""

    name: str
    labels: Mapping[str, object]
    value: str


Lines = Iterator[str | Line]
"""Those of one metric. A text is a comment."""


class FromInfo(NamedTuple):
    """A metric that is also a field of INFO."""

    field: str
    name: str
    kind: str
    about: str


_GAUGES: Final = """
    connected_clients clients  Connected clients
    blocked_clients clients_waiting  Clients that are blocked, for example by BLPOP or CLIENT PAUSE
    maxclients clients_max  Maximum number of connected clients (maxclients)
    used_memory memory_used_bytes  Used memory that counts towards the memory limit (used_memory)
    used_memory_rss memory_resident_bytes  Resident memory (RSS) of the process
    maxmemory_effective memory_limit_bytes  Memory limit, from maxmemory or the automatic limit; 0 means none
    disk_free_bytes disk_free_bytes  Free disk space, limited by storage.quota_bytes
    disk_reserve_bytes disk_reserve_bytes  Disk reserve. With less free disk space, the disk counts as full
    disk_is_full disk_is_full  1 if this member's disk is full, except for the reserve
    snapshot_last_time snapshot_time_seconds  Unix time of the newest snapshot, or of the start if there is none
    backup_safe_time backup_safe_time_seconds  Unix time up to which the backup archive has all writes
    backup_safe_age_seconds backup_safe_age_seconds  Age of the archive's last recovery point; without one, the uptime
    backup_is_failing backup_is_failing  1 if the last write to the backup archive failed. INFO persistence says why
    tls_certificate_days_left tls_certificate_days_left  Days until the first certificate in the TLS chain expires
    timer_stuck_seconds timer_stuck_seconds  Time for which a timer of a custom state machine has been stuck
    effects_pending effects_pending  Pending durable effects in the outbox
    outbox_max outbox_max  Maximum number of pending effects. Writes are refused when the outbox is full
    outbox_bytes outbox_used_bytes  Size of the pending effects in the outbox
    outbox_bytes_max outbox_limit_bytes  Maximum size of the outbox. Writes are refused when it is full
    effect_stuck_seconds effect_stuck_seconds  Time for which the oldest failing durable effect has been retried
    raft_term term  Current Raft term of this member
    raft_last log_last_index  Index of the last log entry
    raft_synced log_synced_index  Index of the last log entry that is durable on this member's disk (fsync)
    raft_commit log_commit_index  Index of the last committed log entry, as far as this member knows
    raft_applied log_applied_index  Index of the last applied log entry
    raft_quorum quorum  Number of voters that form a quorum
    raft_prepared_transactions prepared_transactions  Prepared cross-shard transactions that hold locks in this shard
    raft_lock_requests_waiting lock_requests_waiting  Requests that wait at this leader for a cross-shard lock
"""
_COUNTERS: Final = """
    total_commands_processed commands_received_total  Commands received from this member's clients
    shard_commands_executed commands_executed_total  Data commands that this member has executed for any client
    total_connections_received connections_total  Client connections accepted
    rejected_connections connections_rejected_total  Client connections rejected
    total_net_input_bytes received_bytes_total  Network bytes received from clients
    total_net_output_bytes sent_bytes_total  Network bytes sent to clients
    total_net_repl_input_bytes peer_received_bytes_total  Network bytes received from peers
    total_net_repl_output_bytes peer_sent_bytes_total  Network bytes sent to peers
    keyspace_hits keys_found_total  Keyspace hits: key lookups by reads that found the key
    keyspace_misses keys_missing_total  Keyspace misses: key lookups by reads that found no key
    expired_keys keys_expired_total  Keys removed because their TTL expired
    evicted_keys keys_evicted_total  Keys evicted because of the memory limit (maxmemory)
    commands_not_done commands_not_done_total  Commands that the cluster did not execute, as with -CLUSTERDOWN
    commands_shed commands_shed_total  Commands refused by load shedding (-TRYAGAIN)
    commands_outcome_unknown commands_unknown_total  Commands with an unknown outcome (-UNKNOWN)
    effects_succeeded effects_succeeded_total  Effects that this member has run successfully
    effects_failed effects_failed_total  Attempts to run an effect that raised an exception or timed out
    effects_dropped effects_dropped_total  Non-durable effects that were dropped
    effects_given_up effects_given_up_total  Durable effects that were given up after max_attempts
    partial_writes partial_writes_total  Partial writes: scripts and transactions that a limit stopped after a write
    acl_access_denied_auth logins_failed_total  Failed authentications, with a wrong user name or password
    internal_errors internal_errors_total  Unexpected exceptions in raftkv or your code. The log has the details
"""
_OF_A_MOVE: Final = {
    b"slots": "Hash slots in the current resharding",
    b"slots_moved": "Hash slots that the current resharding has moved to the target shard",
    b"keys": "Keys to copy in the current resharding. Only the source shard's leader reports it",
    b"keys_copied": "Keys copied in the current resharding. Only the source shard's leader reports it",
}


def _table(kind: str, text: str) -> Iterator[FromInfo]:
    for line in text.strip().splitlines():
        names, _, about = line.strip().partition("  ")
        field, name = names.split()
        yield FromInfo(field, name, kind, about)


FROM_INFO: Final = (*_table("gauge", _GAUGES), *_table("counter", _COUNTERS))


def metrics_of(frontend: Frontend) -> str:
    """Return the whole text."""
    return _text(frontend, _parts(frontend))


def metrics_during(frontend: Frontend, script: RunningScript) -> str:
    """Return the text for a member that is in the middle of a script, and so cannot look at its data. Without its role
    and its quorum, alerts would take it for missing."""
    status, named = frontend.replica.status(), {"script": script.name}
    known = {"raft_term": status.term, "raft_quorum": status.quorum}
    figures = (
        ("script_running_seconds", "Elapsed time of the running script", script.running_ms / 1000),
        ("script_entry_index", "Log index of the running script; 0 for a read", script.entry),
        ("script_steps_left", "Steps until the running script is aborted, unless it earns more", script.steps_left),
    )
    parts = [_metric(name, "gauge", about, [(named, value)]) for name, about, value in figures]
    return _text(frontend, (*parts, *_from_info(known), *_group(frontend)))


def _text(frontend: Frontend, parts: Iterable[Lines]) -> str:
    groups = frontend.replica.groups
    common = {"group": groups.number} if groups.are_several else {}
    return "".join(
        f"{line}\n"
        if isinstance(line, str)
        else f"raftkv_{line.name}{_spelled({**common, **line.labels})} {line.value}\n"
        for part in parts
        for line in part
    )


def _parts(frontend: Frontend) -> Iterator[Lines]:
    fields = fields_of(frontend, "server", "clients", "memory", "persistence", "stats", "cpu", "raft", "shard")
    yield from _from_info(fields)
    cpu_s = float(str(fields["used_cpu_user"])) + float(str(fields["used_cpu_sys"]))
    yield _metric("cpu_seconds_total", "counter", "User and system CPU time of this process", [({}, cpu_s)])
    yield _problems(frontend)
    yield from _upgrade(frontend)
    yield from _group(frontend)
    if frontend.replica.groups.are_several:
        yield from _several_groups(frontend)
    yield from _commands(frontend)
    for event, about in EVENTS.items():
        yield _histogram(f"{event.replace('-', '_')}_duration_seconds", about, frontend.meter.events[event])
    keys = databases_of(frontend)
    counts = [({"db": db}, float(each["keys"])) for db, each in keys.items()]
    yield _metric("keys", "gauge", "Keys in each database", counts)
    expiring = [({"db": db}, float(each["expires"])) for db, each in keys.items()]
    yield _metric("keys_expiring", "gauge", "Keys with a TTL in each database", expiring)


def _from_info(fields: Mapping[str, object]) -> Iterator[Lines]:
    for metric in FROM_INFO:
        if metric.field in fields:
            yield _metric(metric.name, metric.kind, metric.about, [({}, float(str(fields[metric.field])))])


def _problems(frontend: Frontend) -> Lines:
    """Here, the label `group` names the group that has the problem."""
    samples: list[Sample] = []
    for problem in frontend.reports.problems:
        where = {"group": problem.group} if frontend.replica.groups.are_several else {}
        samples.append(({**where, "kind": problem.kind, "severity": problem.severity}, 1))
    return _metric("problem", "gauge", "1 for each health problem that this member sees in the cluster", samples)


def _upgrade(frontend: Frontend) -> Iterator[Lines]:
    upgrade = frontend.reports.upgrade
    yield _metric("upgrade_held", "gauge", "1 if any member holds back upgrades", [({}, bool(upgrade.held_by))])
    pending = [({"version": name}, 1) for name in upgrade.pending]
    yield _metric("upgrade_pending", "gauge", "1 for each version whose upgrade is not finalized", pending)
    possible: list[Sample] = [] if upgrade.can_roll_back is None else [({}, upgrade.can_roll_back)]
    yield _metric("upgrade_rollback_possible", "gauge", "1 if the pending upgrade can be rolled back", possible)


def _group(frontend: Frontend) -> Iterator[Lines]:
    status, others = frontend.replica.status(), peers(frontend)
    about = {"version": VERSION, "member": status.member_id, "cluster_id": frontend.cluster_id}
    yield _metric(
        "info", "gauge", "Always 1. The labels have the version, the member ID and the cluster ID", [(about, 1)]
    )
    yield _metric(
        "start_time_seconds", "gauge", "Unix time at which this member started", [({}, frontend.started_date_ms / 1000)]
    )
    yield _metric("has_leader", "gauge", "1 if this member knows its leader", [({}, status.leader_id is not None)])
    yield _metric("is_leader", "gauge", "1 if this member is the leader", [({}, status.role == "leader")])
    yield _metric("voters", "gauge", "Voting members of this shard", [({}, len(status.membership.all_voters))])
    connected = [({"member": peer.id}, float(peer.is_connected)) for peer in others]
    yield _metric("peer_connected", "gauge", "1 if this member is connected to the peer", connected)
    lags = [({"member": peer.id}, float(status.last - peer.match)) for peer in others if peer.match is not None]
    yield _metric(
        "follower_lag_entries",
        "gauge",
        "Replication lag of each follower, in log entries. Only the leader reports it",
        lags,
    )
    backlog_s = status.backlog_ms / 1000
    yield _metric(
        "apply_backlog_seconds", "gauge", "Age of the oldest committed log entry that is not applied", [({}, backlog_s)]
    )
    offsets = [({"member": member}, offset_ms / 1000) for member, offset_ms in status.clock_offsets_ms.items()]
    yield _metric(
        "clock_offset_seconds", "gauge", "Clock skew: how far each member's clock is ahead of the median", offsets
    )
    failed = frontend.replica.snapshots.last_failed
    yield _metric("snapshot_failed", "gauge", "1 if the last snapshot failed", [({}, failed)])
    differing = [({"member": member}, 1.0) for member in status.differing]
    yield _metric("state_differs", "gauge", "1 for each member whose data has diverged (RAFT.VERIFY)", differing)
    has_diverged = status.divergence is not None
    yield _metric(
        "results_differ",
        "gauge",
        "1 if a custom state machine or extension gives different results here than on another member",
        [({}, has_diverged)],
    )


def _several_groups(frontend: Frontend) -> Iterator[Lines]:
    groups = frontend.replica.groups
    known, move = groups.summaries(), present_move(frontend) or {}
    led = [({"other_group": each.number}, each.leader_id is not None) for each in known if each.number != groups.number]
    yield _metric(
        "other_group_has_leader", "gauge", "1 if this member knows the leader of the shard in other_group", led
    )
    own = [each for each in known if each.number == groups.number]
    whole = [({"db": f"db{db}"}, 1) for each in own for db in each.databases]
    yield _metric("database_owned", "gauge", "1 for each unsharded database that this shard owns", whole)
    shares = [
        (_prefix_labels(db, prefix), count_slots(slots)) for each in own for (db, prefix), slots in each.slots.items()
    ]
    yield _metric("database_slots", "gauge", "Hash slots of a sharded database or prefix in this shard", shares)
    labels: dict[str, object] = {}
    if groups.table is not None and (moving := groups.table.move) is not None:
        labels = {**_prefix_labels(moving.database, moving.prefix), "from": moving.source, "to": moving.target}
    yield _metric("database_moving", "gauge", "1 for the database that is being resharded", [(labels, 1)] * bool(move))
    for field, about in _OF_A_MOVE.items():
        yield _metric(f"move_{field.decode()}", "gauge", about, [(labels, move[field])] if field in move else [])
    locks = groups.locks()
    oldest = [({"other_group": locks.decider}, locks.age_ms / 1000)] if locks.transactions else []
    yield _metric(
        "lock_age_seconds",
        "gauge",
        "Age of the oldest cross-shard lock, which waits for the shard in other_group",
        oldest,
    )


def _prefix_labels(database: int, prefix: bytes) -> dict[str, str]:
    return {"db": f"db{database}"} | ({"prefix": prefix.decode()} if prefix else {})


def _commands(frontend: Frontend) -> Iterator[Lines]:
    figures = {name: each for name, each in frontend.meter.commands.items() if name.isprintable()}
    calls = [({"command": name}, float(each.calls)) for name, each in figures.items()]
    yield _metric(
        "commands_total", "counter", "Calls of each command, also in scripts. Each counts at one member", calls
    )
    times = [({"command": name}, each.durations.total_ns / 1e9) for name, each in figures.items()]
    yield _metric(
        "command_duration_seconds_total",
        "counter",
        "Elapsed time of executing each command, without replication and fsync",
        times,
    )
    failed = [({"command": name}, float(each.failed)) for name, each in figures.items() if each.failed]
    yield _metric("commands_failed_total", "counter", "Executions of each command that returned an error", failed)
    errors = [({"kind": kind}, float(count)) for kind, count in frontend.meter.errors.items()]
    yield _metric("errors_total", "counter", "Error replies by error code, such as ERR or OOM", errors)


def _metric(name: str, kind: str, about: str, samples: Iterable[Sample]) -> Lines:
    yield f"# HELP raftkv_{name} {about}."
    yield f"# TYPE raftkv_{name} {kind}"
    for labels, value in samples:
        yield Line(name, labels, f"{float(value):.17g}")


def _histogram(name: str, about: str, durations: Durations) -> Lines:
    yield f"# HELP raftkv_{name} {about}"
    yield f"# TYPE raftkv_{name} histogram"
    for limit_s, count in zip(LIMITS_S, durations.up_to(int(limit_s * 1e9) for limit_s in LIMITS_S), strict=True):
        yield Line(f"{name}_bucket", {"le": f"{limit_s:g}"}, str(count))
    yield Line(f"{name}_bucket", {"le": "+Inf"}, str(durations.count))
    yield Line(f"{name}_sum", {}, f"{durations.total_ns / 1e9:.9g}")
    yield Line(f"{name}_count", {}, str(durations.count))


def _spelled(labels: Mapping[str, object]) -> str:
    if not labels:
        return ""
    pairs = ",".join(f'{name}="{_escaped(str(value))}"' for name, value in labels.items())
    return f"{{{pairs}}}"


def _escaped(text: str) -> str:
    return text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")
